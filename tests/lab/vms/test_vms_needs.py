"""What a VM needs from its node: `plan` and `drain` know in advance which node lacks it."""

from pathlib import Path

import pytest

from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.stories import assert_refused, noted
from lab.vms.common import CALM, start_defined, vm_record
from lab.waiting import wait_for

CLUSTER = {"timers": CALM}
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


def test_a_bridge_and_the_paths_in_the_arguments_of_qemu_are_needs(made) -> None:
    """QEMU reads the file, and creates the log."""
    n1, n2, n3 = made.on
    file = "/run/licence"
    logs = "/run/logs"
    for node in (n1, n3):
        node.run(["mkdir", "-m", "777", logs])
    for node in (n2, n3):
        node.path(file).write_text("text")
    n3.ip(f"link add {BRIDGE} type bridge")
    arguments = ["-fw_cfg", f"name=opt/licence,file={file}", "-chardev", f"file,id=log,path={logs}/app"]
    start_defined(made, n3, "app", domain_xml("app", arguments=arguments).replace("</devices>", f"{CARD}</devices>"))

    def lacks() -> set[tuple[int, str]]:
        return {(each["node"], each["need"]) for each in vm_record(n1, "app")["lacks"]}

    bridges = {(1, f"bridge {BRIDGE}"), (2, f"bridge {BRIDGE}")}
    wait_for(lambda: lacks() == bridges, "the first need that each node lacks is shown", every=0.2)
    assert f"bridge {BRIDGE}" in assert_refused(n1, "vm", "migrate", "app", "--to", "n2")
    assert f"bridge {BRIDGE}" in n1.cli("plan", "--lose", "n3", check=False).stdout
    assert f"bridge {BRIDGE}" in n1.cli("drain", "n3", "--dry-run", check=False).stdout

    for node in (n1, n2):
        node.ip(f"link add {BRIDGE} type bridge")
    wait_for(lambda: lacks() == {(1, f"file {file}"), (2, f"directory {logs}")}, "the next needs are shown", every=0.2)
    n2.run(["mkdir", "-m", "777", logs])
    wait_for(lambda: lacks() == {(1, f"file {file}")}, "n2 has everything now", every=0.2)
    n1.cli("vm", "relocate", "app")
    made.runs_on("app", n2)
    assert not noted(n1, "vm-failed", vm="app")


@pytest.mark.skipif(not VIRTIOFSD, reason="not installed: virtiofsd")
def test_a_directory_for_virtiofs_is_shared_if_its_path_is(made) -> None:
    n1, _, n3 = made.on
    for name, directory in (("local", "/run/data"), ("web", f"{SHARED}/data")):
        n3.run(["mkdir", directory])
        made.cluster.storage.create_image(name)
        devices = VIRTIOFS.format(binary=VIRTIOFSD, directory=directory)
        n3.hypervisor.define(name, domain_xml(name).replace("</devices>", devices))
        n3.hypervisor.virsh("start", name)
    made.cared_for("web")
    assert "/run/data is not on shared storage" in n3.cli("vm", "list").stdout
    assert not vm_record(n1, "local")

    promised = "cannot be migrated" not in n1.cli("drain", "n3", "--dry-run", check=False).stdout
    done = n1.cli("vm", "migrate", "web", "--to", "n2", check=False)
    assert (done.returncode == 0) is promised, done.stderr
    assert promised or "before 10.5" in done.stderr
    n1.cli("vm", "relocate", "web", "--to", "n1", "--force")
    made.runs_on("web", n1)
