"""Move all VMs off a node by live migration. The node gets no VMs until `corolistener maintenance NODE off`."""

import argparse
import json

from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.printing import print_lines
from corolistener.cli.vms import progress
from corolistener.client import Client
from corolistener.core.protocol import commands
from corolistener.errors import RequestRefused
from corolistener.text import render, vm_text


def add_arguments(parser: Parser) -> None:
    """Add the arguments NODE, --dry-run, --json, --wait."""
    parser.add_argument("node", metavar="NODE", help="id or name of a member")
    dry = parser.add_argument("--dry-run", action="store_true", help="show where its VMs would go, and change nothing")
    parser.add_argument("--json", action="store_true", help="with --dry-run: print JSON; keys are stable")
    parser.add_argument("--stay", action="store_true", help="the VMs do not return when the maintenance ends")
    waiting.add_overcommit_option(parser)
    waiting.add_wait_options(parser, dry)


def run(args: argparse.Namespace) -> int:
    """Drain the node, and return 0 once all its VMs have moved, except VMs that are switched off.

    With --dry-run, return 1 if a VM cannot move, or if a VM elsewhere needs the node's copy of a mirror.
    """
    if args.json and not args.dry_run:
        raise RequestRefused("bad-request", "--json needs --dry-run")
    node = session.resolve_node(args.config, args.node, lost=True)
    names = session.fetch_node_names(args.config)
    with session.open_reader(args.config) as daemon:
        if args.dry_run:
            return _print_dry_run(args, daemon, node, names)
        total = sum(vm["on"] for vm in session.fetch_vms(daemon, node=node)["vms"])
    wanted = {"node": node, "on": True, "drain": True, "overcommit": args.overcommit, "stay": args.stay}
    hint = f"`corolistener vm list --node {commands.node_argument(node, names)}` shows details"
    return waiting.request_and_wait(args, "maintenance", wanted, progress.Draining(node, names, total), hint)


def _print_dry_run(args: argparse.Namespace, daemon: Client, node: int, names: dict[int, str]) -> int:
    """Print what the drain would do, and return the exit status."""
    from corolistener.cli.common import dry_runs  # it imports asyncio and the schema of the settings
    from corolistener.cli.vms import drain_table

    status = daemon.status()
    session.warn_of_panic(status)
    session.warn_of_resets(daemon, [node])
    planned = dry_runs.plan_drain(args.config, daemon, node)
    vms = session.fetch_vms(daemon, node=node)["vms"]
    exit_status = 1 if planned["owed"] or planned["frozen"] or "danger" in planned else 0
    if args.json:
        own = [vm for vm in vms if vm["node"] == node]
        print(json.dumps(drain_table.build_table(planned, own, status, names), indent=2))
        return exit_status
    condition = f"if {vm_text.node_name(names, node)} were drained"
    if status["panic"]:
        print("no VM would move now")
        condition += " after `corolistener arm`" if render.is_disarmed(status) else " after `corolistener recover`"
    print_lines(vm_text.forecast_lines(planned, names, condition))
    placed = {each["vm"] for each in planned["placements"]}
    for vm in vms:
        if vm["to"] is not None:
            print(f"{vm['name']} is already moving: {'; '.join(vm_text.describe_problems(vm, names))}")
        elif vm["name"] in placed and vm["storage_problem"]:
            print(f"{vm['name']} may be switched off and booted instead of migrated: {vm['storage_problem']}")
    return exit_status
