"""The command line. Each subcommand (verb) is a module that is imported on demand. `-l` has a separate, faster code path."""

import sys

from corolistener.cli.common import listing


def main(argv: list[str] | None = None) -> int:
    """Run the program with the arguments `argv` (default: sys.argv), and return the exit status."""
    words = sys.argv[1:] if argv is None else argv
    if "-l" in words or "--list" in words:
        wanted = listing.parse_options(words)
        if wanted is not None:
            status = listing.run(*wanted)
            return status if argv is not None else listing.exit_at_once(status)
    listing.run_site_setup()
    from corolistener.cli.verbs import run

    return run(words)
