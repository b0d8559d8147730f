"""Reads the settings file: converts each TOML value to its declared type, and collects all errors with their line numbers.

settings/schema defines the tables, and checks which values fit together.
"""

import difflib
import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import MISSING, fields
from itertools import takewhile
from typing import Any, NamedTuple, TypeVar

from corolistener.errors import ConfigError
from corolistener.host import text_files, trust
from corolistener.settings import meanings, toml_text
from corolistener.settings.toml_lines import find_key_line, index_key_lines
from corolistener.settings.types import Kind, Trait, fields_with_traits, key_types_of
from corolistener.settings.vmmgr import Given
from corolistener.wire import redact

Values = dict[str, Given]
Item = TypeVar("Item")
PROBLEMS_MOST = 100
SHOWN_MOST = 200
"""The number of characters of a key or value that an error message shows."""


class Remark(NamedTuple):
    """A warning from `corolistener check` about a valid but suspicious setting. `line` is 0 if no specific line is the
    cause."""

    path: str
    line: int
    text: str

    def __str__(self) -> str:
        where = f"{self.path}:{self.line}: " if self.line else f"{self.path}: "
        return (where if self.path else "") + self.text


class Line(int):
    """A line number that knows its file. A check of values from two files thus reports the right file."""

    path: str


class Known(NamedTuple):
    """The schema of the settings file.

    - `tables`: a dataclass for each TOML table. The dataclass fields define the keys and their kinds.
    - `elements`: a dataclass for each array of tables inside those tables.
    - `later`: the keys that are reserved for future versions, by table.
    """

    tables: Mapping[str, type[Any]]
    elements: Mapping[str, type[Any]]
    later: Mapping[str, tuple[str, ...]]

    def keys_of_table(self, table: str) -> list[str]:
        """Return every valid key of this table."""
        arrays = [name.rpartition(".")[2] for name in self.elements if name.rpartition(".")[0] == table]
        own = list(key_types_of(self.tables[table])) if table in self.tables else []
        return [*own, *arrays, *self.later.get(table, ())]

    def keys_with_traits(self, traits: Trait) -> list[str]:
        """Return the keys that have any of these traits, each as `table.key`."""
        return [f"{name}.{each.name}" for name, table in self.tables.items() for each in fields_with_traits(table, traits)]


class Reading:
    """Reads the file once, and keeps its values, errors and warnings."""

    def __init__(self, path: str, known: Known) -> None:
        self.path = path
        self.known = known
        self._lines: dict[tuple[str, ...], int] = {}
        self.exists = False
        self.present: set[str] = set()
        self.given: dict[str, Values] = {name: {} for name in known.tables}
        self.elements: dict[str, list[Values]] = {name: [] for name in known.elements}
        self.problems: list[ConfigError] = []
        self.warnings: list[Remark] = []

    def read_toml(self, *, must_exist: bool) -> None:
        try:
            data = trust.read_trusted(self.path, toml_text.MOST)
        except FileNotFoundError:
            if must_exist:
                self.add_error(0, "there is no such file")
        except ConfigError as error:
            self.problems.append(error)
        except OSError as error:
            self.add_error(0, error.strerror or str(error))
        else:
            self.parse_toml(data)

    def parse_toml(self, data: bytes) -> None:
        """Read the content of the file."""
        try:
            text = text_files.decode(data, self.path)
            self.exists = True
            tables = toml_text.parse(text, self.path)
        except ConfigError as error:
            self.problems.append(error)
            return
        self._lines = index_key_lines(text)
        self._read_tables(tables)
        if len(self.problems) >= PROBLEMS_MOST:
            self.add_error(max(each.line for each in self.problems), f"reading stopped after {len(self.problems)} errors")

    def inherit_values(self, other: "Reading") -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Add the values of `other` that this file does not set, and its elements after this file's elements.

        Returns the keys that were added, and the keys for which this file has another value.
        """
        added = []
        overridden = []
        for table, values in other.given.items():
            for key, given in values.items():
                own = self.given[table].setdefault(key, given)
                if own is given:
                    added.append(f"{table}.{key}")
                elif own.value != given.value:
                    overridden.append(f"{table}.{key}")
        for name, elements in other.elements.items():
            own_elements = [_without_locations(each) for each in self.elements[name]]
            self.elements[name] += [each for each in elements if _without_locations(each) not in own_elements]
        self.present |= other.present
        self.problems += other.problems
        self.warnings += other.warnings
        return tuple(added), tuple(overridden)

    def _until_too_many_errors(self, items: Iterable[Item]) -> Iterator[Item]:
        return takewhile(lambda _: len(self.problems) < PROBLEMS_MOST, items)

    def _read_tables(self, tables: dict[str, Any]) -> None:
        names = [*self.known.tables, *self.known.later]
        for name, table in self._until_too_many_errors(tables.items()):
            if name not in names:
                self.add_error(
                    self.line_number(name), f"unknown table [{name[:SHOWN_MOST]}]" + _suggest_similar_name(name, names)
                )
            elif not isinstance(table, dict):
                self.add_error(self.line_number(name), f"{name} is a table: write [{name}]")
            else:
                self.present.add(name)
                self._read_table(name, table)

    def _read_table(self, name: str, table: dict[str, Any]) -> None:
        kinds = key_types_of(self.known.tables[name]) if name in self.known.tables else {}
        for key, value in self._until_too_many_errors(table.items()):
            line = self.line_number(name, key)
            if key in kinds:
                self.validate_and_add_value(self.given[name], key, kinds[key], Given(value, self.path, line), f"{name}.{key}")
            elif f"{name}.{key}" in self.known.elements:
                self._read_array_of_tables(f"{name}.{key}", value)
            elif key in self.known.later.get(name, ()):
                self.add_warning(line, f"{name}.{key} has no effect in this version")
            else:
                self.add_error(
                    line,
                    f"unknown key {_format_for_error(key)} in [{name}]"
                    + _suggest_similar_name(key, self.known.keys_of_table(name)),
                )

    def _read_array_of_tables(self, name: str, value: object) -> None:
        if not isinstance(value, list) or not all(isinstance(element, dict) for element in value):
            self.add_error(self.line_number(*name.split(".")), f"{name} is an array of tables: write [[{name}]]")
            return
        kinds = key_types_of(self.known.elements[name])
        for position, element in self._until_too_many_errors(enumerate(value)):
            self.elements[name].append(self._read_array_element(name, kinds, position, element))

    def _read_array_element(self, name: str, kinds: dict[str, Kind], position: int, element: dict[str, Any]) -> Values:
        values = Values()
        place = (*name.split("."), str(position))
        for key, value in self._until_too_many_errors(element.items()):
            line = self.line_number(*place, key)
            if key in kinds:
                self.validate_and_add_value(values, key, kinds[key], Given(value, self.path, line), f"{name}.{key}")
            else:
                self.add_error(
                    line, f"unknown key {_format_for_error(key)} in [[{name}]]" + _suggest_similar_name(key, list(kinds))
                )
        for each in fields(self.known.elements[name]):
            if each.default is MISSING and each.name not in element:
                expected = kinds[each.name].expected
                self.add_error(self.line_number(*place), f"{name}.{each.name} is missing: expected {expected}")
        return values

    def validate_and_add_value(self, values: Values, key: str, kind: Kind, given: Given, shown: str) -> None:
        """Add a value to `values` if it is valid for its type, else record an error. `shown` is the key's name in errors."""
        try:
            value = kind.accept(given.value)
        except (ValueError, OverflowError):
            found = (
                "something else"
                if kind.secret
                else _format_for_error(given.value) + _format_spelling_hint(key, kind, given.value)
            )
            why = f"{shown}: expected {kind.expected}, found {found}"
            self.problems.append(ConfigError(given.path, int(given.line), why))
        else:
            values[key] = Given(value, given.path, given.line)

    def build_table(self, name: str) -> Any:
        """Return the table as its dataclass, with defaults for missing keys."""
        return self.known.tables[name](**_without_locations(self.given[name]))

    def build_array_of_tables(self, name: str) -> tuple[Any, ...]:
        """Return the array of tables as a tuple of its dataclass, in the order of the file."""
        return tuple(self.known.elements[name](**_without_locations(values)) for values in self.elements[name])

    def line_numbers_by_key(self) -> dict[str, int]:
        """Return a map from each key's dotted name to its line number in the file."""
        return {f"{name}.{key}": int(given.line) for name, values in self.given.items() for key, given in values.items()}

    def line_number(self, *path: str) -> int:
        line = Line(find_key_line(self._lines, *path))
        line.path = self.path
        return line

    def add_error(self, line: int, why: str) -> None:
        self.problems.append(ConfigError(getattr(line, "path", self.path), int(line), why))

    def add_warning(self, line: int, text: str) -> None:
        self.warnings.append(Remark(getattr(line, "path", self.path), int(line), text))


def _format_for_error(value: object) -> str:
    if isinstance(value, dict) or (isinstance(value, list) and any(isinstance(each, dict) for each in value)):
        return "a table"  # it may contain passwords
    try:
        return redact.mask_message(repr(value))[:SHOWN_MOST]
    except ValueError:  # Python refuses to write a very long number in decimal digits
        return "a number with too many digits"


def _format_spelling_hint(key: str, kind: Kind, value: object) -> str:
    """Return how to write the number, flag or list that a text means; otherwise ""."""
    meant = meanings.parse_typed_value(key, kind, value) if isinstance(value, str) and len(value) <= SHOWN_MOST else None
    if isinstance(meant, int | float):
        return f"; write {json.dumps(meant)} without quotes"
    return "" if meant is None else redact.mask_message(f"; write {json.dumps(meant, ensure_ascii=False)}")


def _without_locations(values: Values) -> dict[str, Any]:
    return {key: given.value for key, given in values.items()}


def _suggest_similar_name(word: str, known: list[str]) -> str:
    near = difflib.get_close_matches(word[:SHOWN_MOST], [name for name in known if "." not in name], 1, 0.5)
    return f"; did you mean {near[0]!r}?" if near else ""
