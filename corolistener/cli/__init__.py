"""The command line. Each subcommand (verb) is a module that is imported on demand. `-l` has a separate, faster code path."""

import sys


def main(argv: list[str] | None = None) -> int:
    """Run the program with the arguments `argv` (default: sys.argv), and return the exit status."""
    words = sys.argv[1:] if argv is None else argv
    if "-l" in words or "--list" in words:
        from corolistener.cli import listing

        wanted = listing.wanted(words)
        if wanted is not None:
            status = listing.run(*wanted)
            return status if argv is not None else listing.leave(status)
    finish_start()
    from corolistener.cli.verbs import run

    return run(words)


def finish_start() -> None:
    """Run Python's `site` setup, if it was skipped, so that installed packages can be imported.

    scripts/corolistener skips this setup to start faster, because `-l` needs no installed packages.
    """
    if sys.flags.no_site and "site" not in sys.modules:
        import site

        site.main()
