"""Explain the choice of master, the placement of a VM or the state of a node, and what would change the decision.

The explanations use the same rules as the daemon's decisions. Each change of state is saved in the event history, so that --at
can explain a past state.
"""

import argparse
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import chain
from typing import NamedTuple

from corolistener.answers.vms import Unprotected, Vm
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.cli.history import times, why_past
from corolistener.cli.history.stores import Stores
from corolistener.core.protocol import commands
from corolistener.errors import RequestRefused
from corolistener.history.overview import ClusterFacts, NodeFacts, cluster_and_node_facts
from corolistener.text import database_text, health_text, hold_text, render, vm_text, why_text
from corolistener.text.history_text import format_time
from corolistener.wire.control import older
from corolistener.wire.control.arguments import replace_control_characters


class Facts(NamedTuple):
    """The current or past state of the cluster, in the format of history/overview.

    `vm` is the VM that the user asks about. `vm` is None if the user does not ask about a managed VM.
    """

    cluster: ClusterFacts
    nodes: list[NodeFacts]
    vm: Vm | None
    database: tuple[str, ...] = ()
    """The state of the database's servers. It changes all the time, so the history does not have it."""
    alone: tuple[str, ...] = ()
    """What this node waits for, as one of two nodes. The history does not have it."""
    unprotected: tuple[Unprotected, ...] = ()
    """The running VMs that are not managed. The history does not have them."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands master, vm NAME, node NODE; each with [--at TIME]."""
    about = parser.add_subparsers(dest="about", metavar="master|vm|node", required=True)
    about.add_parser("master", help="why this node is master, and why the others are not")
    about.add_parser("vm", help="why a VM is on its node, and where it would move").add_argument("name", metavar="NAME")
    about.add_parser("node", help="why a node gets no VMs or cannot be master").add_argument("name", metavar="NODE")
    about.choices["vm"].add_argument("--decision", action="store_true", help="show only the decision that placed the VM")
    for each in about.choices.values():
        times.add_option(
            each, "--at", f"explain a past state from the event history, at a time such as {times.EXAMPLES}", _parse_past_time
        )


def _parse_past_time(text: str) -> datetime:
    found = times.parse_time(text)
    if found > datetime.now(UTC):
        raise argparse.ArgumentTypeError(
            f"{text} is in the future: it is {format_time(datetime.now(UTC))} now, and times are in UTC"
        )
    return found


def run(args: argparse.Namespace) -> int:
    """Print the explanation and return 0. Raises ConfigError, ClientError, RequestRefused."""
    vm = args.name if args.about == "vm" else None
    if args.at is not None:
        past, heading = why_past.fetch_state_at(Stores(session.load_settings(args.config)), args.at, vm)
        print(heading)
        # an older daemon may have stored the facts
        then = older.fill_missing_keys(Vm, past.vm) if past.vm is not None else None
        facts = Facts(
            older.fill_missing_keys(ClusterFacts, past.cluster),
            [older.fill_missing_keys(NodeFacts, each) for each in past.nodes],
            then,
        )
    else:
        with session.open_reader(args.config) as daemon:
            status = daemon.status()
            summary = session.fetch_vm_summary(daemon)
        cluster, nodes = cluster_and_node_facts(status, summary["nodes"])
        session.warn_of_panic(status)
        found = session.require_vm(args.config, vm) if vm is not None else None
        waits = render.lone_node_lines(status) if args.about == "master" else render.wait_lines(status)
        database = tuple(database_text.status_lines(status))
        facts = Facts(cluster, nodes, found, database, tuple(waits), tuple(summary["unprotected_by_node"]))
    for line in chain(
        facts.alone, {"master": _explain_master, "vm": _explain_vm, "node": _explain_node}[args.about](args, facts)
    ):
        print(replace_control_characters(line), flush=True)  # flush, because the next line may have to wait for other nodes
    return 0


def _explain_master(args: argparse.Namespace, facts: Facts) -> Iterator[str]:
    status = facts.cluster
    names = vm_text.node_names(facts.nodes)
    nodes = {node["id"]: node for node in facts.nodes}
    master = nodes.get(status["master"] or 0)
    if not status["quorate"]:
        yield render.NO_QUORUM
    elif master is None:
        yield "there is no master, because no member can be master"
    elif master["eligible"]:
        yield f"{names[master['id']]} is master: among the eligible nodes, it has the highest priority, {master['priority']}"
    else:
        yield (
            f"{names[master['id']]} is master, although no node is eligible; "
            f"its own problems: {why_text.describe_master_obstacles(master)}"
        )
    yield from (f"the {topic} {text}" for topic, text in health_text.describe_duties(status, names))
    if by := status["health"]["paused_by"]:
        yield f"the watching is paused by {by}: nothing is repaired until `corolistener service resume`"
    for node in sorted(nodes.values(), key=lambda node: (-node["priority"], node["id"])):
        if node is not master:
            yield f"{names[node['id']]}, priority {node['priority']}, {_why_not_master(node, master, names)}"
    if status["waits_for"]:
        former = vm_text.join_words([vm_text.node_name(names, node) for node in status["waits_for"]])
        yield f"the service will start once it is known to have stopped on {former}"
    yield from (f"database: {line}" for line in facts.database)
    yield from why_past.explain_last_master_change(args.config, args.at, status["master"])


def _why_not_master(node: NodeFacts, master: NodeFacts | None, names: dict[int, str]) -> str:
    """Return the reason why this node is not the master."""
    if missing := why_text.explain_absence(node):
        return missing
    if not node["eligible"]:
        return f"cannot be master: {why_text.describe_master_obstacles(node)}"
    if master is None:
        return "could be master"
    edit = f"corolistener node edit {names[node['id']]} --priority {master['priority'] + 1}"
    tie = ", but the lower id wins a tie" if node["priority"] == master["priority"] else ""
    return f"could be master, too{tie}; `{edit}` would make it master"


def _explain_vm(args: argparse.Namespace, facts: Facts) -> Iterator[str]:
    found = facts.vm
    names = vm_text.node_names(facts.nodes)
    if found is None:
        raise RequestRefused("unknown-vm", f"no managed VM was named {args.name!r} at that time")
    if args.decision:
        yield from why_past.explain_last_placement(args.config, args.at, found)
        return
    yield vm_text.status_line(found, names)
    yield from _lost_uplink_lines(facts, found["node"], found["name"])
    if found["state"] == "held":
        yield hold_text.held_node_advice(commands.node_argument(found["node"], names))
    if not facts.cluster["quorate"]:
        yield render.NO_QUORUM
    elif args.at is None:
        yield from _explain_other_hosts(args.config, found, facts.nodes)
    if found["why"] == "no-proof" and found["to"] is not None:
        yield "it was migrating: `corolistener status` names the node that is not proven off"
    elif found["why"] == "no-proof" and not facts.alone:
        yield why_text.fence_confirm_advice(found["node"], names)
    yield from why_past.explain_last_placement(args.config, args.at, found)
    needs = commands.vm_command("show", found["name"])
    history = commands.vm_events_command(found["name"])
    yield f"`{needs}` shows what it needs; `{history}` shows its history"


def _explain_other_hosts(config: str | None, vm: Vm, nodes: list[NodeFacts]) -> Iterator[str]:
    """Yield lines that explain where a VM would start if its node were lost now, and whether each other
    node can take the VM."""
    names = vm_text.node_names(nodes)
    with session.open_reader(config) as daemon:
        try:
            planned = session.fetch_plan(daemon, lose=[vm["node"]])
        except RequestRefused as error:  # the ledger is not open
            yield error.why
            return
        asked = session.fetch_vms(daemon, names=[vm["name"]], explain=True)
    yield from why_text.failover_lines(vm, planned, names)
    candidates = {each["node"]: each for each in asked.get("candidates", ())}
    for node in nodes:
        if node["id"] != vm["node"]:
            said = (
                why_text.describe_candidate(candidates[node["id"]])
                if node["id"] in candidates
                else why_text.describe_vm_eligibility(node)
            )
            yield f"  {names[node['id']]} {said}"
    if vm["state"] == "running" and not vm["storage_problem"] and any(not each["obstacle"] for each in candidates.values()):
        yield f"a running VM is not moved automatically; `{commands.vm_command('migrate', vm['name'])}` moves it"


def _explain_node(args: argparse.Namespace, facts: Facts) -> Iterator[str]:
    asked = session.match_node(args.name, [(each["id"], each["name"]) for each in facts.nodes])
    node = next(each for each in facts.nodes if each["id"] == asked)
    name = vm_text.node_names(facts.nodes)[asked]
    left = [each for each in facts.unprotected if each["node"] == asked]
    unprotected = vm_text.unprotected_lines(left, vm_text.node_names(facts.nodes))
    if missing := why_text.explain_absence(node):
        yield f"{name} {missing}"
        yield from why_text.disk_heartbeat_lines(node)
        yield from _absent_node_lines(facts, node)
        yield from unprotected
        return
    if asked == facts.cluster["master"]:
        yield f"{name} is master"
    else:
        yield (
            f"{name} could be master"
            if node["eligible"]
            else f"{name} cannot be master: {why_text.describe_master_obstacles(node)}"
        )
    yield from why_text.disk_heartbeat_lines(node)
    eligibility = why_text.describe_vm_eligibility(node)
    failed = [each["storage"] for each in facts.cluster["health"]["storages"] if each["node"] == asked]
    if failed and node["carrier"] and node["carrier"]["takes"]:
        eligibility += f", but none that needs {' or '.join(failed)}"
    yield f"{name} {eligibility}"
    yield from unprotected
    yield from _storage_failure_lines(facts, asked)
    yield from _lost_uplink_lines(facts, asked)
    carrier = node["carrier"]
    if carrier and (maintenance := carrier["maintenance"]):
        by = f"{maintenance['by']} asked for that; " if maintenance["by"] else ""
        yield f"{by}`corolistener maintenance {commands.node_argument(asked, vm_text.node_names(facts.nodes))} off` ends it"
    for need in (carrier["lacks"] if carrier else None) or ():
        yield f"VMs that need {need} cannot start there, because the node lacks it"
    yield from why_past.explain_last_reset(args.config, args.at, asked)


def _storage_failure_lines(facts: Facts, node: int) -> Iterator[str]:
    health = facts.cluster["health"]
    names = vm_text.node_names(facts.nodes)
    yield from (
        f"the storage {health_text.describe_failed_storage(each, names)}" for each in health["storages"] if each["node"] == node
    )
    yield from (f"the {health_text.describe_failed_device(each, names)}" for each in health["devices"] if each["node"] == node)


def _lost_uplink_lines(facts: Facts, node: int, vm: str = "") -> Iterator[str]:
    """Yield the node's devices that do not reach the network; with `vm`, only those that cut this VM off."""
    for each in facts.cluster["health"]["uplinks"]:
        if each["node"] == node and (not vm or vm in each["vms"]):
            yield health_text.describe_lost_uplink(each, vm_text.node_names(facts.nodes))


def _absent_node_lines(facts: Facts, node: NodeFacts) -> Iterator[str]:
    names = vm_text.node_names(facts.nodes)
    if node.get("held"):
        yield hold_text.held_node_advice(commands.node_argument(node["id"], names))
        return
    if not facts.cluster["quorate"]:
        yield render.NO_QUORUM
        return
    yield from why_text.proof_lines(node, names)
    if node["owed"] and not node["proof"] and not facts.alone:  # that line has the time, or the command that helps
        yield why_text.fence_confirm_advice(node["id"], names)
