"""Adds libvirt's objections to the migrations that a dry run has planned. Warnings go to stderr."""

import contextlib
from collections.abc import Sequence

from corolistener.answers.vms import Forecast, Migration, Placement, Refusal
from corolistener.cli.common import migration_probe, session
from corolistener.cli.common.migration_probe import Objection, Pair
from corolistener.cli.common.parser import complain
from corolistener.client import Client
from corolistener.core.placement.obstacles import Obstacle
from corolistener.errors import ConfigError, RequestRefused
from corolistener.text import vm_text

WAIT_S = 30.0
"""How long a libvirtd may take to answer."""
Move = Placement | Migration
Objections = dict[Pair, Objection]


def drain(config: str | None, daemon: Client, node: int) -> Forecast:
    """Return the plan of a drain. A VM that libvirt would migrate to no suitable node is in `owed`."""
    planned = session.plan(daemon, drain=node)
    live = _live(daemon, node, planned)
    against = _ask(config, daemon, set(map(_pair, live)))
    failing = [each for each in live if _is_stopped(against, _pair(each), each["vm"])]
    others = {each["vm"]: _alternatives(daemon, each) for each in failing}
    against |= _ask(config, daemon, set[Pair]().union(*others.values()) - against.keys())
    retried = []
    for each in failing:
        if all(_is_stopped(against, pair, each["vm"]) for pair in others[each["vm"]]):
            refusal = Refusal(obstacle=Obstacle.IMMOVABLE.value, nodes=0, subject=against[_pair(each)].why)
            planned["placements"].remove(each)
            planned["owed"].append({"vm": each["vm"], "from": node, "refusals": [refusal]})
        else:
            retried.append(each)
    _warn(against, retried, "would fail, and the drain would try another node")
    return planned


def warn_of_drain(config: str | None, daemon: Client, node: int) -> None:
    """Print which migrations away from this node would fail."""
    with contextlib.suppress(RequestRefused):  # without a quorum, nothing migrates
        refuses(config, daemon, _live(daemon, node, session.plan(daemon, drain=node)))


def refuses(config: str | None, daemon: Client, moves: Sequence[Move]) -> bool:
    """Return whether libvirt would refuse one of these migrations, and print why."""
    against = _ask(config, daemon, set(map(_pair, moves)))
    failing = [each for each in moves if _is_stopped(against, _pair(each), each["vm"])]
    _warn(against, failing, "would fail")
    return bool(failing)


def _pair(move: Move) -> Pair:
    return move["from"], move["to"]


def _is_stopped(against: Objections, pair: Pair, vm: str) -> bool:
    return pair in against and against[pair].stops(vm)


def _live(daemon: Client, node: int, planned: Forecast) -> list[Placement]:
    """Return the placements that are live migrations. The other VMs are started on their targets."""
    vms = session.vms(daemon, node=node)["vms"]
    running = {vm["name"] for vm in vms if vm["state"] == "running" and not vm["storage_problem"]}
    return [each for each in planned["placements"] if each["vm"] in running]


def _alternatives(daemon: Client, move: Placement) -> set[Pair]:
    candidates = session.vms(daemon, names=[move["vm"]], explain=True).get("candidates", [])
    return {(move["from"], each["node"]) for each in candidates if not each["obstacle"]}


def _ask(config: str | None, daemon: Client, pairs: set[Pair]) -> Objections:
    """Return the objections, and print what could not be found out."""
    if not pairs:
        return {}
    try:
        settings = session.load(config)
    except ConfigError:  # this user may not read them
        settings = None
    if settings is not None and settings.vms.uri is None:
        return {}
    if settings is None or not migration_probe.can_ask(settings):
        complain("libvirt was not asked whether it would migrate: that needs root on a node with a hypervisor")
        return {}
    status = daemon.status()
    against = migration_probe.objections(settings, status, pairs, WAIT_S)
    for source, why in sorted({(source, each.why) for (source, _), each in against.items() if not each.certain}):
        name = vm_text.called(vm_text.names_of(status["nodes"]), source)
        complain(f"it is not known whether libvirt would migrate from {name}: {why}; run `corolistener check` on {name}")
    return against


def _warn(against: Objections, moves: Sequence[Move], outcome: str) -> None:
    for pair in sorted(set(map(_pair, moves))):
        vms = [each["vm"] for each in moves if _pair(each) == pair]
        complain(f"the migration of {vm_text.enumerated(vms, vm_text.NAMED_MOST)} {outcome}: {against[pair].why}")
