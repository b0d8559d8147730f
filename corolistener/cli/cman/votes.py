"""Set the votes of a node in corosync.conf on all members. The expected votes are adjusted to match."""

import argparse
from typing import Any

from corolistener.answers.changes import Changed
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain, whole_number
from corolistener.text import render

VOTES = whole_number(0, 10**9 - 1)


def add_arguments(parser: Parser) -> None:
    """Add the arguments N, --node."""
    parser.add_argument("votes", metavar="N", type=VOTES, help="number of votes; with 0 the node does not count toward quorum")
    parser.add_argument("--node", metavar="NODE", help="id or name (default: this node)")


def run(args: argparse.Namespace) -> int:
    """Set a node's votes. Return 0 once corosync.conf is updated on all members. Raises RequestRefused, ClientError."""
    node = {} if args.node is None else {"node": session.resolve_node(args.config, args.node)}
    if node:
        session.print_node_names(args.config, [args.node])
    return request_change(args.config, "votes", {"votes": args.votes, **node})


def request_change(config: str | None, verb: str, args: dict[str, Any]) -> int:
    """Request a change of votes, print its steps and its result, and return 0."""
    answer: Changed = session.request(config, verb, args, progress=True)
    print(f"{render.describe_config_change(answer)}; expected votes: {answer['expected']}", flush=True)
    if told := render.probation_notice(answer):
        print(f"the last step: {told}", flush=True)
    if "needed" in answer:
        complain(render.quorum_margin_warning(answer["votes"], answer["needed"]))
    return 0
