"""`init` on a share that has the heartbeat file of a cluster. tests/lab/install/test_init.py has one with real daemons."""

import socket
from types import SimpleNamespace

import pytest

from corolistener.core.model.disk import Cell
from corolistener.effects.disk import survey
from corolistener.effects.disk.formatting import Formatting, new_heartbeat_path
from corolistener.effects.disk.layout import CELLS, Layout, encode_cell
from corolistener.host.rawworker import CELL
from unit.cli.fresh import contents, own_address, prepare

LAYOUT = Layout(8)
OTHER, THIRD = "198.51.100.2", "198.51.100.3"


@pytest.fixture
def share(root, tmp_path_factory, monkeypatch):
    prepare(root, monkeypatch)
    return tmp_path_factory.mktemp("share")


def cluster_on(share, monkeypatch, nodes, beating):
    """Format a file for these (name, address). The nodes with the ids in `beating` write while the command waits."""
    entries = [SimpleNamespace(id=number, name=name, address=address) for number, (name, address) in enumerate(nodes, 1)]
    path = new_heartbeat_path(str(share))
    with Formatting(path, LAYOUT) as formatting:
        formatting.require_formattable(force=True)
        formatting.write_layout(SimpleNamespace(name="old", nodes=entries))
    beats = iter(range(1, 1000))

    def beat(_seconds):
        with open(path, "r+b") as file:
            for node in beating:
                file.seek(LAYOUT.record_cells(node - 1)[0] * CELL)
                file.write(encode_cell(CELLS, Cell(node, 1, next(beats)), 1))

    monkeypatch.setattr(survey, "time", SimpleNamespace(sleep=beat))
    return path


def init(typed, share, *more):
    return typed(
        "init", "--dry-run", "--address", own_address(), "--vms", "test:///default", "--shared-storage", str(share), *more
    )


@pytest.mark.parametrize("known_by", ["name", "address"])
@pytest.mark.parametrize("more", [(), ("--disk", "none")])
def test_a_reinstalled_host_is_sent_to_join(typed, root, share, monkeypatch, known_by, more):
    me = (socket.gethostname(), "198.51.100.1") if known_by == "name" else ("before", own_address())
    cluster_on(share, monkeypatch, [("peer", OTHER), me], beating=[1])
    before = contents(root), sorted(share.rglob("*"))
    got = init(typed, share, *more)
    assert got.status == 1
    join = {
        "name": "peer, and then the `join` command that it prints",
        "address": f"{OTHER}, and then `corolistener join {OTHER}`",
    }
    assert f"`corolistener node add {own_address()}` on {join[known_by]} here" in got.err
    assert "`corolistener node remove 2`" in got.err
    assert (contents(root), sorted(share.rglob("*"))) == before


def test_a_heartbeat_disk_outside_the_storage_counts_too(typed, share, monkeypatch, tmp_path_factory):
    path = cluster_on(tmp_path_factory.mktemp("disk"), monkeypatch, [("before", own_address()), ("peer", OTHER)], beating=[2])
    assert f"`corolistener join {OTHER}`" in init(typed, share, "--disk", path).err


def test_the_remedy_names_no_other_dead_node(typed, share, monkeypatch):
    cluster_on(share, monkeypatch, [("dead", THIRD), ("peer", OTHER), ("before", own_address())], beating=[2])
    said = init(typed, share).err
    assert "`corolistener node remove NODE`" in said
    assert "on peer," in said
    assert THIRD not in said


@pytest.mark.parametrize("case", ["another cluster", "a cluster that is off", "a namesake that runs"])
def test_other_clusters_may_use_the_share(typed, share, monkeypatch, case):
    me = (socket.gethostname(), own_address())
    nodes, beating = {
        "another cluster": ([("peer", OTHER), ("dead", THIRD)], [1]),
        "a cluster that is off": ([("peer", OTHER), me], []),
        "a namesake that runs": ([("peer", OTHER), me], [1, 2]),
    }[case]
    cluster_on(share, monkeypatch, nodes, beating)
    (share / ".corolistener/heartbeat-damaged").write_bytes(b"junk")
    got = init(typed, share)
    assert (got.status, got.err) == (0, "")
