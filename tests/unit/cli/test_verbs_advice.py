"""Every `corolistener ...` command that a message quotes is complete, and the real parser accepts it."""

import argparse
import ast
import functools
import itertools
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

import corolistener
from corolistener.cli import verbs
from corolistener.cli.common import watch
from corolistener.cli.common.parser import Parser

SOURCE = Path(corolistener.__file__).parent
FILLED = "{}"
"""Stands for an expression in an f-string."""
QUOTED = re.compile(r"`corolistener ([^`]+)`|^ +corolistener (.+)$")
NAMED = {
    "answers/changes.py": {"join"},
    "logs/catalogue.py": {"kill", "config"},
    "settings/shared.py": {"settings"},
}
"""The verbs that a text only names, and does not advise."""
SAMPLES = ("1", "192.0.2.1", "1.0", "service", "20G")


def texts(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the strings of a module with their lines, without the docstrings."""
    nodes = list(ast.walk(ast.parse(source))) if "corolistener " in (source := path.read_text()) else []
    skipped = {each.value for each in nodes if isinstance(each, ast.Expr)}
    skipped |= {part for each in nodes if isinstance(each, ast.JoinedStr) for part in each.values}
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            yield node.lineno, "".join(it.value if isinstance(it, ast.Constant) else FILLED for it in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in skipped:
            yield node.lineno, node.value


class Refused(Exception):
    """The parser's message."""


@functools.cache
def parser_of(verb: str) -> argparse.ArgumentParser:
    parser = Parser(verb)
    verbs.module_of(verb).add_arguments(parser)
    watch.add_option(parser, verb)
    return parser


def objection(command: str) -> str:
    """Return why the parser refuses the command with all samples for its variable words; '' if some samples fit."""
    why = ""
    template = re.sub(r"\b[A-Z]+\b(,\.\.\.)?", FILLED, command.replace("ROOM LEVEL", "core debug")).replace(" ...", "")
    for samples in itertools.product(SAMPLES, repeat=template.count(FILLED)):
        verb, *words = shlex.split(template.format(*samples))
        if verb not in verbs.VERBS:
            return "" if command.startswith((FILLED, "-l", "--help")) else "unknown verb"
        if words[-1:] == ["--help"]:
            return ""
        verb, words = verbs.resolve_fence_agent_verb(verb, words)
        try:
            parser_of(verb).parse_all(words)
        except Refused as refused:
            why = why or str(refused)
        else:
            return ""
    return why


def test_quoted_commands_are_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(self: Parser, message: str) -> None:
        raise Refused(message)

    monkeypatch.setattr(Parser, "error", refuse)
    found = [
        (str(path.relative_to(SOURCE)), line, match[1] or match[2])
        for path in sorted(SOURCE.rglob("*.py"))
        for line, text in texts(path)
        for match in QUOTED.finditer(text)
    ]
    assert len(found) > 250
    advised = [(name, line, command) for name, line, command in found if command not in NAMED.get(name, ())]
    assert [f"{name}:{line}: {command}: {why}" for name, line, command in advised if (why := objection(command))] == []
