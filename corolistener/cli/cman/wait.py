"""Wait until this node is a cluster member. The daemon does not need to be running yet. Exits with status 2 on timeout."""

import argparse

from corolistener.answers.members import Info
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.waiting import Seen
from corolistener.client import ClientError
from corolistener.text import render

EX_TIMEOUT = 2
"""The exit status after a timeout. It is the same as cman_tool's, because existing start scripts expect that status."""


def add_arguments(parser: Parser) -> None:
    """Add the arguments -q, --timeout."""
    parser.add_argument("-q", "--quorate", action="store_true", help="also wait until the cluster has a quorum")
    waiting.add_timeout_option(parser)


def run(args: argparse.Namespace) -> int:
    """Wait until this node is a member (with -q: of a quorate cluster). Return 0, or EX_TIMEOUT after the timeout.

    Raises ConfigError, and ClientError if the user has no permission to connect to the daemon.
    """
    status = waiting.poll_until_done(args.timeout, lambda: _poll_membership(args), "`corolistener check` looks for the reason")
    return EX_TIMEOUT if status == waiting.EX_NOT_YET else status


def _poll_membership(args: argparse.Namespace) -> Seen:
    try:
        with session.open_reader(args.config) as daemon:
            info: Info = daemon.request("info", {})
    except ClientError as error:
        if isinstance(error.__context__, PermissionError):
            raise
        return Seen("the daemon does not answer")
    if not info["generation"]:
        return Seen("corosync does not run here")
    if not info["member"]:
        return Seen(f"this node: {render.describe(render.MEMBERSHIP, info['state'])}")
    quorum = "has a quorum" if info["quorate"] else f"has no quorum: {info['votes']} of {info['expected']} votes"
    done = info["quorate"] or not args.quorate
    return Seen(f"this node is a member of {info['cluster']}, which {quorum}", 0 if done else None)
