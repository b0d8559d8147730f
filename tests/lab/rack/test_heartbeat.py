"""The heartbeat as a file on a real NFS server, with two nodes and nothing else."""

import re
import shlex
from collections.abc import Iterator

import pytest

from lab.machine import CHECKOUT, SHARED
from lab.rack.computer import STORAGE, Computer
from lab.rack.rack import Rack
from lab.rack.storages import ADDRESS

PROGRAM = """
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
STATES = "cat /proc/fs/nfsd/clients/*/states"


@pytest.fixture
def real() -> Iterator[Rack]:
    with Rack("nfs4", nodes=2) as rack:
        yield rack


def program(verb: str, path: str, node: int) -> str:
    return f"{CHECKOUT}/.venv/bin/python -c {shlex.quote(PROGRAM)} {verb} {path} {node}"


def mount(node: Computer, export: str, point: str, options: str) -> None:
    node.sh(f"mkdir -p {point}; mount -t nfs -o {options} {ADDRESS}:{export} {point}")


def test_a_dead_client_stalls_no_beat(real: Rack) -> None:
    """The worst case: the dead node was the only one that had the file open, and the other opens it afterwards."""
    (n1, n2), server, path = real.nodes, real.storage.server, f"{SHARED}/beats"
    server.sh("mkdir -p /squashed/.corolistener; chown nobody /squashed/.corolistener; touch /srv/vms/ordinary")
    server.sh(f"exportfs -o rw,sync,root_squash,no_subtree_check {STORAGE.prefix}.0/24:/squashed")
    mount(n1, "/squashed", "/run/squashed", "vers=3,soft,nolock")
    mount(n2, "/squashed", "/run/squashed", "vers=4.2")
    assert "root may not write" in n1.sh(program("format", "/run/squashed/beats", 1), check=False)
    n1.sh(program("format", "/run/squashed/.corolistener/beats", 1))
    assert n2.sh(program("beat", "/run/squashed/.corolistener/beats", 2)) == "cells: 1 2"

    n1.sh(program("format", path, 1))
    mount(n2, "/srv/vms", "/run/old", "vers=4.0")
    assert "with NFS 4.0, the delegation" in n2.sh(program("beat", "/run/old/beats", 2), check=False)

    n1.sh(f"setsid {program('hold', path, 1)} >/run/held 2>&1 &")
    real.wait_for(lambda: "holding" in n1.sh("cat /run/held"), "n1 holds the files")
    held = set(re.findall(r'type: (\w+),.*filename: "(?:.*/)?(\w+)"', server.sh(STATES)))
    assert held >= {("open", "beats"), ("lock", "beats"), ("deleg", "ordinary")}
    assert ("deleg", "beats") not in held
    n1.power_off()
    assert n2.sh(program("beat", path, 2)) == "cells: 1 2"
    assert "type: lock" in server.sh(STATES), "the server has not yet given the dead client up"
    assert not n2.succeeds(f"timeout -s KILL 10 cat {SHARED}/ordinary"), "its delegation stalls an ordinary open"
