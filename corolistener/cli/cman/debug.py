"""Set the log level of a component on this node. The level applies until the component restarts."""

import argparse

from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.logs.levels import LEVELS, ROOMS


def add_arguments(parser: Parser) -> None:
    """Add the arguments ROOM LEVEL."""
    parser.add_argument("room", metavar="ROOM", choices=ROOMS, help="; ".join(f"{room}: {ROOMS[room]}" for room in ROOMS))
    parser.add_argument("level", metavar="LEVEL", choices=LEVELS, help=f"{', '.join(LEVELS)}; the normal level is info")


def run(args: argparse.Namespace) -> int:
    """Set the log level and return 0. Raises RequestRefused, ClientError."""
    session.request(args.config, "debug", {"room": args.room, "level": args.level})
    print(f"{args.room} logs at level {args.level} on this node")
    return 0
