"""Pause or resume the watching of the service and its database, or let nodes be master again after failures.

During a pause you can stop, upgrade and start both on the master: the cluster does not restart them and does not hand over
because of them. The pause holds for the whole cluster, and survives restarts. A new master still starts both.
"""

import argparse

from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.waiting import Seen
from corolistener.client import Client

DONE = {
    "pause": "the watching is paused: {} not repaired until `corolistener service resume`",
    "resume": "{} watched",
    "clear": "all members have forgotten the failures of their duties",
}


def add_arguments(parser: Parser) -> None:
    """Add the subcommands pause, resume and clear."""
    doing = parser.add_subparsers(dest="doing", metavar="pause|resume|clear", required=True)
    waiting.add_wait_options(doing.add_parser("pause", help="do not repair the service and its database"))
    waiting.add_wait_options(doing.add_parser("resume", help="repair them again; start them if they are down"))
    doing.add_parser("clear", help="forget all failures, so that a node that gave up can be master again")


def run(args: argparse.Namespace) -> int:
    """Send the request, and return 0 once a majority has stored the change. Raises ClientError, RequestRefused."""
    if args.doing == "clear":
        session.request(args.config, "service-clear", {})
        print(DONE["clear"])
        return 0
    paused = args.doing == "pause"
    session.request(args.config, "service-pause", {"on": paused})

    def poll_pause(daemon: Client) -> Seen:
        status = daemon.status()
        done = bool(status["health"]["paused_by"]) == paused and status["ledger"]["committed"]
        what = "the service is" if status["database"] is None else "service and database are"
        return Seen(DONE[args.doing].format(what), 0) if done else Seen(f"{args.doing} is pending")

    return waiting.poll_daemon_until_done(args, poll_pause, "`corolistener status` shows details")
