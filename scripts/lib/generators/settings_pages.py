"""Generates the example file and corolistener.toml(5) from the schema and docs/settings-help.toml."""

import re
import textwrap
import tomllib
from collections.abc import Iterator
from dataclasses import MISSING, Field, fields
from pathlib import Path
from typing import Any, NamedTuple, get_args

from corolistener.logs.pages import escape_roff
from corolistener.settings import redaction, schema
from corolistener.settings.types import LIVE, RESTART, STOP, Trait, key_types_of

TOP = Path(__file__).parents[3]
HELP = TOP / "docs/settings-help.toml"
EXAMPLE, MANUAL = TOP / "conf/corolistener.toml", TOP / "docs/man/corolistener.toml.5"
WIDTH = 128
MEANT_IF_EMPTY = ("database",)
"""The tables whose header is commented out in the example, because it has an effect alone."""


class Incomplete(Exception):
    """The texts of a generated page do not fit the code."""


class Key(NamedTuple):
    """A setting as both pages show it. `value` is its default in TOML, or an example if `instead` says why there is none."""

    name: str
    help: str
    notes: str
    value: str
    instead: str


class Table(NamedTuple):
    name: str
    help: str
    keys: list[Key]


def tables(texts: dict[str, Any]) -> list[Table]:
    """Return all tables with their keys, in the order of the help. Raises Incomplete."""
    classes = schema.TABLES | schema.ELEMENTS
    helped = {name: table for name, table in texts.items() if name not in ("pages", "traits")}
    described = {f"{name}.{key}" for name, table in helped.items() for key in table if key != "help" and "help" in table[key]}
    declared = {f"{name}.{each.name}" for name, table in classes.items() for each in fields(table)}
    for key in sorted(declared ^ described):
        raise Incomplete(f"{key} has no help" if key in declared else f"{key} is not in settings/schema")
    found = []
    for name, table in helped.items():
        by_name = {each.name: each for each in fields(classes[name])}
        keys = [_key(name, classes[name], by_name[key], table[key], texts["traits"]) for key in table if key != "help"]
        found.append(Table(name, table.get("help", ""), keys))
    return found


def _key(table: str, declared: type[Any], field: Field[Any], text: dict[str, Any], traits: dict[str, Any]) -> Key:
    own = get_args(field.type)[-1]
    if not isinstance(own, Trait) or len(own & (LIVE | RESTART | STOP)) != 1:
        raise Incomplete(f"{table}.{field.name} needs exactly one of LIVE, RESTART and STOP in settings/schema")
    labels = [traits[str(each.name)]["label"] for each in own & ~LIVE]
    notes = " ".join([f"Value: {key_types_of(declared)[field.name].expected}.", *labels])
    if field.default is MISSING:
        instead = "required"
    elif "/vmmgr_hooks/" in str(field.default):  # the path depends on the installation
        instead = "default: the shipped hook"
    elif field.default is None or (field.default == () and "example" in text):
        instead = "no default"
    else:
        instead = ""
    if bool(instead) != ("example" in text):
        raise Incomplete(
            f"{table}.{field.name} " + ("needs an example" if instead else "has a default, so it needs no example")
        )
    return Key(field.name, text["help"], notes, _toml(text.get("example", field.default)), instead)


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{name} = {_toml(each)}" for name, each in value.items()) + " }"
    return redaction.format_toml_value(value)


def _paragraphs(text: str) -> Iterator[list[str]]:
    """Yield each paragraph as its text and the items of its list, each on one line."""
    for paragraph in text.strip().split("\n\n"):
        yield [" ".join(part.split()) for part in paragraph.split("\n- ")]


# The example file


def example(texts: dict[str, Any]) -> str:
    """Return the text of conf/corolistener.toml. It sets nothing: each key is a line `#key = value`."""
    blocks = [_comment(texts["pages"]["head"])]
    for table in tables(texts):
        parts = [_comment(table.help)] if table.help else []
        if table.name in schema.ELEMENTS:  # one comment, so that `#timeout_s` is found only in an ordinary table
            parts += [_shown(key, "# ") for key in table.keys]
            blocks.append(f"# [[{table.name}]]\n" + "\n#\n".join(parts))
        else:
            parts += [_shown(key, "#") for key in table.keys]
            header = f"# [{table.name}]" if table.name in MEANT_IF_EMPTY else f"[{table.name}]"
            blocks.append(f"{header}\n" + "\n\n".join(parts))
    return "\n\n".join(blocks) + "\n"


def _shown(key: Key, mark: str) -> str:
    instead = [f"# {key.instead}; an example:"] if key.instead else []
    return "\n".join([_comment(key.help), _wrapped(key.notes, "# ", "# "), *instead, f"{mark}{key.name} = {key.value}"])


def _comment(text: str) -> str:
    paragraphs = (
        "\n".join([_wrapped(first, "# ", "# "), *(_wrapped(item, "# - ", "#   ") for item in items)])
        for first, *items in _paragraphs(text)
    )
    return "\n#\n".join(paragraphs)


def _wrapped(text: str, first: str, later: str) -> str:
    return textwrap.fill(
        text, WIDTH, initial_indent=first, subsequent_indent=later, break_long_words=False, break_on_hyphens=False
    )


# The manual page


def manual(texts: dict[str, Any]) -> str:
    """Return the text of docs/man/corolistener.toml.5."""
    lines = [
        '.\\" Generated by scripts/pages. Edit docs/settings-help.toml instead.',
        '.TH COROLISTENER.TOML 5 "2026-12-27" "corolistener" "File Formats"',
        ".SH NAME\ncorolistener.toml \\- settings of corolistener",
        f".SH SYNOPSIS\n.I {schema.PATH}",
        ".SH DESCRIPTION",
        _roff(texts["pages"]["description"], ".PP"),
    ]
    for table in tables(texts):
        lines.append(f".SS [[{table.name}]]" if table.name in schema.ELEMENTS else f".SS [{table.name}]")
        lines += [_roff(table.help, ".PP")] if table.help else []
        for key in table.keys:
            default = key.instead or f"default: {key.value}"
            lines += [".TP", roff_line(f"`{key.name}` ({default})"), _roff(f"{key.help.strip()}\n\n{key.notes}", ".IP")]
    lines.append(".SH SPECIAL KEYS")
    for name, trait in texts["traits"].items():
        keys = ", ".join(f"`{key}`" for key in schema.KNOWN.keys_with_traits(Trait[name]))
        lines += [".TP", roff_line(trait["label"]), roff_line(trait["help"]), ".IP", ".na", roff_line(keys), ".ad"]
    lines += [".SH SECURITY", _roff(texts["pages"]["security"], ".PP")]
    lines += [".SH SEE ALSO", ".BR corolistener (8),", ".BR corosync.conf (5)"]
    return "\n".join(lines) + "\n"


def _roff(text: str, between: str) -> str:
    paragraphs = []
    for first, *items in _paragraphs(text):
        listed = [".RS", *(f".IP \\(bu 2\n{roff_line(item)}" for item in items), ".RE"] if items else []
        paragraphs.append("\n".join([roff_line(first), *listed]))
    return f"\n{between}\n".join(paragraphs)


def roff_line(text: str) -> str:
    """Return text for man(7). Words in backticks become bold, and neither they nor paths are hyphenated."""
    parts = (f"\\%\\fB{escape_roff(part)}\\fR" if odd % 2 else escape_roff(part) for odd, part in enumerate(text.split("`")))
    return re.sub(r"(?<= )(?=\S*/)(?!\\%)", r"\\%", "".join(parts)).replace("'", "\\(aq")


def pages() -> dict[Path, str]:
    """Return the text of both files. Raises Incomplete, TOMLDecodeError."""
    texts = tomllib.loads(HELP.read_text(encoding="utf-8"))
    return {EXAMPLE: example(texts), MANUAL: manual(texts)}
