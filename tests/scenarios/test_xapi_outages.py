"""Outages of the network in xapi mode, with xapi's timeout of 30 s. The checkers for harm and for xapi judge on the way."""

import pytest
from gate import first_in_gate

from corolistener.core.fencing import schedule
from corolistener.core.protocol.actions import StoreCheckpoint
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.xapi import guard
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.xapi import Xapi

ALL_CUT = "cut n1 | n2 | n3"
POOLS = {
    "the switch": ("3 disk", "", ALL_CUT),
    "a cable": ("3 disk", "agents", "cut n3"),
    "the cable of the master": ("3 disk", "agents", "cut n1"),
    "no watchdogs": ("3", "agents watchdog=off", "cut n3"),
    "two hosts with the arbiter": ("2 two_node disk arbiter", "agents", "cut n2"),
    "two hosts with agents": ("2 two_node", "agents", "cut n2"),
    "two halves": ("4 disk arbiter", "", "cut n1 n2"),
}


def played(hosts, vms, events, before="settle"):
    teller = Teller()
    start = f"nodes {hosts} xapi=30s no-cloud keep; vms boots=never {vms}; boot; settle; {before}; xapi init; xapi start"
    teller.play(f"{start}; advance 8s; {events}".split("; "))
    return teller.w


def live(world):
    """Return the hosts that each host with a started stack shows as live."""
    return {node: [each.node for each in liveset.hosts if each.live] for node, liveset in world.xapi.livesets.items()}


def announced(world):
    return [known.watchdog_ms for _, known in sorted(world.vm_world.newest().known.items())]


@pytest.mark.long
@pytest.mark.parametrize("name", first_in_gate(list(POOLS), 2))
def test_an_outage_that_is_shorter_than_the_timeout_costs_nothing(name):
    hosts, vms, cut = POOLS[name]
    world = played(hosts, vms, f"{cut}; advance 26s; heal; advance 15s")
    assert live(world) == {node: list(world.machines) for node in world.machines}


@pytest.mark.parametrize("name", first_in_gate(list(POOLS)[1:], 0))
def test_after_the_timeout_one_side_goes_on(name):
    hosts, vms, cut = POOLS[name]
    world = played(hosts, vms, f"{cut}; advance 45s")
    rest = [node for node, machine in world.machines.items() if machine.powered]
    assert len(world.machines) > len(rest) >= len(world.machines) / 2
    assert live(world) == dict.fromkeys(rest, rest)


@pytest.mark.long
def test_a_new_daemon_has_the_timeout_too():
    restarts = "daemon-kill n1; daemon-start n1; daemon-stop n2; advance 3s; daemon-start n2; advance 5s"
    world = played(
        "3", "", f"{restarts}; {ALL_CUT}; advance 12s; daemon-kill n3; daemon-start n3; advance 14s; heal; advance 9s"
    )
    assert (len(live(world)), announced(world)) == (3, [30_000] * 3)


def test_a_device_with_a_limit_is_announced_as_it_is():
    assert announced(played("3", "", "advance 1s", before="watchdog n2 most=20s")) == [30_000, 20_000, 30_000]


@pytest.mark.long
def test_a_master_whose_stack_is_not_started_waits_too():
    events = "kill n1; power n1; advance 10s; cut n3; advance 26s; heal; advance 9s"
    world = played("3 disk", "agents", events)
    assert live(world) == {2: [2, 3], 3: [2, 3]}


SABOTAGES = {
    "the switch": (guard, "wanted_watchdog_ms", lambda s, pool: 0),
    "two halves": (guard, "_xapi_timeout_ms", lambda s: 0),
    "no watchdogs": (schedule, "_xapi_timeout_ends_at", lambda s, node, now: 0),
}


@pytest.mark.parametrize("name", first_in_gate(list(SABOTAGES), 1))
def test_the_checker_for_harm_notices_an_early_loss(name, monkeypatch):
    monkeypatch.setattr(*SABOTAGES[name])
    hosts, vms, cut = POOLS[name]
    with pytest.raises(Violated, match=r"loses its power .* after an outage of only"):
        played(hosts, vms, f"{cut}; advance 20s")


@pytest.mark.parametrize("stores", [True, False], ids=["slowly", "never"])
def test_a_daemon_that_ends_waits_for_its_checkpoint(monkeypatch, stores):
    """`ha_stop_daemon` has only the checkpoint then. If that says "bound", the call fails, and xapi fences the host."""
    begin = Xapi.begin_action

    def slowly(xapi, daemon, action, finish):
        if not (isinstance(action, StoreCheckpoint) and daemon.pump.core.leaving):
            return begin(xapi, daemon, action, finish)
        if stores:
            xapi.world.heap.after(700, lambda: begin(xapi, daemon, action, finish))
        else:
            xapi.world.heap.after(
                700, lambda: daemon.run_in_daemon(lambda: finish(Outcome(Result.FAILED, "No space left on device")))
            )
        return lambda: None

    monkeypatch.setattr(Xapi, "begin_action", slowly)
    world = played("1", "", "daemon-stop n1; advance 4s")
    assert not world.daemons
    assert world.xapi.checkpoints[1].bound is not stores
