"""What a real NFS server does with locks, delegations and a squashed root. The two nodes have no cluster.

The tests call the effects and the shipped storage hook as the daemon would.
"""

import json
import re
import shlex
from collections.abc import Iterator

import pytest

from lab.machine import CHECKOUT, SHARED
from lab.rack.computer import STORAGE, Computer
from lab.rack.rack import Rack
from lab.rack.storages import ADDRESS

PYTHON = f"{CHECKOUT}/.venv/bin/python"
HOOK = f"{CHECKOUT}/vmmgr_hooks/storage"
IMAGE = f"{SHARED}/web.img"
SQUASHED = "/run/squashed"
BYTES_READ = f"awk '/mounted on/ {{ ours = $5 == \"{SQUASHED}\" }} ours && /bytes:/ {{ print $4 }}' /proc/self/mountstats"
STATES = "cat /proc/fs/nfsd/clients/*/states"
FINDINGS = f"""from corolistener.cli.checks import locks
from corolistener.effects.vm.settings import QEMU
locks.PATIENCE_S = 60
print(*locks.check_nfs_mount(QEMU, "{SHARED}"), locks.probe_image_lock("{SHARED}", "{IMAGE}", "n1"), sep="\\n")"""
BEAT = """
import asyncio, fcntl, os, sys, time
from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.core.model.disk import Cell
from corolistener.core.protocol.actions import BeatDisk
from corolistener.effects.disk.formatting import Formatting
from corolistener.effects.disk.heartbeat import Heartbeat
from corolistener.effects.disk.layout import Layout
verb, path, node = sys.argv[1], sys.argv[2], int(sys.argv[3])
cluster = Cluster(ConfigId(), "rack", (NodeEntry(1, "n1", "192.0.2.1"), NodeEntry(2, "n2", "192.0.2.2")))
if verb == "format":
    with Formatting(path, Layout(2)) as formatting:
        formatting.require_formattable(False)
        formatting.write_layout(cluster)
effect = Heartbeat(path, "/run", lambda: cluster, lambda: False)
seen = asyncio.run(effect.perform(BeatDisk(1, Cell(node, 1, 1), 30_000))).disk
print("cells:", *(cell.node for cell in seen.cells), flush=True)
if verb == "hold":
    fcntl.lockf(os.open(path, os.O_RDWR | os.O_DIRECT), fcntl.LOCK_EX)
    os.open(os.path.dirname(path) + "/ordinary", os.O_RDWR)
    print("holding", flush=True)
    time.sleep(3600)
"""
"""Makes one beat. `hold` then keeps the file open, locks it, and opens another file as ordinary programs do."""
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
"""Runs the hypervisor effect, and keeps the failed disks in /run/failed."""


@pytest.fixture(scope="module")
def booted() -> Iterator[Rack]:
    with Rack("nfs4", nodes=2) as rack:
        rack.nodes[0].sh("virsh define /root/web.xml; sync")
        yield rack


@pytest.fixture
def real(booted: Rack) -> Rack:
    """Provide two nodes on which no VM runs."""
    for node in booted.nodes:
        if not node.on:
            node.power_up()
            node.await_up()
        node.sh("virsh destroy web", check=False)
    return booted


def beat(verb: str, path: str, node: int) -> str:
    return f"{PYTHON} -c {shlex.quote(BEAT)} {verb} {path} {node}"


def mount(node: Computer, export: str, point: str, options: str) -> None:
    node.sh(f"mkdir -p {point}; mount -t nfs -o {options} {ADDRESS}:{export} {point}")


def watch(rack: Rack) -> None:
    """Start the hypervisor effect on n1, in a new process."""
    node = rack.nodes[0]
    node.write("/root/watch.py", WATCH)
    node.sh("systemctl stop watch; rm -f /run/failed", check=False)
    node.sh(f"systemd-run --collect -u watch -E PYTHONPATH={CHECKOUT} {PYTHON} -u /root/watch.py {SHARED}")
    rack.wait_for(lambda: node.succeeds("test -e /run/failed"), "the effect has connected")


def failed_disks(rack: Rack) -> list[list[str]]:
    return list(json.loads(rack.nodes[0].sh("cat /run/failed")))


def let_the_hook_in(server: Computer, node: Computer) -> None:
    """Set ssh up as docs/guide/storage.md says."""
    key = node.sh("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub")
    server.sh(f"""
        install {HOOK} /usr/local/sbin/corolistener-storage
        mkdir -p /root/.ssh
        echo 'restrict,command="/usr/local/sbin/corolistener-storage expire" {key}' >/root/.ssh/authorized_keys
        systemctl unmask ssh; ssh-keygen -A; systemctl restart ssh
    """)
    node.sh(f"ssh-keyscan -T 60 {ADDRESS} >/root/.ssh/known_hosts")


def test_a_squashed_root_beats_and_flushes(real: Rack) -> None:
    n1, n2 = real.nodes
    real.storage.server.sh(f"""
        mkdir -p /squashed/.corolistener
        chown nobody /squashed/.corolistener
        install -m 600 -o libvirt-qemu /mnt/guest.img /squashed
        exportfs -o rw,sync,root_squash,no_subtree_check {STORAGE.prefix}.0/24:/squashed
    """)
    mount(n1, "/squashed", SQUASHED, "vers=3,soft,nolock")
    mount(n2, "/squashed", SQUASHED, "vers=4.2")
    assert "root may not write" in n1.sh(beat("format", f"{SQUASHED}/beats", 1), check=False)
    n1.sh(beat("format", f"{SQUASHED}/.corolistener/beats", 1))
    assert n2.sh(beat("beat", f"{SQUASHED}/.corolistener/beats", 2)) == "cells: 1 2"

    bytes_read = int(n2.sh(BYTES_READ))
    n2.sh(f"python3 -I {CHECKOUT}/corolistener/host/storage_probe.py {SQUASHED}/guest.img")
    assert int(n2.sh(BYTES_READ)) > bytes_read, "the flush has opened the image"


def test_a_lost_lock_is_found_and_only_a_restart_helps(real: Rack) -> None:
    n1 = real.nodes[0]
    lost = [["disk hda of web", "the VM has a stale file open (Input/output error); its path works", SHARED]]
    n1.sh("virsh start web")
    watch(real)
    real.writes()
    assert not failed_disks(real)
    real.storage.server.sh("for each in /proc/fs/nfsd/clients/*; do echo expire >$each/ctl; done")
    real.wait_for(lambda: failed_disks(real) == lost, "the lost lock is found")
    n1.sh("virsh suspend web")
    watch(real)
    real.wait_for(lambda: failed_disks(real) == lost, "a new process finds it without a failed request")
    n1.sh("virsh destroy web; virsh start web")
    real.writes()
    real.wait_for(lambda: not failed_disks(real), "the failure has ended with the instance")
    n1.sh("systemctl stop watch")


def test_a_dead_client_stalls_no_beat_and_the_hook_ends_its_locks(real: Rack) -> None:
    """The worst case for the beat: the dead node was the only one that had the file open, and the other opens it afterwards."""
    n1, n2 = real.nodes
    server = real.storage.server
    path = f"{SHARED}/beats"
    n1.sh(beat("format", path, 1))
    mount(n2, "/srv/vms", "/run/old", "vers=4.0")
    assert "with NFS 4.0" in n2.sh(beat("beat", "/run/old/beats", 2), check=False)

    n1.sh("virsh start web")
    n2.write("/root/web.xml", n1.sh("virsh dumpxml --inactive web"))
    let_the_hook_in(server, n2)
    real.writes()
    lease, lock = n2.sh(f"{PYTHON} -c {shlex.quote(FINDINGS)}").splitlines()
    assert lease.endswith("timeout of 90 s")
    assert "sees the lock that n1 holds" in lock
    n2.sh(f"{HOOK} release n3 192.0.2.3 {IMAGE}; {HOOK} release n1 {n1.address()} {SHARED}/other.img")
    assert "lock" in n2.sh("virsh create /root/web.xml", check=False)

    server.sh("touch /srv/vms/ordinary")
    n1.sh(f"setsid {beat('hold', path, 1)} >/run/held 2>&1 &")
    real.wait_for(lambda: "holding" in n1.sh("cat /run/held"), "n1 holds the files")
    held = set(re.findall(r'type: (\w+),.*filename: "(?:.*/)?(\w+)"', server.sh(STATES)))
    assert held >= {("open", "beats"), ("lock", "beats"), ("deleg", "ordinary")}
    assert ("deleg", "beats") not in held
    n1.power_off()
    assert n2.sh(beat("beat", path, 2)) == "cells: 1 2"
    assert "type: lock" in server.sh(STATES), "the server has not yet given the dead client up"
    assert not n2.succeeds(f"timeout -s KILL 5 cat {SHARED}/ordinary"), "its delegation stalls an ordinary open"

    starts = real.witness.counts.starts
    n2.sh(f"{HOOK} release n1 {n1.address()} {IMAGE}")
    assert '4.2 n1"' not in server.sh("cat /proc/fs/nfsd/clients/*/info")
    n2.sh("virsh create /root/web.xml")
    real.wait_for(lambda: real.witness.counts.starts > starts, "the guest boots again")
