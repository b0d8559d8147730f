"""Finds the calls that write log entries, with their codes and field names, in the syntax trees of the package."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from corolistener.core.protocol.log_codes import NoteCode
from corolistener.logs.catalogue import CATALOGUE

PACKAGE = Path(__file__).parents[3] / "corolistener"
OUTER = ("daemon", "effects", "history", "host", "settings")
TELLERS = {
    "say",
    "log",
    "log_note",
    "log_if_changed",
    "log_rate_limited",
    "write_note",
    "_log_about_client",
    "_log_entry",
    "_write_entry",
    "_note",
    "_told",
}
"""Names of the logging methods. They are needed only to recognise a call that has no literal code of the catalogue."""
UNKNOWN = "**"
"""Stands for fields whose names are not visible in the calling function."""


class LogCall(NamedTuple):
    """One call. `codes` is empty if the call only forwards the code of its caller."""

    codes: list[str]
    fields: list[str]


@cache
def trees(place: str) -> list[ast.Module]:
    """Return the syntax trees of a directory or of one module of the package."""
    paths = sorted((PACKAGE / place).rglob("*.py")) or [PACKAGE / f"{place}.py"]
    return [ast.parse(path.read_text(encoding="utf-8")) for path in paths]


def nodes(*places: str) -> Iterator[ast.AST]:
    return (node for place in places for tree in trees(place) for node in ast.walk(tree))


@cache
def all_calls() -> list[LogCall]:
    return [call for room in ("core", "engine", *OUTER) for tree in trees(room) for call in calls_in(tree)]


def calls_in(tree: ast.Module) -> Iterator[LogCall]:
    """Yield the log calls of a module. A computed code can be any code in the module's top-level dictionaries."""
    tables = [each.value for each in tree.body if isinstance(each, ast.Assign | ast.AnnAssign)]
    computed = [code for table in tables if isinstance(table, ast.Dict) for value in table.values for code in _codes(value)]
    for function in ast.walk(tree):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _calls(function, computed)


def _calls(function: ast.AST, computed: list[str]) -> Iterator[LogCall]:
    for call in ast.walk(function):
        match call:
            case ast.Call(func=ast.Name(id="Note"), args=[code, pairs]) if _codes(code):
                yield LogCall(_codes(code), _keys(pairs, function))
            case ast.Call(args=[_, ast.Attribute() | ast.IfExp() as code]) if _codes(code):
                yield LogCall(_codes(code), _fields(call, function))
            case ast.Call(args=[code, *_]) if _codes(code):
                yield LogCall(_codes(code), _fields(call, function))
            case ast.Call(func=ast.Attribute(attr=name), args=[_, *_]) if name in TELLERS:
                yield LogCall(computed, _fields(call, function))


def _codes(node: ast.expr) -> list[str]:
    match node:
        case ast.Attribute(value=ast.Name(id="NoteCode"), attr=name):
            return [NoteCode[name].value]
        case ast.Constant(value=str(code)) if code in CATALOGUE:
            return [code]
        case ast.IfExp():
            return _codes(node.body) + _codes(node.orelse)
    return []


def _fields(call: ast.Call, function: ast.AST) -> list[str]:
    found = [key for each in call.args if isinstance(each, ast.Dict) for key in _keys(each, function)]
    for keyword in call.keywords:
        found += [keyword.arg.rstrip("_")] if keyword.arg else _keys(keyword.value, function)
    return found


def _keys(node: ast.expr, function: ast.AST) -> list[str]:
    """Return the keys of a dictionary or of a tuple of pairs, which is a literal or a local variable."""
    match node:
        case ast.Dict():
            return [str(key.value) if isinstance(key, ast.Constant) else UNKNOWN for key in node.keys]
        case ast.Tuple():
            return [key_of_pair(pair) or UNKNOWN for pair in node.elts]
        case ast.Name():
            return [key for value in _assigned(node.id, function) for key in _keys(value, function)] or [UNKNOWN]
    return [UNKNOWN]


def _assigned(name: str, function: ast.AST) -> Iterator[ast.expr]:
    for node in ast.walk(function):
        match node:
            case ast.Assign(targets=[ast.Name(id=target)], value=value) if target == name:
                yield value


def key_of_pair(node: ast.AST) -> str:
    """Return the key of a literal pair such as `("kept", value)`, or '' for any other node."""
    match node:
        case ast.Tuple(elts=[ast.Constant(value=str(key)), _]):
            return key
    return ""
