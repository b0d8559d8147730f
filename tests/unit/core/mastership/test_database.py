"""The master's record of the database, and what members show (core/mastership/database)."""

import pytest

from corolistener.core.mastership import replicas
from corolistener.core.model.config import MaxLag
from corolistener.ids import NodeId
from corolistener.settings.types import LAG, parse_max_lag
from corolistener.sim.runs.script import Teller
from corolistener.wire import values


def played(teller: Teller, *commands: str) -> Teller:
    teller.play(list(commands))
    return teller


def cluster() -> Teller:
    return played(Teller(), "nodes 3 database postgresql commits=0", "boot", "advance 12s")


def test_a_healthy_cluster_does_not_write_its_ledger() -> None:
    teller = cluster()
    state = teller.w.daemons[NodeId(1)].pump.core.state
    version = state.replica.version
    played(teller, "advance 40s")
    assert (state.replica.version, replicas.recorded_lineage(state).node) == (version, 1)


def test_every_member_warns_of_a_broken_replication_within_15_s_and_the_journal_can_hold_that() -> None:
    teller = played(cluster(), "at 12000ms server-cut n3", "advance 15s")
    for daemon in teller.w.daemons.values():
        core = daemon.pump.core
        found = core.status(daemon.now())["database"]
        assert found is not None
        assert [each["state"] for each in found["replicas"]] == ["primary", "streaming", "not-streaming"]
        assert found["replicas"][2]["lag_bytes"]
        assert len(found["warnings"]) == 1
        assert values.unpack(values.pack(core.state.databases)) == core.state.databases


def test_the_floor_stays_when_the_standby_that_raised_it_is_gone() -> None:
    teller = played(cluster(), "at 12000ms server-cut n3", "advance 11s", "at 23000ms server-cut n2", "advance 1s")
    state = teller.w.daemons[NodeId(1)].pump.core.state
    floor = replicas.recorded_lineage(state).floor
    played(teller, "advance 10s")
    assert replicas.recorded_lineage(state).floor >= floor > 0


@pytest.mark.parametrize(
    ("given", "limit"),
    [
        ("30s", MaxLag(ms=30_000)),
        ("5 min", MaxLag(ms=300_000)),
        ("16MB", MaxLag(bytes=16 << 20)),
        (0, MaxLag(bytes=0)),
        ("off", MaxLag()),
    ],
)
def test_max_lag_is_a_time_or_a_size(given: object, limit: MaxLag) -> None:
    assert parse_max_lag(LAG.accept(given)) == limit


@pytest.mark.parametrize("given", ["", "soon", "-1", -1, "61min", "1.5MB", "1TB", True, 1.5, []])
def test_any_other_max_lag_is_refused(given: object) -> None:
    with pytest.raises(ValueError):
        LAG.accept(given)
