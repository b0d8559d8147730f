"""What a VM needs from its node: `plan` and `drain` know in advance which node lacks it. A drain that cannot end says why."""

import json
from pathlib import Path

import pytest

from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.stories import noted, refused
from lab.vm_stories import vms
from lab.waiting import wait_for

BRIDGE = "br-guests"
CARD = f"<interface type='bridge'><source bridge='{BRIDGE}'/><model type='e1000'/><rom enabled='no'/></interface>"
VIRTIOFSD = next((each for each in ("/usr/libexec/virtiofsd", "/usr/lib/qemu/virtiofsd") if Path(each).exists()), "")
VIRTIOFS = """<filesystem>
  <driver type='virtiofs'/><binary path='{binary}'/><source dir='{directory}'/><target dir='data'/>
</filesystem></devices>
<memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking>"""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def add_bridge(node: Node) -> None:
    node.run(["ip", "link", "add", BRIDGE, "type", "bridge"])


def listed(node: Node) -> dict[str, dict]:
    return {each["name"]: each for each in json.loads(node.cli("vm", "list", "--json").stdout)["vms"]}


def test_a_node_without_the_bridge_is_never_chosen() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        add_bridge(n3)
        made.cluster.storage.create_image("web")
        n3.hypervisor.define("web", domain_xml("web").replace("<controller", f"{CARD}<controller", 1))
        n3.hypervisor.virsh("start", "web")
        made.witness.await_running("web", n3)
        made.cared_for("web")
        missing = f"missing there: bridge {BRIDGE} (2 nodes)"
        wait_for(lambda: missing in n1.cli("plan", "--lose", "n3", check=False).stdout, "the plan knows it")
        wait_for(lambda: f"no other node has bridge {BRIDGE}" in n2.cli("vm", "show", "web").stdout, "n2 knows it too")
        assert f"missing there: bridge {BRIDGE}" in refused(n1, "vm", "migrate", "web", "--to", "n2")
        assert missing in n1.cli("drain", "n3", "--dry-run", check=False).stdout
        done = n1.cli("drain", "n3", check=False, timeout=300)
        assert done.returncode == 1
        assert f"web: {missing}" in done.stderr
        n1.cli("maintenance", "n3", "off")
        add_bridge(n2)
        wait_for(lambda: "1 of 1 VM would go" in n1.cli("plan", "--lose", "n3", check=False).stdout, "n2 has it now")
        n3.power_off()
        made.runs_on("web", n2)


def test_a_drain_ends_if_the_hypervisor_would_refuse_the_migration() -> None:
    """libvirt does not migrate a VM whose disk is being copied. The plan, a request and the drain give the same reason."""
    with vms() as made:
        n1, _, n3 = made.cluster.nodes
        made.start("web", n3)
        n3.hypervisor.virsh("blockcopy", "web", "hda", f"{SHARED}/web.copy", "--transient-job", "--format", "raw")
        why = "it cannot be migrated: its disk hda is being copied"
        wait_for(lambda: why in n1.cli("drain", "n3", "--dry-run", check=False).stdout, "the plan knows it")
        assert why.removeprefix("it ") in refused(n1, "vm", "migrate", "web")
        done = n1.cli("drain", "n3", check=False, timeout=300)
        assert (done.returncode, f"web: {why}" in done.stderr) == (1, True)
        assert made.runs_on("web", n3) is n3
        n3.hypervisor.virsh("blockjob", "web", "hda", "--abort")
        made.runs_on("web", n1, made.node(2))


def test_the_paths_in_the_arguments_of_qemu_are_needs() -> None:
    """QEMU reads the file, and creates the log."""
    file, logs = "/run/licence", "/run/logs"
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        for node in (n1, n3):
            node.run(["mkdir", "-m", "777", logs])
        for node in (n2, n3):
            node.path(file).write_text("text")
        made.cluster.storage.create_image("web")
        arguments = ["-fw_cfg", f"name=opt/licence,file={file}", "-chardev", f"file,id=log,path={logs}/web"]
        n3.hypervisor.define("web", domain_xml("web", arguments=arguments))
        n3.hypervisor.virsh("start", "web")
        made.cared_for("web")
        lacks = [{"node": 1, "need": f"file {file}"}, {"node": 2, "need": f"directory {logs}"}]
        wait_for(lambda: sorted(listed(n1)["web"]["lacks"], key=lambda each: each["node"]) == lacks, "each node lacks one")
        assert f"missing there: file {file}" in refused(n1, "vm", "migrate", "web", "--to", "n1")
        n2.run(["mkdir", "-m", "777", logs])
        wait_for(lambda: "1 of 1 VM would go" in n1.cli("plan", "--lose", "n3", check=False).stdout, "n2 has both now")
        n3.power_off()
        made.runs_on("web", n2)
        assert not noted(n1, "vm-failed", vm="web")


@pytest.mark.skipif(not VIRTIOFSD, reason="not installed: virtiofsd")
def test_a_directory_for_virtiofs_is_shared_if_its_path_is() -> None:
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        for name, directory in (("local", "/run/data"), ("web", f"{SHARED}/data")):
            n3.run(["mkdir", directory])
            made.cluster.storage.create_image(name)
            devices = VIRTIOFS.format(binary=VIRTIOFSD, directory=directory)
            n3.hypervisor.define(name, domain_xml(name).replace("</devices>", devices))
            n3.hypervisor.virsh("start", name)
        made.cared_for("web")
        assert "not on shared storage: filesystem: /run/data" in n3.cli("vm", "list").stdout
        assert list(listed(n1)) == ["web"]

        promised = "cannot be migrated" not in n1.cli("drain", "n3", "--dry-run", check=False).stdout
        done = n1.cli("vm", "migrate", "web", check=False)
        assert (done.returncode == 0) is promised, done.stderr
        assert promised or "before 10.5" in done.stderr
        lost = made.runs_on("web", n1, n2, n3)
        lost.power_off()
        made.runs_on("web", *made.on)
