"""End panic mode, so that VMs are managed again. With --ledger, open the ledger without waiting for absent nodes."""

import argparse

from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.wire.answers.changes import Committed


def arguments(parser: Parser) -> None:
    """Add the argument --ledger."""
    parser.add_argument(
        "--ledger",
        action="store_true",
        help="open the ledger with the data of the current members, even though absent nodes may have newer data",
    )


def run(args: argparse.Namespace) -> int:
    """End panic mode or, with --ledger, open the ledger without waiting for absent nodes. Return 0.

    Raises RequestRefused if the cluster is not in panic mode or, with --ledger, is not waiting for those nodes.
    """
    if args.ledger:
        opened: Committed = session.request(args.config, "open-ledger", {})
        print("the ledger is open" if opened["in_force"] else "the ledger will open once a majority has stored the request")
        return 0
    answer: Committed = session.request(args.config, "recover", {})
    later = "recovery requested; the panic ends once a quorum with a master has stored the request"
    print("the panic is over" if answer["in_force"] else later)
    return 0
