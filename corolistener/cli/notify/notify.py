"""Send a test message to the receivers in [notify].

`deliver` and `tolerance` are for the daemon. It runs the first for each attempt to send a notification, and the second to learn
whether the VMs survive the loss of a node.
"""

import argparse
import contextlib
import os
import secrets
import sys
import time
from typing import TypeVar, cast

import msgspec

from corolistener.answers.vms import Layout
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain
from corolistener.cli.notify import receivers, texts
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.settings import schema
from corolistener.settings.notify import Notify
from corolistener.wire.notices import CHANNELS, MAIL, Job

T = TypeVar("T")

NICE = 5


def add_arguments(parser: Parser) -> None:
    """Add the subcommands `test`, `deliver` and `tolerance`."""
    actions = parser.add_subparsers(dest="action", metavar="test|deliver|tolerance", required=True)
    test = actions.add_parser("test", help="send a test message from this node")
    test.add_argument("channel", nargs="?", choices=CHANNELS, help="only to this receiver (default: all that are set)")
    actions.add_parser("deliver", help="send the notification on standard input (used by the daemon)")
    actions.add_parser("tolerance", help="search the layout on standard input for the worst loss (used by the daemon)")


def run(args: argparse.Namespace) -> int:
    """Return 0 if all receivers have accepted the message. Raises ConfigError, RequestRefused."""
    if args.action == "test":
        return _send_test_message(args.config, args.channel)
    os.nice(NICE)  # they run just when VMs start or migrate
    if args.action == "deliver":
        return _deliver_from_stdin(args.config)
    return _print_tolerance()


def _send_test_message(config: str | None, only: str | None) -> int:
    settings = schema.load(config).notify
    channels = [each for each in settings.configured_channels() if only in (None, each)]
    if not channels:
        raise RequestRefused("bad-request", f"no receiver is set: set {only or 'mail or webhook'} in [notify]")
    status = 0
    name = f"test.{int(time.time())}.{secrets.token_hex(4)}"
    for channel in channels:
        outcome = receivers.deliver(channel, settings, texts.build_message(Job(channel, texts.TEST, (), name), config))
        if outcome.why:
            complain(f"{channel}: {outcome.why}")
            status = 1
            continue
        accepted = f"{settings.smtp_server} has accepted the message for {', '.join(settings.mail)}"
        print(f"{channel}: {accepted if channel == MAIL else 'the receiver has accepted the message'}", flush=True)
        with contextlib.suppress(CorolistenerError), session.open_admin(config) as daemon:  # the test needs no daemon
            daemon.request("notify-tested", {"channel": channel})
    return status


def _deliver_from_stdin(config: str | None) -> int:
    job, settings = _decode_stdin(tuple[Job, Notify])
    outcome = receivers.deliver(job.channel, settings, texts.build_message(job, config))
    print(msgspec.json.encode(outcome).decode())
    return int(not outcome.delivered)


def _print_tolerance() -> int:
    from corolistener.text import tolerance  # it imports the planner

    layout = cast(Layout, _decode_stdin(dict))
    print(msgspec.json.encode(tolerance.compute_summary(layout)).decode())
    return 0


def _decode_stdin(kind: type[T]) -> T:
    """Return the order on standard input. Raises RequestRefused."""
    try:
        return msgspec.json.decode(b"" if sys.stdin.isatty() else sys.stdin.buffer.read(), type=kind)
    except msgspec.DecodeError:
        raise RequestRefused("bad-request", "only the daemon runs this; use `corolistener notify test`") from None
