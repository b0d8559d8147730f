"""Exactly one of VMmanager and corolistener relocates: real VMs, the shipped hooks, and stand-ins for VMmanager and mgrctl."""

import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from lab.machine import CHECKOUT
from lab.node import Node
from lab.stories import noted
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

MGRCTL, MANAGER = "/etc/corolistener/mgrctl", "/etc/corolistener/manager"
RELOCATED = "/tmp/.lock.vmmgr.relocated"
SCRIPT = f"""\
#!/bin/sh
# Like VMmanager: after a start without the lock file, it starts the VMs of failed nodes with libvirt, and asks for no proof.
if [ "$1" = start ] && [ ! -e {RELOCATED} ]; then
    for xml in $(ls {MANAGER}.*.xml 2>/dev/null); do
        name=${{xml#{MANAGER}.}}
        virsh -q -c qemu:///system "define $xml; start ${{name%.xml}}" >>{MANAGER}.said 2>&1
        echo "${{name%.xml}} $?" >>{MANAGER}.started
    done
fi
exec /etc/corolistener/service "$@"
"""


@contextmanager
def managed(*hooks: str, **fencing: object) -> Iterator[Vms]:
    """Provide a cluster with these shipped hooks. `db` and `web` run on the master n1, and each node's manager knows that."""
    service = {name: str(CHECKOUT / "vmmgr_hooks" / name) for name in hooks}
    with vms(service=service, vmmgr={"mgrctl": MGRCTL}, fencing=fencing) as made:
        n1 = made.node(1)
        for name in ("db", "web"):
            made.start(name, n1)
        for node in made.cluster.nodes:
            shutil.copy(CHECKOUT / "tests/lab/mgrctl", node.path(MGRCTL))
            node.path(f"{MGRCTL}.nodes").write_text("".join(f"id=1{n.nodeid} ip={n.address}\n" for n in made.cluster.nodes))
            node.path(f"{MGRCTL}.vms").write_text("id=1 name=db hostnode=11\nid=2 name=web hostnode=11\n")
            node.path(f"{MANAGER}.web.xml").write_text(n1.hypervisor.virsh("dumpxml", "--inactive", "web"))
            node.path(MANAGER).write_text(SCRIPT)
            node.path(MANAGER).chmod(0o755)
            settings = node.path("/etc/corolistener/corolistener.toml")
            settings.write_text(settings.read_text().replace("/etc/corolistener/service", MANAGER))
            reload(node)
        yield made


def reload(node: Node) -> None:
    before = len(noted(node, "settings"))
    node.send("daemon", signal.SIGHUP)
    wait_for(lambda: len(noted(node, "settings")) > before, f"{node.name} has read its settings")


def knows(master: Node, **nodes: Node) -> None:
    """Wait until the manager on `master` has these nodes for the VMs."""
    wanted = {name: f"1{node.nodeid}" for name, node in nodes.items()}
    file = master.path(f"{MGRCTL}.vms")
    wait_for(lambda: dict(re.findall(r"name=(\w+) hostnode=(\d+)", file.read_text())) == wanted, f"it knows {wanted}", 120)


def test_we_relocate_and_tell_the_manager(machine_can: None) -> None:
    """The manager learns of a migration, of a relocation although its hook fails at first, and again on the next master."""
    with managed("placed") as made:
        n1, n2, n3 = made.cluster.nodes
        n1.cli("vm", "migrate", "db", "--to", "3", timeout=120)
        knows(n1, db=n3, web=n1)

        n2.path(f"{MGRCTL}.deaf").touch()
        n1.power_off()
        web = made.runs_on("web", n2, n3)
        wait_for(lambda: noted(n2, "effect-failed", action="placed"), "the hook notices that nothing was recorded")
        n2.path(f"{MGRCTL}.deaf").unlink()
        knows(n2, db=n3, web=web)
        assert not n2.path(f"{MANAGER}.started").exists(), "the manager found the lock file"

        n2.path(RELOCATED).unlink()
        assert "VMmanager would relocate VMs at its next start" in n2.cli("check", check=False).stdout


def test_the_manager_relocates_after_the_proof(machine_can: None) -> None:
    """The manager starts `web` by itself, and the hook starts `db`. The node that is cut off has suspended both."""
    with managed("relocate", "placed", agent=None, proofs=["farewell", "operator"]) as made:
        n1, n2, n3 = made.cluster.nodes
        n2.path(f"{MGRCTL}.nodes").write_text(f"id=12 ip={n2.address} active=off\nid=13 ip={n3.address}\n")
        n1.cut()
        wait_for(lambda: not made.witness.running_on("web") + made.witness.running_on("db"), "n1 has suspended its VMs")
        wait_for(lambda: noted(n2, "manager-waits", nodes=1), "the manager waits for a proof")
        n3.hypervisor.define("web", n3.path(f"{MANAGER}.web.xml").read_text())
        assert "web belongs on n1" in n3.hypervisor.ask("start", "web").stderr

        n1.power_off()
        n2.cli("fence", "--confirm", "1")
        made.runs_on("web", n2)
        made.runs_on("db", n3)
        assert n2.path(f"{MANAGER}.started").read_text() == "web 0\n", n2.path(f"{MANAGER}.said").read_text()
        knows(n2, db=n3, web=n2)
        assert made.witness.starts("web") == 2, "the manager's instance was kept"
