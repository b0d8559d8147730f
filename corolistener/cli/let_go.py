"""Release the cloud IP, lock files and service of a permanently stopped daemon. systemd runs this when the daemon exits."""

import argparse

from corolistener.cli.verbs import Parser


def arguments(parser: Parser) -> None:
    """Add the argument [--after-stop]."""
    parser.add_argument(
        "--after-stop", action="store_true", help="for ExecStopPost=: do nothing if a new daemon process will take over"
    )


def run(args: argparse.Namespace) -> int:
    """Release the cloud IP, the lock files and the service, unless a new daemon process will take them over.

    Return 1 if something could not be released, else 0.
    """
    from corolistener.daemon import let_go

    return let_go.run(args.config, args.after_stop)
