"""Finds the line of a key in a TOML file. Error messages need line numbers, but tomllib does not report them.

This module searches the lines of the key's table instead of parsing the file. A multi-line string that contains text like a key
can mislead the search, but the only consequence is a wrong line number.
"""

import re

HEADER = re.compile(r"\s*+(\[\[?+)([^\]]++)\]\]?\s*+(?:#.*)?$")
KEY = re.compile(r"""\s*+((?:[\w-]++|"[^"]*"|'[^']*')(?:\s*+\.\s*+(?:[\w-]++|"[^"]*"|'[^']*'))*+)\s*+=""")
PART = re.compile(r"""[\w-]+|"[^"]*"|'[^']*'""")
SEARCHED = 200
"""The number of characters that are searched in each line."""


def _split_dotted_key(dotted: str) -> tuple[str, ...]:
    return tuple(part.strip("\"'") for part in PART.findall(dotted))


def index_key_lines(text: str) -> dict[tuple[str, ...], int]:
    """Map the path of each key and table header to the number of its first line. Line numbers start at 1.

    In an array of tables, the path includes the element's index as a string. For example, `key` in the first `[[a.b]]` has the
    path ("a", "b", "0", "key").
    """
    found: dict[tuple[str, ...], int] = {}
    table: tuple[str, ...] = ()
    elements: dict[tuple[str, ...], int] = {}
    for number, line in enumerate(text.split("\n"), start=1):
        if header := HEADER.match(line[:SEARCHED]):
            table = _full_table_path(_split_dotted_key(header[2]), elements)
            if header[1] == "[[":
                found.setdefault(table, number)
                elements[table] = elements.get(table, -1) + 1
                table = (*table, str(elements[table]))
            found.setdefault(table, number)
        elif key := KEY.match(line[:SEARCHED]):
            found.setdefault((*table, *_split_dotted_key(key[1])), number)
    return found


def _full_table_path(table: tuple[str, ...], elements: dict[tuple[str, ...], int]) -> tuple[str, ...]:
    """Return the full path of a table. A table nested in an array of tables belongs to the array's latest element."""
    for length in range(1, len(table)):
        if table[:length] in elements:
            return (*table[:length], str(elements[table[:length]]), *table[length:])
    return table


def find_key_line(lines: dict[tuple[str, ...], int], *path: str) -> int:
    """Return the line number of the key at `path`. `lines` is the result of `index_key_lines`.

    If the key is not found, return the line of the innermost enclosing table, or else the line of the first key nested under
    `path`. If neither exists, return 0.
    """
    for length in range(len(path), 0, -1):
        if path[:length] in lines:
            return lines[path[:length]]
    return next((line for parts, line in lines.items() if parts[: len(path)] == path), 0)
