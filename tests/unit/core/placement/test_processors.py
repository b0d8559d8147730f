"""A guest with its host's own processor moves live only to a host that has all of it."""

from dataclasses import replace

import pytest

from corolistener.core.model import needs
from corolistener.core.model.vm import Processor
from corolistener.core.placement import inputs
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.options import VmOptions, parse_vm

N1, N2, N3 = map(NodeId, (1, 2, 3))
WEB = VmName("web")
NEW = Processor("Intel", frozenset({"sse2", "avx2"}), frozenset())
OLD = Processor("Intel", frozenset({"sse2"}), frozenset({"avx2"}))
UNNAMED = Processor("Intel", frozenset({"sse2"}), frozenset())
AMD = replace(NEW, vendor="AMD")
RELOCATE = "`corolistener vm relocate web` restarts it"


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch):
    def build(*processors: Processor | None, disabled: frozenset[str] | None = frozenset()) -> Teller:
        """web runs on n1."""
        plain = VmOptions.capacity_of
        monkeypatch.setattr(VmOptions, "capacity_of", lambda o, node: replace(plain(o, node), processor=processors[node - 1]))
        teller = Teller()
        teller.play(["nodes 3", "vms boots=never agents", "boot", "settle"])
        vm = replace(parse_vm(WEB, []), later=needs.build_vm_later([], host_cpu=disabled))
        teller.vm_world.create_vm_by_hand(vm, N1)
        teller.play(["settle"])
        return teller

    return build


def state(teller: Teller) -> State:
    return teller.w.daemons[N2].pump.core.state


def why_drain_leaves_it(teller: Teller) -> str:
    plan = inputs.plan_for_loss_or_drain(state(teller), [N1], drained=True)
    return "".join(inputs.format_refusals(each.refusals) for each in plan.owed)


def hosts_of_web(teller: Teller) -> list[NodeId]:
    return list(teller.vm_world.executions.now[WEB])


@pytest.mark.parametrize("paused", [False, True])
def test_a_drain_names_what_each_host_lacks_and_a_failover_is_free(cluster, paused: bool) -> None:
    teller = cluster(NEW, OLD, AMD)
    if paused:
        teller.play(["vm suspend web on n1", "settle"])
    why = why_drain_leaves_it(teller)
    assert "missing there: processor with avx2 (1 node)" in why
    assert "missing there: processor by Intel (1 node)" in why
    assert RELOCATE in why
    assert not inputs.plan_for_loss_or_drain(state(teller), [N1]).owed


@pytest.mark.parametrize(("own", "other"), [(NEW, NEW), (OLD, NEW), (NEW, UNNAMED), (NEW, None), (None, AMD)])
def test_a_drain_takes_the_host_that_is_not_known_to_lack_anything(cluster, own, other) -> None:
    teller = cluster(own, AMD, other)
    plan = inputs.plan_for_loss_or_drain(state(teller), [N1], drained=True)
    assert [each.node for each in plan.placements] == [N2 if own is None else N3]


@pytest.mark.parametrize("disabled", [None, frozenset({"avx2"})])
def test_a_guest_without_the_feature_moves(cluster, disabled) -> None:
    assert not why_drain_leaves_it(cluster(NEW, OLD, OLD, disabled=disabled))


def test_only_a_user_migrates_it_there(cluster) -> None:
    s = state(cluster(NEW, OLD, NEW))
    row = s.replica.ledger.placements[WEB]
    assert RELOCATE in inputs.why_vm_does_not_fit(s, inputs.vm_with_migration_needs(s, row), N2)
    assert not inputs.why_vm_does_not_fit(s, inputs.vm_with_migration_needs(s, row, by_user=True), N2)


@pytest.mark.long
def test_the_shutdown_of_its_host_stops_and_boots_it(cluster) -> None:
    teller = cluster(NEW, OLD, OLD)
    teller.play(["order n2 move web n2", "settle"])
    assert hosts_of_web(teller) == [N1]
    teller.play(["host-stops n1", "advance 240s"])
    row = state(teller).replica.ledger.placements[WEB]
    assert hosts_of_web(teller) == [row.node] != [N1]
    assert row.generation == 2, "a migration would have kept the generation"
