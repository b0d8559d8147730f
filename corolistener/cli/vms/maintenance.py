"""Turn maintenance on or off. A node in maintenance gets no new VMs, but keeps its current VMs (`drain` moves them off)."""

import argparse

from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.waiting import Seen
from corolistener.client import Client
from corolistener.errors import RequestRefused
from corolistener.text import node_text, vm_text


def add_arguments(parser: Parser) -> None:
    """Add the arguments NODE on|off."""
    parser.add_argument("node", metavar="NODE", help="id or name")
    parser.add_argument("state", metavar="on|off", choices=("on", "off"))
    parser.add_argument("--stay", action="store_true", help="with off: the VMs that were moved away do not return")
    waiting.add_overcommit_option(parser)
    waiting.add_wait_options(parser)


def run(args: argparse.Namespace) -> int:
    """Turn maintenance on or off, and return 0 once the change is in the ledger.

    Raises RequestRefused for `off` if the node is not in maintenance.
    """
    if args.stay and args.state == "on":
        raise RequestRefused("bad-request", "--stay belongs to `maintenance NODE off` and to `drain`: `on` moves no VM")
    node = session.resolve_node(args.config, args.node, lost=True)
    names = session.fetch_node_names(args.config)
    name = vm_text.node_name(names, node)
    on = args.state == "on"
    wanted = {"node": node, "on": on, "drain": False, "overcommit": args.overcommit, "stay": args.stay}
    waiting.print_warning(session.request(args.config, "maintenance", wanted))

    def poll_maintenance(daemon: Client) -> Seen:
        summary = session.fetch_vm_summary(daemon)
        carriers = summary["nodes"]
        so = any(each["id"] == node and each["maintenance"] is not None for each in carriers) == on
        away = 0 if on else sum(vm["home"] == node and vm["on"] for vm in session.fetch_vms(daemon)["vms"])
        if not so or (away and args.stay):
            return Seen(f"{name}: maintenance {args.state} is pending")
        back = f"; {vm_text.format_count(away)} will return to it" if away else ""
        if on:
            carrier = next(each for each in carriers if each["id"] == node)
            return Seen(f"{node_text.describe_maintenance(carrier, summary)}; it is given no VMs", 0)
        if any(each["id"] == node and not each["here"] for each in carriers):
            return Seen(f"{name} is not a member; once it is back, it is given VMs again{back}", 0)
        return Seen(f"{name} is given VMs again{back}", 0)

    return waiting.poll_daemon_until_done(args, poll_maintenance, "`corolistener status` shows details")
