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


def plan_drain(config: str | None, daemon: Client, node: int) -> Forecast:
    """Return the plan of a drain. A VM that libvirt would migrate to no suitable node is in `owed`."""
    planned = session.fetch_plan(daemon, drain=node)
    live = _live_migrations(daemon, node, planned)
    against = _probe_migrations(config, daemon, set(map(_source_and_target, live)))
    failing = [each for each in live if _is_refused(against, _source_and_target(each), each["vm"])]
    others = {each["vm"]: _fetch_alternative_pairs(daemon, each) for each in failing}
    against |= _probe_migrations(config, daemon, set[Pair]().union(*others.values()) - against.keys())
    retried = []
    for each in failing:
        if all(_is_refused(against, pair, each["vm"]) for pair in others[each["vm"]]):
            refusal = Refusal(obstacle=Obstacle.IMMOVABLE.value, nodes=0, subject=against[_source_and_target(each)].why)
            planned["placements"].remove(each)
            planned["owed"].append({"vm": each["vm"], "from": node, "refusals": [refusal]})
        else:
            retried.append(each)
    _warn_of_failing_moves(against, retried, "would fail, and the drain would try another node")
    _warn_of_attempts_despite_trials(daemon, node, planned)
    return planned


def is_tried_despite(refusals: Sequence[Refusal]) -> bool:
    """The plan promises no node whose trial start has failed, but a drain tries such a node last."""
    return any(each["obstacle"] == Obstacle.TRIAL.value for each in refusals)


def _warn_of_attempts_despite_trials(daemon: Client, node: int, planned: Forecast) -> None:
    doubted = [each["vm"] for each in planned["owed"] if is_tried_despite(each["refusals"])]
    if doubted and (tried := sorted(_migrating_vms(daemon, node).intersection(doubted))):
        names = vm_text.join_words(tried, vm_text.NAMED_MOST)
        complain(f"the drain would still try to migrate {names}, because a trial start can be wrong")


def warn_of_failing_drain(config: str | None, daemon: Client, node: int) -> None:
    """Print which migrations away from this node would fail."""
    with contextlib.suppress(RequestRefused):  # without a quorum, nothing migrates
        planned = session.fetch_plan(daemon, drain=node)
        for each in planned["owed"]:
            complain(f"the drain would leave {each['vm']} here: {vm_text.describe_refusals(each['refusals'])}")
        report_refused_migrations(config, daemon, _live_migrations(daemon, node, planned))


def report_refused_migrations(config: str | None, daemon: Client, moves: Sequence[Move]) -> bool:
    """Return whether libvirt would refuse one of these migrations, and print why."""
    against = _probe_migrations(config, daemon, set(map(_source_and_target, moves)))
    failing = [each for each in moves if _is_refused(against, _source_and_target(each), each["vm"])]
    _warn_of_failing_moves(against, failing, "would fail")
    return bool(failing)


def _source_and_target(move: Move) -> Pair:
    return move["from"], move["to"]


def _is_refused(against: Objections, pair: Pair, vm: str) -> bool:
    return pair in against and against[pair].prevents_migration_of(vm)


def _live_migrations(daemon: Client, node: int, planned: Forecast) -> list[Placement]:
    """Return the placements that are live migrations. The other VMs are started on their targets."""
    running = _migrating_vms(daemon, node)
    return [each for each in planned["placements"] if each["vm"] in running]


def _migrating_vms(daemon: Client, node: int) -> set[str]:
    """Return the VMs of a node that a drain would migrate live."""
    vms = session.fetch_vms(daemon, node=node)["vms"]
    return {vm["name"] for vm in vms if vm["state"] == "running" and not vm["storage_problem"]}


def _fetch_alternative_pairs(daemon: Client, move: Placement) -> set[Pair]:
    candidates = session.fetch_vms(daemon, names=[move["vm"]], explain=True).get("candidates", [])
    return {(move["from"], each["node"]) for each in candidates if not each["obstacle"]}


def _probe_migrations(config: str | None, daemon: Client, pairs: set[Pair]) -> Objections:
    """Return the objections, and print what could not be found out."""
    if not pairs:
        return {}
    try:
        settings = session.load_settings(config)
    except ConfigError:  # this user may not read them
        settings = None
    if settings is not None and settings.vms.uri is None:
        return {}
    if settings is None or not migration_probe.can_probe(settings):
        complain("libvirt was not asked whether it would migrate: that needs root on a node with a hypervisor")
        return {}
    status = daemon.status()
    against = migration_probe.find_objections(settings, status, pairs, WAIT_S)
    for source, why in sorted({(source, each.why) for (source, _), each in against.items() if not each.certain}):
        name = vm_text.node_name(vm_text.node_names(status["nodes"]), source)
        complain(f"it is not known whether libvirt would migrate from {name}: {why}; run `corolistener check` on {name}")
    return against


def _warn_of_failing_moves(against: Objections, moves: Sequence[Move], outcome: str) -> None:
    for pair in sorted(set(map(_source_and_target, moves))):
        vms = [each["vm"] for each in moves if _source_and_target(each) == pair]
        complain(f"the migration of {vm_text.join_words(vms, vm_text.NAMED_MOST)} {outcome}: {against[pair].why}")
