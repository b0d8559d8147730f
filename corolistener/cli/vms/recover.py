"""End panic mode, so that VMs are managed again. With --without, go on without a majority of the nodes that is gone, or
without a mirror's other host. With --ledger, open the ledger without waiting for absent nodes."""

import argparse
import json
import sys
from collections.abc import Iterable

from corolistener.answers.changes import Committed, Recovery
from corolistener.answers.status import Status
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain, parse_node_list
from corolistener.cli.mirror import losses
from corolistener.errors import RequestRefused
from corolistener.text import vm_text

WAIT_S = 3600.0
"""The daemon is silent while it waits for the lease and the grace period of the named nodes, which are settings."""


def add_arguments(parser: Parser) -> None:
    """Add the arguments --ledger, --without, --dry-run, --yes, --json."""
    one = parser.add_mutually_exclusive_group()
    one.add_argument(
        "--ledger",
        action="store_true",
        help="open the ledger with the data of the current members, even though absent nodes may have newer data",
    )
    one.add_argument(
        "--without",
        metavar="NODE,...",
        type=parse_node_list,
        action="extend",
        help="go on without these nodes, if a quorum or a mirror needs them; they must be off, and stay off",
    )
    parser.add_argument("--dry-run", action="store_true", help="with --without: only show what would be done")
    parser.add_argument("--yes", action="store_true", help="with --without: do not ask for confirmation")
    parser.add_argument("--json", action="store_true", help="with --without: print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """End panic mode, go on without lost nodes, or open the ledger. Return the exit status.

    Raises RequestRefused if the cluster is not in the state that the command is meant for.
    """
    if args.without:
        return _recover_without_nodes(args)
    if args.dry_run or args.yes or args.json:
        complain("--dry-run, --yes and --json need --without NODE,...")
        return 2
    if args.ledger:
        opened: Committed = session.request(args.config, "open-ledger", {})
        print("the ledger is open" if opened["in_force"] else "the ledger will open once a majority has stored the request")
        status: Status = session.request(args.config, "status", {})
        absent = [each["id"] for each in status["nodes"] if not each["member"]]
        for line in losses.recovery_warnings(status, absent):
            complain(f"warning: {line}")
        return 0
    answer: Committed = session.request(args.config, "recover", {})
    later = "recovery requested; the panic ends once a quorum with a master has stored the request"
    print("the panic is over" if answer["in_force"] else later)
    return 0


def _recover_without_nodes(args: argparse.Namespace) -> int:
    with session.open_admin(args.config) as daemon:
        session.warn_of_panic(status := daemon.status())
        nodes = _resolve_node_ids(status, args.without)
        answer: Recovery = daemon.request("recover-without", {"nodes": nodes})
    if args.json:
        for line in losses.recovery_warnings(status, answer["without"]):
            complain(f"warning: {line}")
    else:
        print(_describe_recovery(status, answer), flush=True)
    if not args.dry_run:
        _confirm_power_is_off(args, _join_node_names(status, nodes))
        with session.open_admin(args.config, WAIT_S) as daemon:
            done: Recovery = daemon.request("recover-without", {"nodes": nodes, "confirmed": True})
        answer = done
    if args.json:
        print(json.dumps(answer, indent=2))
    elif answer["in_force"]:
        print(f"the cluster goes on without {_join_node_names(status, nodes)}; `corolistener status` shows the progress")
    if not args.dry_run and not answer["in_force"]:
        raise RequestRefused("pending", "not all members have stored the recovery: see `corolistener status`, and repeat it")
    return 0


def _resolve_node_ids(status: Status, words: list[str]) -> list[int]:
    """Return the nodes' ids. The daemon judges a number that is not listed, because its ledger may still count that node."""
    listed = {each["id"]: each["name"] for each in status["nodes"]}
    numbers = (int(word) for word in words if word.isascii() and word.isdigit() and len(word) < 10)
    unlisted = {number: "" for number in numbers if number and str(number) not in listed.values()}
    return sorted({session.match_node(word, list((unlisted | listed).items())) for word in words})


def _join_node_names(status: Status, nodes: Iterable[int]) -> str:
    names = {each["id"]: each["name"] for each in status["nodes"]}
    return vm_text.join_words([names.get(node) or f"node {node}" for node in nodes])


def _describe_recovery(status: Status, found: Recovery) -> str:
    """Describe what the recovery does, and what it may lose."""
    gone = _join_node_names(status, found["without"])
    source = _join_node_names(status, [found["source"]])
    lines = [
        "this would be done:",
        f"  count as off, and take the votes of: {gone}",
        f"  go on with: {_join_node_names(status, found['members'])}",
        f"  continue the ledger of {source}, version {found['ledger']}",
        f"  restart the VMs that this ledger places on {gone}: {vm_text.join_words(found['vms']) or 'none'}",
        "  start every other VM that should run and does not",
        "this may be lost:",
    ]
    if not (status["quorate"] and status["ledger"]["open"] and status["ledger"]["committed"]):
        lines.append(
            f"  what {gone} decided since {source} last saw them: new VMs are forgotten, edits and shutdowns are undone"
        )
    if found["newer"]:
        lines.append(f"  it is certain that there are such changes on {_join_node_names(status, found['newer'])}")
    if status["database"] is not None:
        lines.append("  transactions that only they had; beyond the configured limit, `database promote` asks again")
    lines += [f"  {line}" for line in losses.recovery_warnings(status, found["without"])]
    return "\n".join([*lines, "If one of them still runs, its VMs will run twice and destroy their disks."])


def _confirm_power_is_off(args: argparse.Namespace, names: str) -> None:
    """Return if the operator vouches that the nodes are off. Raises RequestRefused."""
    if args.yes:
        return
    if args.json or not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise RequestRefused("unconfirmed", f"nothing was changed: make sure that power is off on {names}, then add --yes")
    session.require_confirmation(f"Is the power off on {names}, and does it stay off?")
