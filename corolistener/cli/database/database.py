"""Set up, show and repair the service's PostgreSQL database, whose primary moves with the master."""

import argparse
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from corolistener.answers.status import Database, Status
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import Parser, did_you_mean
from corolistener.cli.common.printing import print_lines
from corolistener.cli.common.waiting import Seen
from corolistener.core.model.sizes import format_bytes
from corolistener.errors import RequestRefused
from corolistener.integrations.postgresql import replaced_data
from corolistener.integrations.postgresql.contract import Failure
from corolistener.integrations.postgresql.directory import Directory
from corolistener.text import database_text, render, vm_text

NOT_USED = "corolistener controls no database: `corolistener database setup` sets one up"


def add_arguments(parser: Parser) -> None:
    """Add the subcommands setup, status, promote, rejoin and kept."""
    verbs = parser.add_subparsers(dest="action", metavar="setup|status|promote|rejoin|kept", required=True)
    setup = verbs.add_parser("setup", help="prepare this node's PostgreSQL for replication; run it on every node")
    setup.add_argument("--directory", metavar="PATH", help="the data directory (default: that of Debian's only cluster)")
    setup.add_argument("--synchronous", action="store_true", help="make each commit wait for a standby, so that none is lost")
    setup.add_argument("--replace", action="store_true", help="if the cluster has another database, keep the local one aside")
    setup.add_argument("--dry-run", action="store_true", help="only show what would be done")
    setup.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    waiting.add_timeout_option(setup)
    setup.set_defaults(perform=_run_setup)
    status = verbs.add_parser("status", help="show the state and the lag of each server")
    status.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    status.set_defaults(perform=_run_status)
    promote = verbs.add_parser("promote", help="show why no server is promoted, and what would be lost")
    promote.add_argument("--force", action="store_true", help="accept that loss, and promote the best server that answers")
    waiting.add_timeout_option(promote)
    promote.set_defaults(perform=_run_promote)
    rejoin = verbs.add_parser("rejoin", help="on a slave: keep its data aside, and get a new copy from the primary")
    rejoin.set_defaults(perform=_run_rejoin)
    listed = verbs.add_parser("kept", help="list the replaced data that is kept on this node")
    listed.add_argument("--remove", metavar="NAME", help="delete this set for good")
    listed.set_defaults(perform=_run_kept)


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return the exit status."""
    with failures_as_refusals():
        status: int = args.perform(args)
    return status


@contextmanager
def failures_as_refusals() -> Iterator[None]:
    """Turn the failures of the work on the data into one line."""
    try:
        yield
    except Failure as error:
        raise RequestRefused("failed", str(error)) from None
    except OSError as error:
        if error.filename is None:
            raise
        raise RequestRefused("failed", f"{error.filename}: {error.strerror}") from None


def _run_setup(args: argparse.Namespace) -> int:
    from corolistener.cli.database import setup

    return setup.run(args)


def _fetch_database_status(args: argparse.Namespace) -> tuple[Status, Database]:
    with session.open_reader(args.config) as daemon:
        status = daemon.status()
    if status["database"] is None:
        raise RequestRefused("not-used", NOT_USED)
    return status, status["database"]


def _run_status(args: argparse.Namespace) -> int:
    status, database = _fetch_database_status(args)
    session.warn_of_state(status, args.json)
    print(json.dumps(database, indent=2) if args.json else "\n".join(database_text.status_lines(status)))
    return 0


def _run_promote(args: argparse.Namespace) -> int:
    status, database = _fetch_database_status(args)
    print_lines(database_text.status_lines(status))
    if not database["overrulable"]:
        raise RequestRefused("refused", "there is no loss to accept: no promotion is waiting for an operator")
    if not args.force:
        raise RequestRefused("unsafe", "bring that node back, or accept the loss with `corolistener database promote --force`")
    session.request(args.config, "database-promote", {})

    def poll_promotion() -> Seen:
        now, found = _fetch_database_status(args)
        if found["primary"] is None:
            return Seen("waiting for the promotion")
        return Seen(f"{vm_text.node_name(vm_text.node_names(now['nodes']), found['primary'])} is the primary", 0)

    return waiting.poll_until_done(args.timeout, poll_promotion, "`corolistener database status` shows why")


def _run_rejoin(args: argparse.Namespace) -> int:
    from corolistener.cli.hooks import hook_calls

    return hook_calls.run_hook(argparse.Namespace(config=args.config, name="database", call="rejoin", dry_run=False))


def _run_kept(args: argparse.Namespace) -> int:
    directory = session.load_settings(args.config).database.directory
    if directory is None:
        raise RequestRefused("not-used", NOT_USED)
    data = Directory(directory)
    with data.as_owner():
        sets = {each.name: each for each in replaced_data.list_backups(data)}
        if args.remove is None:
            rows = [_kept_data_row(each) for each in sets.values()]
            print(
                "\n".join(render.table([("name", "own commits", "size", "path", "why"), *rows])) if rows else "nothing is kept"
            )
        elif args.remove in sets:
            shutil.rmtree(sets[args.remove].path)
            print(f"removed {sets[args.remove].path}")
        else:
            hint = did_you_mean(args.remove, sets) or "; `corolistener database kept` lists them"
            raise RequestRefused("unknown", f"no kept data is named {args.remove[:60]!r}{hint}")
    return 0


def _kept_data_row(each: replaced_data.Kept) -> tuple[str, ...]:
    commits = "unknown" if each.transactions is None else str(each.transactions)
    return each.name, commits, format_bytes(replaced_data.total_file_bytes(each.path)), each.path, each.why
