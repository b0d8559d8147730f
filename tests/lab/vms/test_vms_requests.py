"""VMs that are moved on request, and VMs that cannot be kept running: drains, migrations, shutdowns, crashes, lost images."""

import json
import signal

import pytest

from lab.hypervisor import domain_xml
from lab.machine import SHARED, LabError, tell
from lab.membership.test_watched import cut_link_0, two_links
from lab.pairs import two_node_conf
from lab.stories import noted, refused, status
from lab.texts import encrypted_conf
from lab.vm_stories import Vms, vms
from lab.waiting import stays, wait_for

NO_AGENT = {"agent": None}
CALM = {"token": 3000, "coefficient": 0}
"""A lease that ends on a busy machine would abort a migration."""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def executes(made: Vms, name: str) -> bool:
    """Wait until the guest's counter has changed. Return True."""
    before = made.cluster.storage.counts(name)
    wait_for(lambda: made.cluster.storage.counts(name) != before, f"{name} executes")
    return True


# -- on request


@pytest.mark.quiet
def test_a_node_is_drained_and_its_vms_do_not_notice() -> None:
    with vms(conf=encrypted_conf, timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        for name in ("web", "db", "mail"):
            made.start(name, n3)
        before = {name: made.witness.starts(name) for name in ("web", "db", "mail")}
        assert "web" in n1.cli("drain", "n3", "--dry-run").stdout
        assert "web" in n3.hypervisor.running(), "a plan moves nothing"
        n1.cli("drain", "n3", timeout=300)
        for name, starts in before.items():
            made.runs_on(name, n1, n2)
            assert executes(made, name)
            assert made.witness.starts(name) == starts, f"{name} was migrated, not booted"
        assert not n3.hypervisor.processes()
        refused(n1, "vm", "migrate", "web", "--to", "n3")
        n2.cli("maintenance", "n3", "off")
        n2.cli("vm", "migrate", "web", "--to", "n3")
        made.runs_on("web", n3)


def test_a_request_meets_a_restart_of_the_master_and_a_removed_node_leaves_its_stopped_vm() -> None:
    with vms(fencing=NO_AGENT, timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.kill_daemon()
        stop = n2.cli("vm", "stop", "web", "--force", check=False, timeout=25)
        if stop.returncode:
            assert "ask again" in stop.stderr
            wait_for(lambda: not n2.cli("vm", "stop", "web", "--force", check=False).returncode, "the master is back")
        n3.stop_daemon()
        n3.power_off()
        wait_for(lambda: len(n1.membership().members) == 2, "it has left the ring")
        n1.cli("node", "remove", "n3")
        wait_for(lambda: noted(n1, "node-dismissed", node=3) or noted(n2, "node-dismissed", node=3), "its vote ends")
        n1.cli("vm", "start", "web")
        made.runs_on("web", n1, n2)


def test_a_host_that_is_shut_down_without_room_elsewhere_stops_its_vms() -> None:
    """A VM that cannot be moved is shut down cleanly. It is owed until its node is back, and then runs there again."""
    with vms(vms={"on_shutdown": "stop"}) as made:
        n1, n3 = made.node(1), made.node(3)
        made.start("web", n3)
        for name in ("n1", "n2"):
            n1.cli("maintenance", name, "on")
        n3.stop("daemon", limit_s=300)
        made.witness.await_still("web")
        assert not n3.hypervisor.processes(), "its own system has shut down"
        wait_for(lambda: "web" in n1.cli("vm", "list").stdout and noted(n1, "vm-owed", vm="web"), "owed, with the reason")
        n3.start_daemon(supervised=True)
        made.runs_on("web", n3)


@pytest.mark.quiet("overcommitted")
def test_a_vm_is_relocated_stopped_and_started() -> None:
    with vms(conf=encrypted_conf, timers=CALM, vms={"tolerate": 1}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.cli("vm", "relocate", "web", "--to", "n2", timeout=300)
        made.runs_on("web", n2)
        wait_for(lambda: made.witness.starts("web") == 2, "it was booted anew")
        n1.cli("vm", "stop", "web", timeout=300)
        made.witness.await_still("web")
        stays(lambda: not made.witness.running_on("web"), "it stays down", 2)
        n3.cli("vm", "start", "web", "--on", "n1", timeout=300)
        made.runs_on("web", n1)
        assert "n3" not in refused(n1, "vm", "start", "wbe"), "one line, and the nearest name"
        wait_for(lambda: n2.cli("plan", "--any", "1", check=False).returncode == 0, "any node may be lost")
        assert "tolerates:    the loss of any node" in n3.cli("status").stdout
        assert "would have no quorum" in n2.cli("plan", "--any", "2", check=False).stdout
        n1.cli("maintenance", "n2", "on")
        assert "--overcommit does it anyway" in refused(n2, "maintenance", "n3", "on"), "web would have no node left"
        assert "warning: " in n2.cli("maintenance", "n3", "on", "--overcommit").stderr
        assert "not all VMs would survive" in n2.cli("check", check=False).stdout
        for node in (n2, n3):
            n1.cli("maintenance", node.name, "off")


def test_a_drain_without_room_tells_why_and_moves_nothing() -> None:
    with vms(vms={"max_per_node": 1}) as made:
        n1, n3 = made.node(1), made.node(3)
        for name, node in zip(("web", "db", "mail"), made.cluster.nodes, strict=True):
            made.start(name, node)
        done = n1.cli("drain", "n3", "--dry-run", check=False)
        assert done.returncode == 1
        assert "mail  n3    as many VMs as are allowed (2 nodes)" in done.stdout
        n1.cli("drain", "n3", "--no-wait")
        wait_for(lambda: noted(n1, "vm-not-moved", vm="mail"), "the master says why")
        assert made.runs_on("mail", n3) is n3
        n1.cli("maintenance", "n3", "off")


def test_a_drain_ends_with_libvirts_reason_and_the_next_one_does_not_repeat_it() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        image = f"{SHARED}/web.img"
        n3.run(["mv", image, f"{image}.away"])  # the running VM keeps it open, but no target can open it
        failed = n1.cli("drain", "n3", check=False, timeout=300)
        assert (failed.returncode, failed.stderr.count("\n")) == (1, 1), failed.stderr
        assert "1 VM is left on n3; web: it could not be moved: " in failed.stderr
        assert "No such file or directory" in failed.stderr
        n3.run(["mv", f"{image}.away", image])
        done = n2.cli("drain", "n3", timeout=300)
        assert done.stdout.endswith("n3 is drained, and safe to switch off\n")
        assert "No such file" not in done.stdout + done.stderr + n1.cli("vm", "list").stdout
        made.runs_on("web", n1, n2)


@pytest.mark.parametrize("where", ["before", "target-lost"])
def test_a_migration_fails_and_the_vm_stays_where_it_was(where: str) -> None:
    with vms(fencing=NO_AGENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        starts = made.witness.starts("web")
        if where == "before":
            n2.hypervisor.stop()
            done = n1.cli("vm", "migrate", "web", "--to", "n2", check=False, timeout=300)
        else:
            n1.cli("vm", "migrate", "web", "--to", "n2", "--no-wait")
            n2.power_off()
            wait_for(lambda: noted(n1, "left", node=2), "it is missed")
            done = None
        if done is not None:
            assert done.returncode != 0
            assert done.stderr.count("\n") == 1
        else:
            n1.cli("fence", "--confirm", "n2")
        home = made.runs_on("web", n3, n1)
        wait_for(lambda: "moves" not in n1.cli("vm", "show", "web").stdout, "and nothing moves any more")
        if home is n3 and not made.witness.intervals("web", "running", n2):  # else it had arrived, and died with n2
            assert made.witness.starts("web") == starts


# -- what cannot be kept running


def test_a_vm_crashes_and_is_started_at_home_then_elsewhere() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)

        def crash() -> None:
            pid = n3.hypervisor.processes()["web"]
            tell(pid, signal.SIGKILL)
            wait_for(lambda: n3.hypervisor.processes().get("web") != pid, "it is gone")

        for crashes in (1, 2):
            crash()
            made.runs_on("web", n3)
            wait_for(lambda crashes=crashes: made.witness.starts("web") == crashes + 1, "and has booted anew")  # type: ignore[misc]
        crash()
        made.runs_on("web", n1, n2)
        wait_for(lambda: noted(n3, "vm-given-up", vm="web"), "its node logs that it gave up")


# -- by hand


UNLOCKED = ("file.locking=off", "share-rw=on")
"""The lab's second instance of a VM needs this to start, because QEMU's own lock on the image would refuse it."""


def test_libvirts_hook_refuses_a_vm_that_is_started_by_hand_on_the_wrong_node() -> None:
    with vms() as made:
        n1, n3 = made.node(1), made.node(3)
        for name in ("web", "db"):
            made.start(name, n3)
        n1.hypervisor.define("web", domain_xml("web", unlocked=UNLOCKED))
        with pytest.raises(LabError, match="on n3"):
            n1.hypervisor.virsh("start", "web")
        assert made.witness.running_on("web") == ["n3"]
        n3.hypervisor.virsh("destroy", "db")
        wait_for(lambda: not json.loads(n3.cli("vm", "show", "db", "--json").stdout)["on"], "its user wants it off")
        n3.hypervisor.virsh("start", "db")
        made.runs_on("db", n3)


def test_two_nodes_and_one_is_cut() -> None:
    """If both sides can be quorate, a deadline proves nothing: without an agent or an operator, nothing starts."""
    fencing = {"agent": None, "proofs": ["farewell", "watchdog", "suspend", "operator"]}
    with vms(nodes=2, conf=two_node_conf, fencing=fencing) as made:
        n1, n2 = made.cluster.nodes
        made.start("web", n2)
        n2.cut()
        wait_for(lambda: noted(n1, "left", node=2), "it is missed")
        stays(lambda: n1.name not in made.witness.running_on("web"), "nothing starts", 6)
        assert not made.proofs(n2)
        n2.heal()
        made.runs_on("web", n2)


def test_thirty_vms_on_five_nodes_and_two_die_at_once() -> None:
    with vms(nodes=5, timers={"token": 1000}) as made:
        nodes = made.cluster.nodes
        names = [f"v{number}" for number in range(30)]
        for place, name in enumerate(names):
            made.cluster.storage.create_image(name)
            home = nodes[place % 5]
            home.hypervisor.define(name)
            home.hypervisor.virsh("start", name)
        made.cared_for(*names)
        nodes[3].power_off()
        nodes[4].power_off()
        for name in names:
            made.runs_on(name, *nodes[:3], limit=180)
        assert made.proofs(nodes[3]) == made.proofs(nodes[4]) == {"agent"}


def test_a_migration_uses_the_ring_link_that_works() -> None:
    with vms(timers=CALM, conf=two_links) as made:
        n1, n2, _ = made.cluster.nodes
        made.start("web", n1)
        cut_link_0(n2)
        down = [{"node": 1, "other": 2, "link": 0}, {"node": 2, "other": 3, "link": 0}]
        wait_for(lambda: status(n1)["health"]["links"] == down, "n1 knows that link 0 is down")
        n1.cli("vm", "migrate", "web", "--to", "n2")
        made.runs_on("web", n2)
