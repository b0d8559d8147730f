"""Reads qemu.conf and libxl.conf as libvirt's virconf.c does. The hook of libvirt uses this, with only the standard library.

The first value of a name counts. A semicolon separates statements like the end of a line, and strings have no escapes.
"""

import os
import re

NUMBER = r"[+-]?[0-9]+"
TRIPLE = '"""'
STRING = rf"""(?>{TRIPLE}.*?{TRIPLE}|"[^"\n]*"|'[^'\n]*')"""
LIST = rf"\[(?:{STRING}|[-+0-9, \t\n\[\]])*\]"
ASSIGNMENT = rf"(?P<name>[A-Za-z][A-Za-z0-9_]*)[ \t]*=[ \t]*(?:(?P<number>{NUMBER})|(?P<string>{STRING})|{LIST})"
STATEMENT = re.compile(rf"[ \t\n]*+(?:{ASSIGNMENT})?[ \t]*(?:#[^\n]*)?(?:[;\n]|\Z)", re.DOTALL)


def read_string(path: str | os.PathLike[str], name: str) -> str:
    """Return the value of a setting, or '' if it has none or is no string."""
    found = _read_assignments(path).get(name)
    return "" if found is None else _string_of(found)


def read_number(path: str | os.PathLike[str], name: str, default: int) -> int:
    """Return the value of a setting, or `default` if it has none or is no number."""
    found = _read_assignments(path).get(name)
    if found is None or found["number"] is None:
        return default
    return int(found["number"])


def has_dynamic_ownership(qemu_conf: str) -> bool:
    """Return whether libvirt gives disks to QEMU's user, and back to root."""
    return read_number(qemu_conf, "dynamic_ownership", 1) != 0


def parse_values(content: bytes) -> dict[str, str] | None:
    """Return each name that a file sets, with its value or '' if that is no string. Return None if the file is malformed."""
    assignments = _parse_assignments(content.decode(errors="replace").replace("\r", "\n"))
    if assignments is None:
        return None
    return {name: _string_of(found) for name, found in assignments.items()}


def _string_of(assignment: re.Match[str]) -> str:
    if assignment["string"] is None:
        return ""
    quotes = len(TRIPLE) if assignment["string"].startswith(TRIPLE) else 1
    return assignment["string"][quotes:-quotes]


def _read_assignments(path: str | os.PathLike[str]) -> dict[str, re.Match[str]]:
    """Return the first assignment of each name. An unreadable or malformed file sets nothing: libvirt cannot have loaded it."""
    try:
        with open(path, encoding="utf-8", errors="replace") as file:  # this also turns each CR into LF
            text = file.read()
    except OSError:
        return {}
    return _parse_assignments(text) or {}


def _parse_assignments(text: str) -> dict[str, re.Match[str]] | None:
    assignments: dict[str, re.Match[str]] = {}
    position = 0
    while position < len(text):
        statement = STATEMENT.match(text, position)
        if statement is None:
            return None
        if statement["name"]:
            assignments.setdefault(statement["name"], statement)
        position = statement.end()
    return assignments
