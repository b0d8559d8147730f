"""Terminate corosync on other nodes immediately. The cluster treats them as lost, and fences them if they may run VMs."""

import argparse

from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.text import vm_text


def add_arguments(parser: Parser) -> None:
    """Add the arguments NODE..., --reason, --force."""
    parser.add_argument("nodes", metavar="NODE", nargs="+", help="id or name")
    parser.add_argument("--reason", metavar="TEXT", help="reason to write to the corosync log on that node")
    parser.add_argument("--force", action="store_true", help="proceed even if the remaining nodes would lose quorum")


def run(args: argparse.Namespace) -> int:
    """Terminate corosync on the given nodes, one at a time, and return 0 once they have all left the ring.

    Raises RequestRefused at the first node that cannot be removed from the ring, and ClientError if the daemon cannot be
    reached.
    """
    names = session.fetch_node_names(args.config)
    nodes = list(session.resolve_nodes(args.config, args.nodes))
    with session.open_reader(args.config) as daemon:
        session.warn_of_resets(daemon, nodes)
    for node in nodes:
        session.request(args.config, "kill", {"node": node, "reason": args.reason, "forced": args.force})
        print(f"{vm_text.node_name(names, node)} is removed from the ring", flush=True)
    return 0
