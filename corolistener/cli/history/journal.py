"""Save the journal of this node's daemon, or list the saved journals. A journal contains the most recent events and decisions;
`corolistener replay FILE` shows them."""

import argparse
import json
import re
from datetime import UTC, datetime
from pathlib import Path

from corolistener.answers.changes import Dumped
from corolistener.cli.common import session
from corolistener.cli.common.outputs import Journal, Journals
from corolistener.cli.common.parser import Parser, add_redact_options, complain
from corolistener.cli.common.printing import print_lines
from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.text import render

NAME = re.compile(r"journal-(?P<why>[a-z]+)-[0-9T]+(?P<secrets>-secrets)?")
WHY = {
    "asked": "an operator asked for it",
    "broken": "an invariant was violated",
    "aborted": "an invariant was violated, and the daemon ended",
}


def add_arguments(parser: Parser) -> None:
    """Add the subcommands `save [--redact|--no-redact]` and `list [--json]`."""
    actions = parser.add_subparsers(dest="action", metavar="save|list", required=True)
    add_redact_options(actions.add_parser("save", help="write the journal into the state directory, and print its path"))
    listing = actions.add_parser("list", help="list the saved journals, oldest first")
    listing.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Save the journal or list the saved journals, and return 0. Raises ConfigError, ClientError, EffectError."""
    if args.action == "save":
        answer: Dumped = session.request(args.config, "journal-dump", {"secrets": not args.redact})
        path = answer["path"]
        if not path.startswith("/"):  # if saving failed, the daemon sends the reason instead of a path
            raise EffectError("journal", path.strip('"'))
        print(path)
        if not args.redact:
            complain("this file can contain passwords of VMs")
        return 0
    session.warn_of_panic_if_running(args.config)
    found = _list_saved_journals(Path(session.load_settings(args.config).paths.state))
    if args.json:
        print(json.dumps(Journals(journals=found)))
    elif found:
        rows = [(j["time"], render.describe(WHY, j["why"]), "no" if j["redacted"] else "yes", j["path"]) for j in found]
        print_lines(render.table([("saved", "because", "secrets", "file"), *rows]))
    else:
        print("no journal is saved; `corolistener journal save` saves one")
    return 0


def _list_saved_journals(directory: Path) -> list[Journal]:
    found: list[Journal] = []
    try:
        for path in sorted(directory.iterdir()) if directory.exists() else ():
            if name := NAME.fullmatch(path.name):
                time = datetime.fromtimestamp(path.lstat().st_mtime, UTC).isoformat(timespec="seconds")
                found.append({"path": str(path), "time": time, "why": name["why"], "redacted": not name["secrets"]})
    except OSError as error:
        raise EffectError("journals", files.describe_error(error, directory)) from None
    return sorted(found, key=lambda each: each["time"])
