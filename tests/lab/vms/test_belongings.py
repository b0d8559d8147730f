"""What belongs to a VM moves with it: firmware variables, TPM state, records of snapshots and checkpoints, and its rules."""

import contextlib
import shutil
from pathlib import Path
from uuid import uuid5

import pytest

from lab.cluster import wait_for
from lab.hypervisor import DRIVERS, NAMESPACE, domain_xml
from lab.install.test_everyday import shell_on
from lab.machine import SHARED
from lab.stories import noted
from lab.uefi_guest import TPM, allow_tpms, with_uefi
from lab.vms.common import CALM, holder, vm_record
from lab.vms.migrations import COCKPIT, job_number, migrate, slow_down, unthrottle

VARIABLES = "/var/lib/libvirt/qemu/nvram/win_VARS.fd"
COPIES = "/var/lib/corolistener/belongings"


def furnish(cluster):
    """Give the nodes libvirt's pools and secrets, and a place for the certificates of TPMs."""
    for node in cluster.nodes:
        for name in ("storage", "secret"):
            for driver in Path("/usr/lib").glob(f"*/libvirt/connection-driver/libvirt_driver_{name}.so"):
                (node.path(DRIVERS) / driver.name).symlink_to(driver)
        allow_tpms(node)


CLUSTER = {"before": furnish, "timers": CALM}
pytestmark = pytest.mark.skipif(not shutil.which("swtpm_setup"), reason="no UEFI guests here: scripts/setup everyday")


def xml_of(name, devices="", **options):
    xml = domain_xml(name, f"{SHARED}/{name}.qcow2", kvm=False, **options)
    return xml.replace("type='raw'", "type='qcow2'").replace("</devices>", f"{devices}</devices>")


def start(made, node, name, xml):
    shell_on(node)(f"qemu-img convert -O qcow2 {made.cluster.storage.create_image(name)} {SHARED}/{name}.qcow2")
    node.hypervisor.define(name, xml)
    node.hypervisor.virsh("start", name)
    made.cared_for(name)


def tpm_state(node, name):
    return node.path(f"/var/lib/libvirt/swtpm/{uuid5(NAMESPACE, name)}/tpm2/tpm2-00.permall")


def tpm_key(node, name):
    """Return the beginning of the endorsement key, from its certificate."""
    return tpm_state(node, name).read_bytes().split(bytes.fromhex("0282010100"))[1][:30]


def records(node, name):
    return node.hypervisor.virsh(f"snapshot-list {name} --name; checkpoint-list {name} --name").split()


@contextlib.contextmanager
def variables_and_tpm(made):
    """They follow a cold move, the cluster's migration, a user's, and a failover."""
    n1, n2, n3 = made.on
    start(made, n1, "win", with_uefi(xml_of("win", memory_mib=128)))
    key = tpm_key(n1, "win")

    def assert_whole(node):
        assert tpm_key(node, "win") == key
        assert node.path(VARIABLES).read_bytes().endswith(b"mark")

    n1.cli("vm", "stop", "win", "--force")
    with n1.path(VARIABLES).open("r+b") as file:
        file.seek(-4, 2)
        file.write(b"mark")
    n1.cli("vm", "start", "win")
    n1.cli("vm", "stop", "win", "--force")
    n1.cli("vm", "start", "win", "--on", "n3")
    assert_whole(n3)
    wait_for(lambda: "win" not in n1.hypervisor.states() and not n1.path(VARIABLES).exists(), "n1 has cleared its leftovers")

    n1.cli("vm", "migrate", "win", "--to", "n2")
    assert_whole(n2)
    wait_for(lambda: not tpm_state(n3, "win").exists(), "n3 has removed the state")
    n2.hypervisor.virsh("checkpoint-create-as", "win", "monday")
    migrate(n2, n3, COCKPIT, "win")
    wait_for(lambda: records(n3, "win") == ["monday"], "the checkpoint has followed")
    assert_whole(n3)
    yield
    assert_whole(holder(made, "win"))
    assert {each.stat().st_mode & 0o77 for each in n2.path(COPIES).rglob("*")} == {0}


@contextlib.contextmanager
def records_and_rules(made):
    n1, n2, _ = made.on
    start(made, n1, "db", xml_of("db"))
    n1.cli("vm", "set", "db", "--priority", "3")
    shell_on(n1)("for each in z y x; do virsh snapshot-create-as db $each; done; virsh snapshot-current db y")
    n1.cli("vm", "set", "db", "--priority", "7")
    n1.hypervisor.virsh("checkpoint-create-as", "db", "monday")
    n1.cli("vm", "migrate", "db", "--to", "n2")
    assert records(n2, "db") == ["x", "y", "z", "monday"]
    shell_on(n2)("virsh snapshot-delete db x; virsh checkpoint-delete db monday")
    n1.cli("vm", "migrate", "db", "--to", "n3")
    yield
    node = holder(made, "db")
    wait_for(lambda: records(node, "db") == ["y", "z"], "the records are back")
    assert shell_on(node)("virsh snapshot-current db --name; virsh snapshot-parent db y").split() == ["y", "z"]
    node.hypervisor.virsh("snapshot-revert", "db", "z")
    wait_for(lambda: 'priority="7"' in node.hypervisor.virsh("dumpxml", "db", "--inactive"), "the rule has survived")
    node.hypervisor.define("db", xml_of("db"))
    wait_for(lambda: 'priority="7"' in node.hypervisor.virsh("dumpxml", "db", "--inactive"), "the rule has survived")
    node.cli("vm", "set", "db", "--priority", "0")
    wait_for(lambda: vm_record(node, "db")["priority"] == 0, "the rule is removed")


@contextlib.contextmanager
def a_lost_copy(made):
    """The VM starts with a blank TPM only after `--blank-state`."""
    n1, n2, n3 = made.on
    start(made, n3, "blank", xml_of("blank", TPM))
    key = tpm_key(n3, "blank")
    n1.cli("vm", "stop", "blank", "--force")
    wait_for(lambda: not vm_record(n1, "blank")["bound"], "it is copied")
    yield
    for node in (n1, n2):
        shutil.rmtree(node.path(f"{COPIES}/{uuid5(NAMESPACE, 'blank')}"))
    assert n1.cli("vm", "start", "blank", "--on", "n1", "--force", "--timeout", "3", check=False).returncode
    wait_for(lambda: "--blank-state" in n1.cli("vm", "show", "blank").stdout, "the operator is told the way")
    assert "blank" not in n1.hypervisor.processes()
    n1.cli("vm", "start", "blank", "--blank-state")
    assert tpm_key(holder(made, "blank"), "blank") != key


def test_belongings_follow_moves_and_a_failover(made):
    """The lost node clears its leftovers after its return, except for a definition that its user has edited."""
    made.witness.stop()  # it reads only raw images
    n3 = made.node(3)
    with a_lost_copy(made), records_and_rules(made), variables_and_tpm(made):
        n3.power_off()
    n3.power_on()
    n3.hypervisor.start()
    n3.hypervisor.virsh("desc", "db", "--config", "edited")
    cleared = len(noted(n3, "vm-leftover-cleared", vm="win"))
    n3.start_corosync()
    n3.start_daemon(supervised=True)
    wait_for(lambda: len(noted(n3, "vm-leftover-cleared", vm="win")) > cleared, "n3 has cleared its leftovers")
    assert not n3.path(VARIABLES).exists()
    assert "edited" in n3.hypervisor.virsh("desc", "db")


def test_the_source_keeps_the_tpm_for_a_target_that_dies_at_the_arrival(made):
    made.witness.stop()  # it reads only raw images
    n1, n2, n3 = made.on
    no_copies = "ipproto tcp dport 5406 prohibit"
    for node in made.on:
        node.ip(f"rule add {no_copies}")
    try:
        start(made, n3, "tied", xml_of("tied", TPM, memory_mib=128))
        wait_for(lambda: noted(n3, "vm-not-copied", vm="tied"), "it is tied")
        key = tpm_key(n3, "tied")
        n3.hypervisor.virsh("checkpoint-create-as", "tied", "monday")
        slow_down(n3)
        n1.cli("vm", "migrate", "tied", "--to", "n2", "--no-wait")
        wait_for(lambda: job_number(n3, "tied", "Iteration"), "memory is being sent", every=0.3)
        n2.pause_daemon()
        unthrottle(n3)
        wait_for(lambda: not n3.hypervisor.processes(), "it has left")
        n2.power_off()
        assert holder(made, "tied") is n3
        assert tpm_key(n3, "tied") == key
    finally:
        for node in made.on:
            node.ip(f"rule del {no_copies}")


def test_the_sources_daemon_crashes_while_no_libvirt_has_the_records(made):
    made.witness.stop()  # it reads only raw images
    n1, n2, n3 = made.on
    start(made, n1, "shop", xml_of("shop"))
    n1.hypervisor.virsh("snapshot-create-as", "shop", "before")
    no_answers_of_libvirt = "ipproto tcp sport 16509 blackhole"
    n2.ip(f"rule add {no_answers_of_libvirt}")
    n3.cli("vm", "migrate", "shop", "--to", "n2", "--timeout", "1", check=False)
    wait_for(lambda: not any(n1.path("/var/lib/libvirt/qemu/snapshot/shop").glob("*")), "the record is handed over")
    n1.kill_daemon()
    n2.ip(f"rule del {no_answers_of_libvirt}")
    wait_for(lambda: made.capable(n1), "the daemon is back")
    wait_for(lambda: records(holder(made, "shop"), "shop") == ["before"], "the record is back")


def test_a_vm_is_replaced_in_one_go(made):
    made.witness.stop()  # it reads only raw images
    n1, n2, _ = made.on
    start(made, n2, "again", xml_of("again"))
    n2.path("/tmp/new.xml").write_text("\n".join(line for line in xml_of("again").splitlines() if "<uuid>" not in line))
    for _ in range(3):
        n2.hypervisor.virsh("destroy again; undefine again; define /tmp/new.xml; start again")
        uuid = n2.hypervisor.virsh("domuuid", "again").strip()
        wait_for(lambda uuid=uuid: vm_record(n1, "again").get("uuid") == uuid, "the new VM is managed")
    assert holder(made, "again") is n2
    assert not noted(n2, "broken")


def test_a_new_volume_moves_and_a_secret_needs_its_value(made):
    made.witness.stop()  # it reads only raw images
    n1, n2, n3 = made.on
    secret = "5e0f6c2c-8d52-4f0a-9d1e-2b7c6a1f4e30"
    for node in made.on:
        shell_on(node)(f"virsh pool-define-as vms dir --target {SHARED}; virsh pool-start vms")
        shell_on(node)(f"""echo '<secret private="yes"><uuid>{secret}</uuid></secret>' | virsh secret-define /dev/stdin""")
    for node in (n2, n3):
        node.hypervisor.virsh("secret-set-value", secret, "c2VjcmV0")
    n3.hypervisor.virsh("vol-create-as", "vms", "vault.qcow2", "1M", "--format", "qcow2")
    xml = xml_of("vault", TPM.replace("/></tpm>", f"><encryption secret='{secret}'/></backend></tpm>"))
    xml = xml.replace("<disk type='file'", "<disk type='volume'")
    start(made, n3, "vault", xml.replace(f"file='{SHARED}/vault.qcow2'", "pool='vms' volume='vault.qcow2'"))
    wait_for(lambda: vm_record(n1, "vault")["lacks"] == [{"node": 1, "need": f"secret {secret}"}], "n1 lacks the value")
    n1.hypervisor.virsh("secret-set-value", secret, "c2VjcmV0")
    wait_for(lambda: not vm_record(n1, "vault")["lacks"], "n1 has the value")
    n1.cli("vm", "migrate", "vault", "--to", "n2")
    n1.cli("vm", "stop", "vault", "--force")
    n1.cli("vm", "start", "vault", "--on", "n1")
    assert holder(made, "vault") is n1
