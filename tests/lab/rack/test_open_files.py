"""What the hypervisor effect finds out about a VM's disk on real NFS and Ceph. One node is enough, and it needs no cluster."""

import json
from collections.abc import Iterator

import pytest

from lab.machine import CHECKOUT, SHARED
from lab.rack.computer import STORAGE
from lab.rack.rack import Rack

WATCH = """
import asyncio, json, os, sys
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.events import Listed, StoragesChanged
from corolistener.effects.vm.hypervisor import Hypervisor
from corolistener.effects.vm.settings import VmSettings

def observe(event):
    if isinstance(event, Listed):
        rows = {each.vm.uuid: Placed(each.vm, 1, 1) for each in event.instances}
        asyncio.get_running_loop().call_soon(effect.set_managed_rows, rows)
    failed = event.failed if isinstance(event, StoragesChanged) else ()
    if isinstance(event, StoragesChanged) or not os.path.exists("/run/failed"):
        with open("/run/failed.new", "w") as file:
            json.dump([[each.storage, each.why, each.lies_on] for each in failed], file)
        os.rename("/run/failed.new", "/run/failed")

async def main():
    await effect.open()
    await asyncio.Event().wait()

effect = Hypervisor(VmSettings(shared_storage=(sys.argv[1],)), 1, observe, print, lambda name, _: b"<domain/>")
asyncio.run(main())
"""
DISK = "disk hda of web"


@pytest.fixture
def real(request: pytest.FixtureRequest) -> Iterator[Rack]:
    """Provide a node whose VM writes, and on which the effect runs."""
    with Rack(request.param, nodes=1) as rack:
        rack.nodes[0].write("/root/watch.py", WATCH)
        rack.nodes[0].sh("virsh define /root/web.xml; virsh start web")
        watch(rack)
        rack.writes()
        yield rack


def watch(rack: Rack) -> None:
    """Start the effect in a new process."""
    node, storage = rack.nodes[0], rack.storage.init.split()[1]
    node.sh("systemctl stop watch; rm -f /run/failed", check=False)
    node.sh(f"systemd-run --collect -u watch -E PYTHONPATH={CHECKOUT} {CHECKOUT}/.venv/bin/python -u /root/watch.py {storage}")
    rack.wait_for(lambda: node.succeeds("test -e /run/failed"), "the effect has connected")


def failed(rack: Rack) -> list[list[str]]:
    return list(json.loads(rack.nodes[0].sh("cat /run/failed")))


@pytest.mark.parametrize("real", ["nfs4"], indirect=True)
def test_a_lost_lock_is_found_and_only_a_restart_helps(real: Rack) -> None:
    lost = [[DISK, "the VM has a stale file open (Input/output error); its path works", SHARED]]
    assert not failed(real)
    real.storage.server.sh("for each in /proc/fs/nfsd/clients/*; do echo expire >$each/ctl; done")
    real.wait_for(lambda: failed(real) == lost, "the lost lock is found")
    real.nodes[0].sh("virsh suspend web")
    watch(real)
    real.wait_for(lambda: failed(real) == lost, "a new process finds it without a failed request")
    real.nodes[0].sh("virsh destroy web; virsh start web")
    real.writes()
    real.wait_for(lambda: not failed(real), "the failure has ended with the instance")


@pytest.mark.parametrize("real", ["ceph"], indirect=True)
def test_a_cut_from_ceph_and_its_blocklist_are_named(real: Rack) -> None:
    node = real.nodes[0]
    assert not failed(real)
    node.cut(STORAGE)
    real.wait_for(lambda: failed(real) == [[DISK, "its server does not answer", ""]], "the cut is named")
    node.heal()
    real.writes()
    real.wait_for(lambda: not failed(real), "it has recovered")
    real.storage.server.run(["ceph", "osd", "blocklist", "range", "add", f"{node.address(STORAGE)}/32"])
    real.wait_for(lambda: failed(real) == [[DISK, "I/O error: requests of the guest fail", ""]], "the refusal is named")
