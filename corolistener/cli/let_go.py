"""Release the cloud IP, lock files and service of a daemon that has ended for good. systemd runs this when a daemon ends."""

import argparse

from corolistener.cli.verbs import Parser


def arguments(parser: Parser) -> None:
    """Add the argument [--after-stop]."""
    parser.add_argument(
        "--after-stop", action="store_true", help="only if no next process will take it over: for ExecStopPost="
    )


def run(args: argparse.Namespace) -> int:
    """Return 0 if nothing is held now, or if the next process takes over; 1 if something could not be released."""
    from corolistener.daemon import let_go

    return let_go.run(args.config, args.after_stop)
