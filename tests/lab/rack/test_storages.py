"""Three nodes on real iSCSI and on real Ceph. Each storage has one story, because its rack takes longer to boot."""

from lab.machine import CHECKOUT
from lab.rack.computer import RING, STORAGE, Computer
from lab.rack.nfs_story import Before
from lab.rack.rack import Rack
from lab.rack.relay import route_migrations_through_relay
from lab.rack.test_last_answer import lose_the_last_answer_of_a_move

HOOK = f"{CHECKOUT}/vmmgr_hooks/storage"


def migrate(rack: Rack, target: Computer) -> None:
    before = Before(rack)
    target.sh(f"corolistener vm migrate web --to {target.name}")
    before.assert_unharmed()
    assert rack.holder() is target


def await_failover_and_repair(before: Before) -> None:
    """A late write can land only when the lost node is back."""
    rack = before.rack
    lost = before.holder
    before.await_boot_of_guest()
    assert rack.wait_for(lambda: rack.holder(lost), "the cluster knows where the VM runs") is not lost
    assert rack.repair() is not lost
    assert before.new_starts() == 1
    rack.witness.assert_no_step_back()


def await_failed_disk(rack: Rack, node: Computer, why: str) -> None:
    rack.wait_for(lambda: why in str(node.ask("status").get("health")), why)


def test_iscsi() -> None:
    """A LUN has no locks, so only the cluster keeps the VM from running twice."""
    with Rack("iscsi") as rack:
        rack.found(storage_timeout_s=15)
        n1, n2, _ = rack.nodes
        assert "not known to lock" in n1.sh(f"! virsh migrate --live --tls web qemu+tls://{n2.address()}/system 2>&1")
        migrate(rack, n2)

        route_migrations_through_relay(rack)
        lose_the_last_answer_of_a_move(rack)

        before = Before(rack)
        n2.cut(STORAGE)
        await_failover_and_repair(before)


def test_ceph() -> None:
    with Rack("ceph") as rack:
        rack.found()
        n1, n2, _ = rack.nodes

        def blocklist(*words: str) -> list[str]:
            return rack.storage.server.run(["ceph", "osd", "blocklist", *words]).stdout.splitlines()

        before = Before(rack)
        # The monitor still answers, so only QEMU's own connections show the fault.
        silent_osd = f"to {n1.address(STORAGE)} ipproto tcp sport 6800-7568 blackhole".split()
        rack.storage.server.run(["ip", "rule", "add", *silent_osd])
        await_failed_disk(rack, n1, "its server does not answer")
        rack.storage.server.run(["ip", "rule", "delete", *silent_osd])
        before.assert_unharmed()

        n1.sh(f"{HOOK} release n2 {n2.address()} rbd:vms/web")
        assert blocklist("ls") == [], "the instance on the caller's node is spared"
        n1.cut(RING, STORAGE)
        n2.sh(f"{HOOK} release n1 {n1.address()} rbd:vms/web")
        (entry,) = blocklist("ls")
        assert not entry.split()[0].endswith("/0"), "an instance, not an address"
        await_failover_and_repair(before)

        migrate(rack, n1)
        blocklist("range", "add", f"{n1.address(STORAGE)}/32")
        await_failed_disk(rack, n1, "requests of the guest fail")
        rack.witness.assert_no_step_back()
