"""Release the cloud IP, lock files and service of a permanently stopped daemon. systemd runs this when the daemon exits."""

import argparse
import contextlib

from corolistener.cli.common import run_directory
from corolistener.cli.common.parser import Parser
from corolistener.daemon.process import restart_job
from corolistener.effects.service.held import Held, read_if_abandoned
from corolistener.errors import ConfigError


def add_arguments(parser: Parser) -> None:
    """Add the arguments [--after-stop] and [--overdue DEADLINE]."""
    parser.add_argument(
        "--after-stop", action="store_true", help="for ExecStopPost=: do nothing if a new daemon process will take over"
    )
    parser.add_argument("--overdue", type=int, metavar="DEADLINE", help="for the keeper: act even if a daemon is running")


def run(args: argparse.Namespace) -> int:
    """Release the cloud IP, the lock files and the service, unless a new daemon process will take them over.

    Return 1 if something could not be released, else 0.
    """
    if (
        args.after_stop
        and (held := _read_held_record(args.config)) is not None
        and restart_job.will_successor_take_over(held.invocation)
    ):
        return 0
    from corolistener.daemon import let_go  # slow, so a restart must not import it

    return let_go.run(args.config) if args.overdue is None else let_go.run_for_keeper(args.overdue)


def _read_held_record(config: str | None) -> Held | None:
    """Return what the last daemon process has left. Load the settings only if the quick search finds nothing."""
    with contextlib.suppress(ConfigError, ValueError):
        if (held := read_if_abandoned(run_directory.read_from_settings(config))) is not None:
            return held
    from corolistener.settings import last_good

    return read_if_abandoned(last_good.run_directory(config))
