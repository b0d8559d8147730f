"""What users do with libvirt on a held host, and which VMs fail over afterwards (safety rule 51)."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from released.trees import oldest_member, tree

from lab.fencing.test_hold import FENCING, holds, keepers, lose_daemons, whole
from lab.install.test_everyday import shell_on
from lab.machine import SHARED
from lab.node import Node
from lab.stories import status
from lab.uefi_guest import with_uefi
from lab.vm_stories import Vms, vms
from lab.vms.test_belongings import VARIABLES, furnish, holder, start, vm_record, xml_of
from lab.waiting import assert_stays, wait_for

pytestmark = pytest.mark.usefixtures("machine_can")

SNAPSHOT = "virsh snapshot-create-as {0} {1} --disk-only --no-metadata"
CHANGES = {
    "db": SNAPSHOT.format("db", "nightly"),
    "commit": "virsh blockcommit commit hda --active --pivot",
    "copy": f"virsh blockcopy copy hda {SHARED}/other.qcow2 --transient-job --pivot",
    "swap": f"virsh undefine swap && virsh blockcopy swap hda {SHARED}/more.qcow2 --pivot && virsh define /tmp/swap.xml",
    "record": "virsh checkpoint-create-as record monday",
    "save": "virsh managedsave save",
    "off": "virsh desc off --config edited",
    "win": f"touch {VARIABLES}",
}


@contextlib.contextmanager
def cluster(*names: str, release: Path | None = None, watchdog_ms: int = 6000) -> Iterator[Vms]:
    """These VMs run on n3."""
    timers = {"token": 3000, "coefficient": 0}
    fencing = FENCING | {"watchdog_timeout_ms": watchdog_ms}
    with vms(3, verdict=False, dogs=True, before=furnish, timers=timers, fencing=fencing, release=release) as made:
        made.witness.stop()  # it reads only raw images
        for name in names:
            start(made, made.node(3), name, with_uefi(xml_of(name, memory_mib=128)) if name == "win" else xml_of(name))
        wait_for(lambda: all(map(holds, made.on)), "every keeper has a hold")
        yield made


def disk_of(node: Node, name: str) -> str:
    return shell_on(node)(f"virsh domblklist {name}").split()[-1]


def await_tie(node: Node, name: str) -> None:
    wait_for(lambda: "hold" in vm_record(node, name)["bound"], f"{name} is tied to its node")


def test_each_change_on_a_held_host_keeps_its_vm_and_no_other_from_the_old_image() -> None:
    if not shutil.which("swtpm_setup"):
        pytest.skip("no UEFI guests here: scripts/setup everyday")
    with cluster("web", "late", "crash", *CHANGES, watchdog_ms=12_000) as made:
        n1, n2, n3 = made.on
        sh = shell_on(n3)
        before = vm_record(n1, "web")["definition"]
        sh(SNAPSHOT.format("web", "early"))
        wait_for(lambda: vm_record(n1, "web")["definition"] != before, "the ledger has the snapshot")
        sh(SNAPSHOT.format("commit", "early"))
        sh("virsh checkpoint-create-as crash sunday")
        for name in ("off", "win"):
            n1.cli("vm", "stop", name, "--force")
        sh("virsh dumpxml --inactive swap >/tmp/swap.xml")
        made.cared_for("web")

        lose_daemons(n3)
        sh(f"truncate -s 1M {SHARED}/more.img && virsh attach-disk web {SHARED}/more.img vdb --live")
        sh("virsh destroy crash")
        wait_for(lambda: "has stopped" in vm_record(n1, "crash")["advice"], "the views know of the crash")
        for name, command in CHANGES.items():
            assert not vm_record(n1, name)["bound"]
            sh(command)
            await_tie(n1, name)
        assert "its changes during the hold" in n1.cli("plan", "--lose", "n3", check=False).stdout

        said = n1.cli("fence", "n3", "--no-wait").stdout
        assert "will wait" in said
        assert "may go unnoticed" in said
        wait_for(lambda: n3.exits("corosync"), "corosync is evicted")
        sh(SNAPSHOT.format("late", "nightly"))
        await_tie(n1, "late")
        wait_for(lambda: n3.dog.bitten, "the watchdog resets the host")
        assert disk_of(holder(made, "web"), "web").endswith("web.early")
        holder(made, "crash")
        assert "--force" in n1.cli("vm", "start", "db", check=False).stderr
        assert {*n1.hypervisor.processes(), *n2.hypervisor.processes()} == {"web", "crash"}

        made.power.switch_on(n3)
        for name, image in (("db", "db.nightly"), ("commit", "commit.qcow2"), ("copy", "other.qcow2")):
            assert disk_of(holder(made, name), name).endswith(image)
        wait_for(lambda: not vm_record(n1, "db")["bound"], "db can fail over again")


def test_the_keepers_of_the_previous_release_hold_beside_new_daemons() -> None:
    """The changed VM waits, and the other one fails over. So the daemons have read the keepers' whole reports."""
    release = tree(oldest_member()) or pytest.skip("this checkout lacks the release")
    with cluster("web", "db", release=release) as made:
        n1, _, n3 = made.on
        before = list(map(keepers, made.on))
        for node in made.on:
            node.cli("prepare-restart")
            node.stop_daemon()
            node.release = None
            node.start_daemon()
            whole(made)
        wait_for(lambda: all(status(node).get("hold") == "ready" for node in made.on), "every daemon sees its hold")
        assert "keeper is too old" not in n3.cli("check", check=False).stdout
        lose_daemons(n3)
        shell_on(n3)(SNAPSHOT.format("web", "nightly"))
        await_tie(n1, "web")
        assert_stays(lambda: holds(n3) and not vm_record(n1, "db")["bound"], "n3 is held, and db is not tied", 2)
        assert list(map(keepers, made.on)) == before
        n3.power_off()
        holder(made, "db")
        assert_stays(lambda: not any("web" in node.hypervisor.processes() for node in made.on), "web waits", 1)
