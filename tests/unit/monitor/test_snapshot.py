"""The watcher fetches only the VMs that have changed, and still has what a new watcher would fetch."""

import asyncio
from pathlib import Path

import pytest

from corolistener.client import aio
from corolistener.core.status import vms
from corolistener.monitor.snapshot import Watcher

from .served import Recorded

CHANGES = (
    (("vm create new on n2",), {"new"}),
    (("vm stop a",), {"a"}),
    (("order n1 move b n3",), {"b"}),
    (("order n1 policy c apart=x",), {"a", "b", "c", "d", "new"}),
    (("kill n3", "advance 30s"), {"a", "b", "c", "d", "new"}),
)


@pytest.fixture(autouse=True)
def _no_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    """The periodic fetch of all VMs follows the clock, and could fall into a test."""
    monkeypatch.setattr("corolistener.monitor.snapshot.RENEW_S", float("inf"))


@pytest.mark.long
def test_only_changed_vms_are_fetched_unless_rules_or_members_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Recorded(tmp_path, "nodes 3", "vms agents boots=never", "boot", "settle", "vm create a b c d on n1", "settle")
    described, describe = set[str](), vms._describe_vm
    monkeypatch.setattr(vms, "_describe_vm", lambda s, row, *more: described.add(row.vm.name) or describe(s, row, *more))

    async def fetched(watcher: Watcher) -> object:
        async with await aio.connect(str(tmp_path / "run")) as daemon:
            await watcher._refresh_status(daemon)
            await watcher._refresh_vms(daemon)
        return list(watcher.snapshot.vms.items()), watcher.snapshot.summary

    with cluster.daemon():
        watcher = Watcher("")
        asyncio.run(fetched(watcher))
        for commands, expected in CHANGES:
            cluster.play(*commands, "advance 10s")
            described.clear()
            kept = asyncio.run(fetched(watcher))
            assert described == expected
            assert kept == asyncio.run(fetched(Watcher("")))


def test_a_change_is_fetched_once_although_the_status_shows_it_later(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, "nodes 3", "vms agents boots=never", "boot", "settle", "vm create a b on n1", "settle")
    watcher = Watcher("")

    async def fetches(*parts):
        before = watcher.snapshot.revision
        async with await aio.connect(str(tmp_path / "run")) as daemon:
            for part in parts:
                await part(daemon)
        return watcher.snapshot.revision - before

    with cluster.daemon():
        assert asyncio.run(fetches(watcher._refresh_status, watcher._refresh_vms)) == 1
        cluster.play("vm stop a", "advance 10s")
        assert asyncio.run(fetches(watcher._refresh_vms, watcher._refresh_status, watcher._refresh_vms)) == 1
        assert not watcher.snapshot.vms["a"]["on"]
