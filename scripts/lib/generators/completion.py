"""Generates the table of conf/bash-completion/corolistener from the parsers of the command line."""

import argparse
import re
from collections.abc import Iterator
from pathlib import Path

from corolistener.cli import verbs

FILE = Path(__file__).resolve().parents[3] / "conf/bash-completion/corolistener"
TABLE = re.compile(r"(?<=\n    case \$1 in\n).*?(?=        \*\) return 1)", re.DOTALL)
BY_METAVAR = {
    "NODE": "@nodes",
    "NODE,...": "@nodes",
    "FILE": "@files",
    "DIR": "@files",
    "DIRECTORY": "@files",
    "DEVICE": "@files",
    "PROGRAM": "@files",
    "VERSION": "@versions",
    "FILE|VERSION": "@files @versions",
}
BY_PLACE = {
    r"vm \w+ 1|vm set more|why vm 1|events --vm": "@vms",
    r"vm set --(nodes|prefer)": "@nodes",
    r"mirror (?!create)\w+ 1": "@mirrors",
    r".* --directory": "@files",
    r"nodes (-F|--fields)": "id name type addr votes exp state",
}
"""The values of arguments whose metavar does not tell them."""


def values(place: str, action: argparse.Action) -> str:
    """Return what is offered for an argument."""
    if action.choices:
        return " ".join(map(str, action.choices))
    for pattern, offered in BY_PLACE.items():
        if re.fullmatch(pattern, place):
            return offered
    if re.fullmatch(r"[a-z]+(\|[a-z]+)+", action.metavar or ""):
        return action.metavar.replace("|", " ")
    return BY_METAVAR.get(action.metavar, "")


def rows(command: str, parser: argparse.ArgumentParser) -> Iterator[tuple[str, str]]:
    """Yield each place in a command and its subcommands, with the words that are offered there."""
    shown = [action for action in parser._actions if action.help != argparse.SUPPRESS]
    yield command, " ".join(option for action in shown for option in action.option_strings if option.startswith("--"))
    position = 0
    for action in shown:
        places = action.option_strings
        if not places:
            position += 1
            places = [position, "more"] if action.nargs in ("+", "*") else [position]
        if action.nargs != 0 and action.dest != "config":
            for place in places:
                yield f"{command} {place}", values(f"{command} {place}", action)
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                yield from rows(f"{command} {name}", below)


def rendered() -> str:
    """Return the file with the table of today's commands."""
    table = dict(rows("", verbs.parser()))
    table[""] += " -l"
    table["1"] = " ".join(verbs.LISTED)
    for verb in (*verbs.VERBS, verbs.AGENT):
        table.update(rows(verb, verbs.parser_of(verb)))
    table["fence 1"] += " agent"
    lines = "".join(f"        '{place}') offered='{words}' ;;\n" for place, words in table.items())
    return TABLE.sub(lines, FILE.read_text())
