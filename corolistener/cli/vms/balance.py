"""Mend broken placement rules, bring VMs to the nodes that they want, and even out memory, by few live migrations."""

import argparse
import json

from corolistener.answers.vms import Balance
from corolistener.cli.common import dry_runs, session, waiting
from corolistener.cli.common.parser import Parser, forbid_combination, whole_number
from corolistener.cli.common.printing import print_lines
from corolistener.cli.common.waiting import Seen
from corolistener.client import Client
from corolistener.errors import RequestRefused
from corolistener.text import vm_text

MOVES = 100
MOVES_MOST = 1000


def add_arguments(parser: Parser) -> None:
    """Add the arguments --dry-run, --most, --cancel, --json, --overcommit and --wait."""
    dry = parser.add_argument("--dry-run", action="store_true", help="show the moves, and change nothing")
    most = parser.add_argument(
        "--most", type=whole_number(1, MOVES_MOST), metavar="N", help=f"make at most N migrations (default: {MOVES})"
    )
    cancel = parser.add_argument("--cancel", action="store_true", help="drop the moves of a balance that have not begun")
    parser.add_argument("--json", action="store_true", help="with --dry-run: print JSON; keys are stable")
    forbid_combination(parser, cancel, dry, most)
    waiting.add_overcommit_option(parser)
    waiting.add_wait_options(parser, dry)


def run(args: argparse.Namespace) -> int:
    """Show the moves and make them. Return 1 if a move fails or would fail, or if a rule stays broken."""
    if args.json and not args.dry_run:
        raise RequestRefused("bad-request", "--json needs --dry-run")
    names = session.fetch_node_names(args.config)
    most = args.most or MOVES
    hint = "`corolistener balance --dry-run` shows what is left"
    if args.cancel:
        return waiting.request_and_wait(args, "balance", {"most": 0}, Balancing(names, cancels=True), hint)
    with session.open_reader(args.config) as daemon:
        session.warn_of_panic(daemon.status())
        planned: Balance = daemon.request("balance-plan", {"most": most})
        refused = args.dry_run and dry_runs.report_refused_migrations(args.config, daemon, planned["moves"])
    broken = int(bool(planned["misplaced"] or refused))
    if args.json:
        print(json.dumps(planned, indent=2))
        return broken
    only_shows = args.dry_run or not planned["moves"]
    if only_shows or not (planned["by"] or planned["waits"]):  # else the master refuses, and says why
        print_lines(vm_text.balance_lines(planned, names))
    if only_shows:
        return broken
    return (
        waiting.request_and_wait(args, "balance", {"most": most, "overcommit": args.overcommit}, Balancing(names), hint)
        or broken
    )


class Balancing:
    """The lines of `balance` (`Operation` in cli/common/waiting)."""

    def __init__(self, names: dict[int, str], cancels: bool = False) -> None:
        self.names = names
        self.cancels = cancels

    def describe_start(self, node: int) -> str:
        return "no further move begins" if self.cancels else "the master makes these moves, one step at a time"

    def poll_progress(self, daemon: Client) -> Seen:
        try:
            left: Balance = daemon.request("balance-plan", {"most": 0})
        except RequestRefused:  # the ledger is closed, for example during a change of master
            return Seen("the members are changing")
        if not left["by"]:
            return Seen("no move is left", 0)
        now = ", ".join(
            f"{each['vm']} to {vm_text.node_name(self.names, each['to'])}" for each in left["moves"] if each["step"] == 1
        )
        return Seen(
            f"{vm_text.format_count(len(left['moves']))} left; "
            + (f"waiting: {left['waits']}" if left["waits"] else f"next: {now}")
        )

    def describe_result(self, daemon: Client, node: int) -> str:
        return "the balance has ended" if self.cancels else "all moves are made"
