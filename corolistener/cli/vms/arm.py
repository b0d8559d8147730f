"""Protect the VMs again after `corolistener disarm`. First compares what runs with the ledger, and prints the differences."""

import argparse
import json

from corolistener.answers.changes import Armed
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.text import arming_text


def add_arguments(parser: Parser) -> None:
    """Add the arguments --dry-run and --json."""
    parser.add_argument("--dry-run", action="store_true", help="only compare, and stay disarmed")
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Arm the cluster. Return 0 if all members are armed, else 1; with --dry-run, 1 if anything differs or a node is absent."""
    with session.open_admin(args.config) as daemon:
        session.warn_of_panic(before := daemon.status())
        answer: Armed = daemon.request("arm", {"dry_run": args.dry_run})
    lines = [
        *arming_text.comparison_lines(answer, before),
        *([] if args.dry_run else [arming_text.arm_verdict(answer, before)]),
    ]
    print(json.dumps(answer, indent=2) if args.json else "\n".join(lines))
    if args.dry_run:
        return 1 if answer["differing"] or answer["absent"] else 0
    return 0 if answer["in_force"] and not answer["late"] else 1
