"""Switch off a lost node, test its fence agents, or confirm that it is off. After a wrong confirmation, a VM can run on two
nodes at once, or an old write can damage its disk. `fence agent add|list|remove` manages the fence agents."""

import argparse

from corolistener.answers.changes import Confirmed
from corolistener.answers.vms import Vm
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import EX_USAGE, Parser, complain, forbid_combination
from corolistener.cli.common.waiting import Seen
from corolistener.client import Client
from corolistener.core.model.need_texts import is_tie
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.text import hold_text, mirror_text, render, vm_text
from corolistener.wire.control.arguments import replace_control_characters


def add_arguments(parser: Parser) -> None:
    """Add the arguments NODE, --confirm, --test, --yes."""
    one = parser.add_mutually_exclusive_group(required=True)
    one.add_argument("node", metavar="NODE", nargs="?", help="the lost node to switch off, or the held node to give up")
    confirm = one.add_argument(
        "--confirm", metavar="NODE", help="confirm that this node is off or was reset; to stop its VMs is not enough"
    )
    test = one.add_argument(
        "--test", metavar="NODE", help="query this node's power state through its fence agents; change nothing"
    )
    forbid_combination(parser, parser.add_argument("--yes", action="store_true", help="with --confirm: ask no question"), test)
    waiting.add_wait_options(parser, confirm, test)


def run(args: argparse.Namespace) -> int:
    """Fence a node, confirm that it is off, or test its fence agents. Return the exit status (1 if an agent fails the test).

    Raises RequestRefused if the node is unknown, or if you try to fence or confirm a node that is still in the cluster.
    """
    if args.confirm is not None:
        return _confirm_node_is_off(args, session.resolve_node(args.config, args.confirm, lost=True))
    if args.test is not None:
        return _test_agents(args.config, args.test)
    if args.node == "agent" and "agent" not in session.fetch_node_names(args.config).values():
        complain("`fence agent` needs one of add, list, remove, programs, options")
        return EX_USAGE
    return _fence_and_wait(args, session.resolve_node(args.config, args.node, lost=True))


def _confirm_node_is_off(args: argparse.Namespace, node: int) -> int:
    """Show which machine is meant, ask on a terminal, and send the confirmation."""
    with session.open_reader(args.config) as daemon:
        nodes = daemon.status()["nodes"]
        load, waits = _describe_node_load(daemon, node)
    name = vm_text.node_name(vm_text.node_names(nodes), node)
    address = next((each["ip"] for each in nodes if each["id"] == node), "not in the nodelist")
    print(replace_control_characters(f"{name} ({address}) {load}"), *waits, sep="\n", flush=True)
    if not args.yes and session.is_interactive():
        print("If it still runs, its VMs and the service may run twice and destroy their data.")
        session.require_confirmation(f"Is the power off on {name}, or was it reset after it was lost?")
    answer: Confirmed = session.request(args.config, "fence-confirm", {"node": node})
    if answer["in_force"]:
        print(f"{name} is confirmed to run no VMs")
    else:
        print(f"confirmation for {name} accepted; it takes effect once a quorum with a master has stored it")
        if answer["wait_ms"]:
            print(f"the node was seen recently, so the confirmation is delayed by {render.duration(answer['wait_ms'])}")
    return 0


def _describe_node_load(daemon: Client, node: int) -> tuple[str, list[str]]:
    """Say which VMs the node should run, and which would wait. A refused question must not hold up the command."""
    try:
        vms = [vm for vm in session.fetch_vms(daemon, node=node)["vms"] if vm["on"]]
    except RequestRefused as error:
        return f"may have VMs: {error.why}", []
    waits = []
    if only := [each["name"] for each in daemon.status().get("mirrors", ()) if each["sole"] == node]:
        waits.append(
            f"it has the only current copy of {mirror_text.join_names(only)}: no VM can use that data until it is back"
        )
    if not vms:
        return "has no managed VMs", waits
    waits += [
        replace_control_characters(f"{vm['name']} will wait, and not start elsewhere: {vm['advice']}")
        for vm in vms
        if _is_tied_to_its_node(vm)
    ]
    return f"has these VMs: {vm_text.join_words([vm['name'] for vm in vms])}", waits


def _is_tied_to_its_node(vm: Vm) -> bool:
    """Return whether only the VM's absent node has some of its data."""
    return bool(vm["advice"]) and any(is_tie(each["need"]) for each in vm["lacks"])


def _test_agents(config: str | None, node: str) -> int:
    """Test the fence agents by running them directly, without the daemon. This reveals errors before a real failure.

    If a daemon runs, also compare the answers with what the daemon knows about the node.
    """
    import asyncio

    from corolistener.cli.checks import fencing
    from corolistener.cli.checks.findings import ERROR
    from corolistener.core.model.config import node_display_name
    from corolistener.coroconf.facts import read_facts
    from corolistener.coroconf.tree import parse
    from corolistener.effects.fencing.agents import FenceAgents
    from corolistener.effects.peer.hearing import Hearing
    from corolistener.host.corosync_conf import Versions
    from corolistener.host.local_node import find_own_node_id

    settings = session.load_settings(config)
    cluster, text = Versions(settings.cluster.corosync_conf).load()
    node_id = NodeId(session.match_node(node, [(entry.id, entry.name) for entry in cluster.nodes]))
    names = {entry.id: entry.name for entry in cluster.nodes}
    asked = asyncio.run(
        FenceAgents(settings.agents, names, NodeId(0), Hearing().is_node_heard, lambda code, fields: None).query_power_states(
            node_id
        )
    )
    for each in asked:
        print(f"{each.program}: {node_display_name(cluster.nodes, node_id)} is {each.words}" if each.ok else each.words)
    here = node_id == find_own_node_id(read_facts(parse(text, settings.cluster.corosync_conf)).nodes)
    off = any(each.ok and each.words == "off" for each in asked)
    findings = list(fencing.fence_test_findings(fencing.fetch_nodes(settings), node_id, here, off))
    for finding in findings:
        complain(finding.text)
    return int(any(each.level == ERROR for each in findings) or not all(each.ok for each in asked))


def _fence_and_wait(args: argparse.Namespace, node: int) -> int:
    name = vm_text.node_name(session.fetch_node_names(args.config), node)
    with session.open_reader(args.config) as daemon:
        held = node in hold_text.held_nodes(daemon.status())
        _, waits = _describe_node_load(daemon, node)
    for line in waits:
        print(line, flush=True)
    session.request(args.config, "fence", {"node": node})
    if held:
        print(f"the hold of {name} is being ended: its fence agent or its watchdog stops the host", flush=True)
        print(
            "change none of its VMs now: a snapshot may go unnoticed in its last second, or if its corosync stays down",
            flush=True,
        )
    else:
        print(f"the fence agents of {name} are being tried", flush=True)

    def poll_proof(daemon: Client) -> Seen:
        status = daemon.status()
        proof = next((each["proof"] for each in status["proven"] if each["node"] == node), None)
        if proof is not None:
            return Seen(f"{name} runs nothing: {render.describe(render.PROOF, proof)}", 0)
        if any(each["id"] == node and each["member"] for each in status["nodes"]):
            return Seen(f"{name} is back", 1)
        said = next((each.get("agent_said") for each in status["owed"] if each["node"] == node), None)
        return Seen(f"{name} is not proven to be off yet" + (f"; its fence agent failed: {said}" if said else ""))

    return waiting.poll_daemon_until_done(args, poll_proof, "`corolistener status` and the master's log show details")
