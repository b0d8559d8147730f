"""List the programs that are connected to this node's daemon. Shows their ports, and whether they can veto a shutdown."""

import argparse
import json

from corolistener.answers.programs import Programs
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.printing import print_lines
from corolistener.text import render


def add_arguments(parser: Parser) -> None:
    """Add the argument --json."""
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the programs and return 0. Raises ClientError if the daemon cannot be reached."""
    with session.open_reader(args.config) as daemon:
        session.warn_of_panic(daemon.status())
        answer: Programs = daemon.request("services", {})
    services = answer["services"]
    if args.json:
        print(json.dumps(services, indent=2))
        return 0
    rows = [("name", "pid", "ports", "voter")]
    for each in services:
        ports = ",".join(map(str, each["ports"]))
        rows.append((each["name"] or "-", str(each["pid"]), ports or "-", "yes" if each["voter"] else "no"))
    print_lines(render.table(rows))
    return 0
