"""Prove the failover on this hardware: drain a node, take it down by its fence agents and its watchdog, and measure.

Run it on another node. A means that fails is no proof until it passes, or until --clear.
"""

import argparse
import contextlib
import json
import signal
import sys
from collections.abc import Iterator

from corolistener.answers.drill import Drilled, Prospect
from corolistener.answers.status import Status
from corolistener.answers.vms import Carrier
from corolistener.cli.common import dry_runs, session, waiting
from corolistener.cli.common.parser import Parser, complain, forbid_combination
from corolistener.cli.common.printing import print_lines
from corolistener.cli.drill.failover import promised_failover_ms
from corolistener.cli.drill.link import Late, Link
from corolistener.cli.drill.trials import Trials, join_agent_programs
from corolistener.cli.vms.progress import Draining
from corolistener.core.model.config import ProofKind
from corolistener.core.protocol import commands
from corolistener.effects.fencing import agents
from corolistener.effects.fencing.agents import Level
from corolistener.errors import RequestRefused
from corolistener.text import render, vm_text
from corolistener.text.failover_time import format_seconds

LIMIT_S = 1200.0
"""A server can take many minutes to boot."""
WRONG_ADDRESS = "A fence agent with a wrong address or plug switches ANOTHER MACHINE off, with all that runs there."


def add_arguments(parser: Parser) -> None:
    """Add the arguments NODE, --dry-run, --clear, --yes, --json, --overcommit, --timeout."""
    parser.add_argument("node", metavar="NODE", help="id or name of another member")
    dry = parser.add_argument("--dry-run", action="store_true", help="show what would be done, and change nothing")
    clear = parser.add_argument("--clear", action="store_true", help="trust the node's failed means again, without a drill")
    parser.add_argument("--yes", action="store_true", help="ask no question")
    as_json = parser.add_argument("--json", action="store_true", help="print JSON; the progress goes to standard error")
    forbid_combination(parser, clear, dry, as_json, waiting.add_overcommit_option(parser))
    waiting.add_timeout_option(parser, LIMIT_S)
    parser.set_defaults(wait=True)


def run(args: argparse.Namespace) -> int:
    """Return 0 if all means have passed, 1 if one has failed, and 3 after a timeout. Raises RequestRefused."""
    node = session.resolve_node(args.config, args.node)
    with session.open_admin(args.config) as daemon:
        link = Link(args, daemon, node, vm_text.node_name(session.fetch_node_names(args.config), node))
        try:
            if args.clear:
                return _clear_failed_drills(link)
            with contextlib.redirect_stdout(sys.stderr if args.json else sys.stdout):
                drilled = _run_drill(link)
        except Late as late:
            complain(late)
            return waiting.EX_NOT_YET
    if args.json:
        print(json.dumps(drilled, indent=2))
    elif not args.dry_run:
        print_lines(_result_lines(drilled, link.name))
    return 0 if all(each["passed"] for each in drilled["trials"]) else 1


def _require_confirmation(args: argparse.Namespace, question: str) -> None:
    if args.yes:
        return
    if not session.is_interactive():
        raise RequestRefused("cancelled", "there is no terminal for the question: add --yes; nothing was changed")
    session.require_confirmation(question)


def _clear_failed_drills(link: Link) -> int:
    def failed_means(status: Status) -> list[str]:
        return [each["means"] for each in status["drills"] if each["node"] == link.node and not each["passed"]]

    if means := vm_text.join_words(failed_means(link.daemon.status())):
        link.request_until_committed("drill-clear", {"node": link.node}, lambda status: not failed_means(status))
        print(f"the cluster relies on the {means} of {link.name} again; unless that is repaired, a VM can run twice")
    else:
        print(f"{link.name} has no failed drill")
    return 0


def _run_drill(link: Link) -> Drilled:
    settings = session.load_settings(link.args.config)
    status = link.daemon.status()
    listed_name = next(each["name"] for each in status["nodes"] if each["id"] == link.node)
    usable = settings.agents if ProofKind.AGENT in settings.fencing.proofs else ()
    levels = [each for each in agents.agent_levels(usable, link.node, listed_name) if not agents.why_level_is_no_proof(each)]
    prospect = link.fetch_prospect()
    if why := _why_drill_is_refused(link, status, prospect, levels):
        raise RequestRefused("refused", f"{link.name} cannot be drilled: {why}")
    steps = list(_describe_steps(link, prospect, levels))
    drilled = Drilled(
        node=link.node,
        steps=steps,
        trials=[],
        remarks=[],
        failover_ms=None,
        promised_ms=promised_failover_ms(prospect["endurance"]),
    )
    print_lines([f"The drill of {link.name} will:", *(f"  {each}" for each in steps)])
    if levels:
        print(WRONG_ADDRESS, flush=True)
    if not link.args.dry_run:
        _require_confirmation(link.args, f"Take {link.name} down, with all its programs?")
        with _drain_for_drill(link):
            trials = Trials(link, drilled, listed_name, settings.vms.storage_hook)
            if levels:  # first, because the cluster runs them after the watchdog's reset
                trials.try_fence_agents(levels)
            if prospect["watchdog_ms"]:
                trials.try_watchdog()
    return drilled


def _why_drill_is_refused(link: Link, status: Status, prospect: Prospect, levels: list[Level]) -> str:
    if link.node == status["node"]["id"]:
        return "it would take this command with it; run it on another node"
    if prospect["refusal"]:
        return prospect["refusal"]
    if prospect["gaps"]:
        return f"without it, {vm_text.describe_gap(prospect['gaps'][0], vm_text.node_names(status['nodes']))}"
    if not levels and not prospect["watchdog_ms"]:
        if _fetch_carrier(link)["hypervisor"] is False:
            return "it runs no VMs, so there is no failover of VMs to prove, and it has no fence agent or watchdog to try"
        return "this node has no fence agent for it, and its watchdog is no proof"
    if link.args.dry_run:
        planned = dry_runs.plan_drain(link.args.config, link.daemon, link.node)
    else:
        planned = session.fetch_plan(link.daemon, drain=link.node)
    if left := [each["vm"] for each in (*planned["owed"], *planned["frozen"])]:
        more = (
            f"`corolistener drain {commands.node_argument(link.node, vm_text.node_names(status['nodes']))} --dry-run` says why"
        )
        return f"{vm_text.join_words(left, vm_text.NAMED_MOST)} would be left on it; {more}"
    return ""


def _fetch_carrier(link: Link) -> Carrier:
    return next(each for each in session.fetch_vm_summary(link.daemon)["nodes"] if each["id"] == link.node)


def _describe_steps(link: Link, prospect: Prospect, levels: list[Level]) -> Iterator[str]:
    carrier = _fetch_carrier(link)
    yield f"put it into maintenance, and migrate {vm_text.format_count(carrier['vms'])} away"
    mirrors = link.daemon.status().get("mirrors", ())
    if any(copy["node"] == link.node for each in mirrors if each["vms"] for copy in each["copies"]):
        yield "freeze the writes of the VMs that have a mirror there, in each trial, as a real loss would"
    for level in levels:
        yield f"switch it off with {join_agent_programs(level)}, and on again"
    if prospect["watchdog_ms"]:
        yield f"starve its watchdog, which must reset it within {format_seconds(prospect['watchdog_ms'])}"
    yield "measure when it is proven off, and when its locks on the shares are free"
    yield "wait until it is back" + ("" if carrier["maintenance"] else ", and end the maintenance")


@contextlib.contextmanager
def _drain_for_drill(link: Link) -> Iterator[None]:
    """Announce the drill and drain the node. After the block, wait until the maintenance has ended. The master ends the
    maintenance with the drill, unless an operator has begun it."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)
    before = _fetch_carrier(link)
    with link:
        link.poll_until_done(lambda: "" if link.fetch_prospect()["token"] else "announcing the drill")
        draining = Draining(link.node, session.fetch_node_names(link.args.config), before["vms"])
        wanted = {"node": link.node, "on": True, "drain": True, "overcommit": link.args.overcommit}
        if waiting.request_and_wait(link.args, "maintenance", wanted, draining, "migrations that have begun go on"):
            raise RequestRefused("cancelled", f"the drill has ended, and {link.name} was not taken down")
        yield
        ours = _fetch_carrier(link)["maintenance"] if before["maintenance"] is None else None
    link.poll_until_done(lambda: "ending the maintenance" if ours and _fetch_carrier(link)["maintenance"] == ours else "")


def _result_lines(drilled: Drilled, name: str) -> Iterator[str]:
    yield ""
    yield from render.table(
        [(each["means"], "passed" if each["passed"] else "FAILED", each["text"]) for each in drilled["trials"]]
    )
    yield from drilled["remarks"]
    promised = "no limit" if drilled["promised_ms"] is None else format_seconds(drilled["promised_ms"])
    if drilled["failover_ms"] is not None:
        yield (
            f"failover: VMs of {name} could start elsewhere after {format_seconds(drilled['failover_ms'])}; "
            f"promised: {promised}"
        )
    elif any(each["passed"] for each in drilled["trials"]):
        yield f"failover: not measured; promised: {promised}"
    if not all(each["passed"] for each in drilled["trials"]):
        yield "A failure stays an error, and its means is no proof, until a drill passes or --clear drops it."
