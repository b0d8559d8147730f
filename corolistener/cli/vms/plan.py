"""Show where VMs would restart if the given nodes failed now. Uses the real placement code, but changes nothing."""

import argparse
import json

from corolistener.cli.common import session, vm_text
from corolistener.cli.common.parser import Parser, some_nodes


def arguments(parser: Parser) -> None:
    """Add the argument --lose."""
    parser.add_argument("--lose", metavar="NODE,...", required=True, type=some_nodes, help="ids or names of nodes")
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print where the VMs would restart if the given nodes were lost. Return 0 if all would fail over, else 1."""
    lost = session.node_ids(args.config, args.lose, lost=True)
    names = session.node_names(args.config)
    with session.reader(args.config) as daemon:
        session.tell_panic(daemon.status())
        planned = session.plan(daemon, lose=lost)
    if args.json:
        print(json.dumps(planned, indent=2))
    else:
        which = " and ".join(vm_text.called(names, node) for node in lost)
        print("\n".join(vm_text.plan(planned, names, f"if {which} were lost")))
    return 1 if planned["owed"] or planned["frozen"] or planned["gaps"] or not planned["quorate"] else 0
