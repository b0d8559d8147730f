"""What belongs to a VM moves with it: firmware variables, TPM state, records of snapshots and checkpoints, and its rules."""

import json
import shutil
from pathlib import Path

import pytest

from lab.cluster import wait_for
from lab.hypervisor import DRIVERS, domain_xml
from lab.install.test_everyday import shell
from lab.machine import SHARED
from lab.stories import noted, settled
from lab.uefi_guest import TPM, allow_tpms, with_uefi
from lab.vm_stories import vms

VARIABLES = "/var/lib/libvirt/qemu/nvram/win_VARS.fd"
COPIES = "/var/lib/corolistener/belongings"


def furnish(cluster):
    """Give the nodes libvirt's pools and secrets, and a place for the certificates of TPMs."""
    for node in cluster.nodes:
        for name in ("storage", "secret"):
            for driver in Path("/usr/lib").glob(f"*/libvirt/connection-driver/libvirt_driver_{name}.so"):
                (node.path(DRIVERS) / driver.name).symlink_to(driver)
        allow_tpms(node)


@pytest.fixture
def made():
    if not shutil.which("swtpm_setup"):
        pytest.skip("no UEFI guests here: scripts/setup everyday")
    with vms(3, verdict=False, before=furnish, timers={"token": 3000, "coefficient": 0}) as cluster:
        cluster.witness.stop()  # it reads only raw images
        yield cluster


def xml_of(name, devices="", **options):
    xml = domain_xml(name, f"{SHARED}/{name}.qcow2", kvm=False, **options)
    return xml.replace("type='raw'", "type='qcow2'").replace("</devices>", f"{devices}</devices>")


def start(made, node, name, xml):
    shell(node)(f"qemu-img convert -O qcow2 {made.cluster.storage.create_image(name)} {SHARED}/{name}.qcow2")
    node.hypervisor.define(name, xml)
    node.hypervisor.virsh("start", name)
    made.cared_for(name)


def shown(node, name):
    return next(each for each in json.loads(node.cli("vm", "list", "--json").stdout)["vms"] if each["name"] == name)


def holder(made, name):
    def has_settled():
        vm = shown(made.on[0], name)
        return vm["state"] == "running" and vm["to"] is None and made.node(vm["node"]).on and made.node(vm["node"])

    return wait_for(has_settled, f"{name} runs", 90, 0.3)


def tpm_key(node):
    """Return the beginning of the endorsement key, from its certificate."""
    (state,) = node.path("/var/lib/libvirt/swtpm").glob("*/tpm2/tpm2-00.permall")
    return state.read_bytes().split(bytes.fromhex("0282010100"))[1][:30]


def records(node):
    return shell(node)("virsh snapshot-list db --name; virsh checkpoint-list db --name").split()


def test_variables_and_tpm_follow_the_vm(made):
    n1, n2, n3 = made.on
    start(made, n1, "win", with_uefi(xml_of("win", memory_mib=128)))
    key = tpm_key(n1)
    n1.cli("vm", "stop", "win", "--force")
    with n1.path(VARIABLES).open("r+b") as file:
        file.seek(-4, 2)
        file.write(b"mark")
    n1.cli("vm", "start", "win")
    n1.cli("vm", "stop", "win", "--force")
    n1.cli("vm", "start", "win", "--on", "n3")
    assert (tpm_key(n3), n3.path(VARIABLES).read_bytes()[-4:]) == (key, b"mark")
    wait_for(lambda: not n1.hypervisor.states() and not n1.path(VARIABLES).exists(), "n1 has cleared its leftovers")

    n3.power_off()
    node = holder(made, "win")
    assert (tpm_key(node), node.path(VARIABLES).read_bytes()[-4:]) == (key, b"mark")
    assert {each.stat().st_mode & 0o77 for each in n2.path(COPIES).rglob("*")} == {0}
    made.power.switch_on(n3)
    wait_for(lambda: noted(n3, "vm-leftover-cleared"), "n3 has cleared its leftovers")
    assert not n3.path(VARIABLES).exists()


def tied(made, node):
    """Start a VM whose state cannot be copied. Return the key of its TPM."""
    for each in made.on:
        shell(each)("ip rule add ipproto tcp dport 5406 prohibit")
    start(made, node, "win", with_uefi(xml_of("win", memory_mib=128)))
    wait_for(lambda: noted(node, "vm-not-copied"), "it is tied")
    return tpm_key(node)


def test_the_source_keeps_the_tpm_for_a_target_that_dies_at_the_arrival(made):
    n1, n2, n3 = made.on
    key = tied(made, n3)
    n3.hypervisor.virsh("checkpoint-create-as", "win", "monday")
    n3.hypervisor.virsh("migrate-setspeed", "win", "1")
    n1.cli("vm", "migrate", "win", "--to", "n2", "--timeout", "1", check=False)
    wait_for(n2.hypervisor.processes, "it is arriving")
    n2.pause_daemon()
    n3.hypervisor.virsh("migrate-setspeed", "win", "1000")
    wait_for(lambda: not n3.hypervisor.processes(), "it has left")
    n2.power_off()
    assert holder(made, "win") is n3
    assert tpm_key(n3) == key


def test_a_tied_vm_waits_for_a_source_that_dies_half_way(made):
    n1, n2, n3 = made.on
    tied(made, n3)
    n3.hypervisor.virsh("migrate-setspeed", "win", "1")
    n1.cli("vm", "migrate", "win", "--to", "n2", "--timeout", "1", check=False)
    wait_for(lambda: len(shown(n1, "win")["instances"]) == 2, "it is arriving")
    made.cluster.split([n3], [n1, n2])  # a dead host closes no connection
    n3.power_off()
    wait_for(lambda: shown(n1, "win")["why"] == "no-room", "it waits", 90)
    assert not n2.hypervisor.processes()
    n1.cli("vm", "start", "win", "--on", "n2", "--blank-state")
    assert holder(made, "win") is n2


def test_a_migration_leaves_no_tpm_behind(made):
    n1, n2, _ = made.on
    start(made, n1, "win", with_uefi(xml_of("win", memory_mib=128)))
    key = tpm_key(n1)
    n1.cli("vm", "migrate", "win", "--to", "n2")
    n1.cli("vm", "migrate", "win", "--to", "n1")
    assert tpm_key(n1) == key
    wait_for(lambda: not n2.hypervisor.states(), "n2 has undefined it")
    wait_for(lambda: not any(n2.path("/var/lib/libvirt/swtpm").rglob("*.permall")), "n2 has removed the state")


def test_records_and_rules_follow_the_vm(made):
    n1, _, n3 = made.on
    start(made, n1, "db", xml_of("db"))
    n1.cli("vm", "set", "db", "--priority", "3")
    shell(n1)("for each in z y x; do virsh snapshot-create-as db $each; done; virsh snapshot-current db y")
    n1.cli("vm", "set", "db", "--priority", "7")
    n1.hypervisor.virsh("checkpoint-create-as", "db", "monday")
    n1.cli("vm", "migrate", "db", "--to", "n3")
    assert records(n3) == ["x", "y", "z", "monday"]
    shell(n3)("virsh snapshot-delete db x; virsh checkpoint-delete db monday")
    n1.cli("vm", "migrate", "db", "--to", "n2")
    made.node(2).power_off()
    node = holder(made, "db")
    wait_for(lambda: records(node) == ["y", "z"], "the records are back")
    assert shell(node)("virsh snapshot-current db --name; virsh snapshot-parent db y").split() == ["y", "z"]

    node.hypervisor.virsh("snapshot-revert", "db", "z")
    wait_for(lambda: 'priority="7"' in node.hypervisor.virsh("dumpxml", "db", "--inactive"), "the rule has survived")
    node.hypervisor.define("db", xml_of("db"))
    wait_for(lambda: 'priority="7"' in node.hypervisor.virsh("dumpxml", "db", "--inactive"), "the rule has survived")
    node.cli("vm", "set", "db", "--priority", "0")
    wait_for(lambda: shown(node, "db")["priority"] == 0, "the rule is removed")


@pytest.mark.parametrize("crashes", [1, 2])
def test_a_daemon_crashes_while_no_libvirt_has_the_records(made, crashes):
    n1, n2, n3 = made.on
    start(made, n1, "db", xml_of("db"))
    n1.hypervisor.virsh("snapshot-create-as", "db", "before")
    no_answers_of_libvirt = "ipproto tcp sport 16509 blackhole"
    n2.ip(f"rule add {no_answers_of_libvirt}")
    n3.cli("vm", "migrate", "db", "--to", "n2", "--timeout", "1", check=False)
    wait_for(lambda: not any(n1.path("/var/lib/libvirt/qemu/snapshot/db").glob("*")), "the record is handed over")
    made.node(crashes).kill_daemon()
    n2.ip(f"rule del {no_answers_of_libvirt}")
    wait_for(lambda: made.capable(made.node(crashes)), "the daemon is back")
    wait_for(lambda: records(holder(made, "db")) == ["before"], "the record is back")


def test_an_edited_leftover_stays_and_a_vm_is_replaced_in_one_go(made):
    n1, n2, n3 = made.on
    start(made, n3, "db", xml_of("db"))
    n3.power_off()
    node = holder(made, "db")
    n3.power_on()
    n3.hypervisor.start()
    n3.hypervisor.virsh("desc", "db", "--config", "edited")
    n3.start_corosync()
    n3.start_daemon()
    wait_for(lambda: made.capable(n3), "n3 is back")

    node.path("/tmp/new.xml").write_text("\n".join(line for line in xml_of("db").splitlines() if "<uuid>" not in line))
    for _ in range(5):
        node.hypervisor.virsh("destroy db; undefine db; define /tmp/new.xml; start db")
        uuid = node.hypervisor.virsh("domuuid", "db").strip()
        wait_for(lambda uuid=uuid: uuid in n1.cli("vm", "list", "--json").stdout, "the new VM is managed")
    assert holder(made, "db") is node
    assert "edited" in n3.hypervisor.virsh("desc", "db")
    assert not noted(n2, "broken")


def test_a_new_volume_moves_and_a_secret_needs_its_value(made):
    n1, n2, n3 = made.on
    secret = "5e0f6c2c-8d52-4f0a-9d1e-2b7c6a1f4e30"
    for node in made.on:
        shell(node)(f"virsh pool-define-as vms dir --target {SHARED}; virsh pool-start vms")
        shell(node)(f"""echo '<secret private="yes"><uuid>{secret}</uuid></secret>' | virsh secret-define /dev/stdin""")
    for node in (n2, n3):
        node.hypervisor.virsh("secret-set-value", secret, "c2VjcmV0")
    n3.hypervisor.virsh("vol-create-as", "vms", "db.qcow2", "1M", "--format", "qcow2")
    xml = xml_of("db", TPM.replace("/></tpm>", f"><encryption secret='{secret}'/></backend></tpm>"))
    xml = xml.replace("<disk type='file'", "<disk type='volume'")
    start(made, n3, "db", xml.replace(f"file='{SHARED}/db.qcow2'", "pool='vms' volume='db.qcow2'"))
    wait_for(lambda: shown(n1, "db")["lacks"] == [{"node": 1, "need": f"secret {secret}"}], "n1 lacks the value")
    n1.hypervisor.virsh("secret-set-value", secret, "c2VjcmV0")
    wait_for(lambda: not shown(n1, "db")["lacks"], "n1 has the value")
    n1.cli("vm", "migrate", "db", "--to", "n2")
    n1.cli("vm", "stop", "db", "--force")
    n1.cli("vm", "start", "db", "--on", "n1")
    assert holder(made, "db") is n1


def test_a_vm_whose_copy_is_lost_starts_blank_only_by_those_words(made):
    n1, n2, n3 = made.on
    start(made, n3, "win", with_uefi(xml_of("win", memory_mib=128)))
    key = tpm_key(n3)
    n1.cli("vm", "stop", "win", "--force")
    wait_for(lambda: not shown(n1, "win")["bound"], "it is copied")
    n3.power_off()
    wait_for(lambda: n1.cli("fence", "n3", check=False).returncode == 0, "n3 is proven off")
    for node in (n1, n2):
        shutil.rmtree(node.path(COPIES))

    assert n1.cli("vm", "start", "win", "--on", "n1", "--force", "--timeout", "5", check=False).returncode
    wait_for(lambda: "--blank-state" in n1.cli("vm", "show", "win").stdout, "the operator is told the way")
    assert "win" not in n1.hypervisor.virsh("list", "--name")
    n1.cli("vm", "start", "win", "--blank-state")
    assert tpm_key(holder(made, "win")) != key


def test_a_forgotten_vm_leaves_no_variables_for_the_next_of_its_name(made):
    """n1 gets its file back, as if it had gone off between a live migration and the clearing of its leftovers."""
    n1, n2, n3 = made.on
    start(made, n1, "win", with_uefi(xml_of("win", memory_mib=128)))
    n1.cli("vm", "stop", "win", "--force")
    variables = n1.path(VARIABLES).read_bytes()
    n1.cli("vm", "start", "win", "--on", "n2")
    wait_for(lambda: not n1.hypervisor.states() and not n1.path(VARIABLES).exists(), "n1 has cleared its leftovers")
    n1.path(VARIABLES).write_bytes(variables)
    n3.path(VARIABLES).write_bytes(b"a user's")
    n2.cli("vm", "stop", "win", "--force")
    n1.power_off()
    settled(made.cluster, n2, [n2, n3])

    n2.hypervisor.virsh("undefine", "win", "--keep-nvram")
    n2.cli("vm", "forget", "win", check=False)  # unless the cluster was faster
    assert "win" not in n2.cli("vm", "list", "--names").stdout
    made.power.switch_on(n1)
    wait_for(lambda: not n1.path(VARIABLES).exists(), "n1 has removed the cluster's copy", 40)
    assert n2.path(VARIABLES).exists(), "the user has kept them"
    assert n3.path(VARIABLES).read_bytes() == b"a user's"
