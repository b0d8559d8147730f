"""Runs one verb of the database hook. vmmgr_hooks/database describes the contract, and calls `main`."""

import importlib
import sys
from collections.abc import Callable
from contextlib import suppress

from corolistener.integrations.postgresql.contract import USAGE, Failure, Unfit, log_line
from corolistener.integrations.postgresql.directory import Directory

MODULES = {
    "promote": "promote",
    "demote": "demote",
    "kill": "demote",
    "follow": "follow",
    "rejoin": "follow",
    "status": "report",
    "health": "report",
    "check": "requirements",
}
"""The module of each verb. Only that module is imported."""
EXPLAINED = ("promote", "follow", "rejoin")
"""The verbs whose last failure `status` reports."""


def main(words: list[str]) -> int:
    """Run one verb and return the exit status."""
    verb = words[0] if len(words) == 1 else ""
    try:
        if verb not in MODULES:
            raise Failure(f"usage: database {'|'.join(MODULES)} (--help explains)", USAGE)
        data = Directory.from_environment()
        work = _import_verb(verb)
        with data.as_owner():
            _run_verb_and_record_failure(verb, work, data)
    except Failure as error:
        log_line(str(error))
        return error.code
    return 0


def _import_verb(verb: str) -> Callable[[Directory], None]:
    name = f"{__package__}.{MODULES[verb]}"
    if MODULES[verb] != "demote":
        if __file__.startswith("/usr/lib/"):  # installed as a Debian package, so psycopg2 is one too
            sys.path.append("/usr/lib/python3/dist-packages")
        # psycopg2 tries to import ssl only to set up locks for OpenSSL 1.0. That takes a fifth of a promotion. libpq has TLS.
        sys.modules.setdefault("ssl", None)  # type: ignore[arg-type]
        try:
            importlib.import_module("psycopg2")
        except ImportError:
            importlib.import_module("site").main()  # the launcher skips this search, which is slow
    try:
        work: Callable[[Directory], None] = getattr(importlib.import_module(name), verb)
    except ImportError as error:
        raise Failure(f"{error}: install python3-psycopg2") from None
    return work


def _run_verb_and_record_failure(verb: str, work: Callable[[Directory], None], data: Directory) -> None:
    try:
        try:
            work(data)
        except OSError as error:
            raise Failure(f"{error.filename or verb}: {error.strerror or error}") from None
    except Failure as error:
        if verb in EXPLAINED and "another call" not in str(error):
            with suppress(OSError):
                data.write_marker("why", str(error))
                data.write_marker("refused") if verb == "promote" and isinstance(error, Unfit) else data.remove_marker(
                    "refused"
                )
        raise
    if verb in EXPLAINED:
        data.remove_marker("refused")
        data.remove_marker("why")
