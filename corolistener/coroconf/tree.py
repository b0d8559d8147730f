"""corosync.conf as a lossless tree: sections and entries, with all lines of the file, including comments.

`parse` accepts the same structure and names as the parser of corosync 3.1.7. Otherwise `parse` raises an error that shows the
file name, the line number and the line. The module `accept` checks single values, and `validate` checks the whole file. A
Document is immutable; the module `edit` creates changed copies.

Names are paths as in cmap: `totem.config_version`, `nodelist.node`. A section written as `totem.interface { }` is the same as
`interface { }` inside `totem { }`. If a key is set twice, the later value applies.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from corolistener.coroconf.lines import Kind, Line, Refused, cut, read, remark, strange, wrong_encoding
from corolistener.errors import ConfigError

PATH_BYTES = 254
"""Maximum length of a full name (`path.name`) in bytes. With its terminating NUL, it must fit into
ICMAP_KEYNAME_MAXLEN (255)."""
KEY_BYTES_MIN = 3
"""Minimum length of a cmap key."""
KEY_CHARACTERS = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-/:")
"""The characters that a cmap key may contain (exec/icmap.c)."""


def decoded(raw: bytes) -> str:
    """Decode bytes of the file. Invalid UTF-8 bytes become surrogates, which the function `encoded` converts back."""
    return raw.decode("utf-8", "surrogateescape")


def encoded(text: str) -> bytes:
    """The inverse of `decoded`."""
    return text.encode("utf-8", "surrogateescape")


class Entry(NamedTuple):
    """A key and its value. `line` is 1-based. `path` is the key's full name."""

    path: str
    key: str
    value: str
    line: int


class Section(NamedTuple):
    """A section of corosync.conf. `line` and `end` are the 1-based numbers of its opening and closing lines.

    The root section stands for the whole file. Its path is "", and in a file of n lines it spans lines 0 to n+1.
    """

    path: str
    name: str
    line: int
    end: int
    items: tuple["Entry | Section", ...]

    @property
    def entries(self) -> tuple[Entry, ...]:
        """The section's own entries in file order, without those of its subsections."""
        return tuple(item for item in self.items if isinstance(item, Entry))

    @property
    def subsections(self) -> tuple["Section", ...]:
        """The sections directly inside this one, in file order."""
        return tuple(item for item in self.items if isinstance(item, Section))

    def entry(self, key: str) -> Entry | None:
        """Return the section's last entry with this key. Only the last entry takes effect."""
        return next((entry for entry in reversed(self.entries) if entry.key == key), None)

    def get(self, key: str) -> str | None:
        """The effective value of the key in this section, None if it is not set."""
        entry = self.entry(key)
        return None if entry is None else entry.value

    def walk(self) -> Iterator["Entry | Section"]:
        """All entries and sections inside this section, at any depth, in file order. A section comes before its contents."""
        for item in self.items:
            yield item
            if isinstance(item, Section):
                yield from item.walk()


class Document(NamedTuple):
    """A parsed corosync.conf.

    - `path`: the file name to show in messages.
    - `lines`: all lines of the file; line n is `lines[n - 1]`.
    - `root`: the tree of sections and entries.
    - `last`, `by_path`: indexes for fast lookup, because some checks look up a path once for each node of the nodelist.
      Without them, each lookup searches the tree.
    """

    path: str
    lines: tuple[Line, ...]
    root: Section
    last: Mapping[str, Entry] = {}
    """The last entry for each key path. If a key is set more than once, the last entry takes effect."""
    by_path: Mapping[str, tuple[Section, ...]] = {}
    """The sections of each path, in file order."""

    def to_bytes(self) -> bytes:
        """The file, byte for byte."""
        return b"".join(line.to_bytes() for line in self.lines)

    def entries(self) -> Iterator[Entry]:
        """All entries of the file, in file order."""
        return (item for item in self.root.walk() if isinstance(item, Entry))

    def sections(self, path: str) -> tuple[Section, ...]:
        """All sections of this path, in file order; an empty tuple if there are none."""
        if self.by_path:
            return self.by_path.get(path, ())
        return tuple(item for item in self.root.walk() if isinstance(item, Section) and item.path == path)

    def entry(self, path: str) -> Entry | None:
        """Return the last (effective) entry for `path`, or None if the key is not set."""
        return (self.last or {each.path: each for each in self.entries()}).get(path)

    def get(self, path: str) -> str | None:
        """The effective value of `path`, None if it is not set."""
        entry = self.entry(path)
        return None if entry is None else entry.value

    def integer(self, path: str, least: int = 0, most: int = 2**32 - 1) -> int | None:
        """The effective value of `path` as an integer, None if not set. Raises ConfigError if it is outside the range."""
        entry = self.entry(path)
        return None if entry is None else integer(self, entry, least, most)

    def refuse(self, line: int, why: str) -> ConfigError:
        """Return a ConfigError for the given line, or for the whole file if `line` is 0.

        If the line's value has a trailing comment or quotes, the message points that out as the likely cause.
        """
        if not 0 < line <= len(self.lines):
            return ConfigError(self.path, line, why)
        shown = self.lines[line - 1]
        hint = remark(shown.value)
        return ConfigError(self.path, line, why if hint in why else why + hint, decoded_for_message(shown.to_bytes()))


def integer(document: Document, entry: Entry, least: int, most: int) -> int:
    """Return the entry's value as an integer. Raises ConfigError if the value is not a decimal number in the allowed range."""
    value = entry.value
    if value.isascii() and value.isdigit() and len(value) <= 20 and least <= int(value) <= most:
        return int(value)
    raise document.refuse(entry.line, f"{entry.key} must be a number from {least} to {most}")


def decoded_for_message(raw: bytes) -> str:
    """Return a line for an error message: cut to 200 characters, and with invalid UTF-8 bytes replaced."""
    return raw.decode("utf-8", "replace").rstrip("\r\n")[:200]


def parse(data: bytes, path: str = "corosync.conf") -> Document:
    """Parse the file's bytes. Raises ConfigError, with line and text, if corosync's parser would refuse them."""
    try:
        return _build_document(data, path)
    except ConfigError:
        if why := wrong_encoding(data):
            raise ConfigError(path, 1, why) from None
        raise


def _build_document(data: bytes, path: str) -> Document:
    builder = _Builder(path)
    start = 0
    for raw in cut(data):
        start += len(raw)
        try:
            builder.add_line(read(raw, last=start == len(data)))
        except Refused as refused:
            raise ConfigError(path, len(builder.lines) + 1, str(refused), decoded_for_message(raw)) from None
    return builder.build_document()


class _Open:
    """A section whose closing brace has not been read yet."""

    def __init__(self, path: str, name: str, line: int) -> None:
        self.path = path
        self.name = name
        self.line = line
        self.items: list[Entry | Section] = []

    def child_path(self, name: str) -> str:
        """Return the full path of the key or subsection `name` of this section."""
        return f"{self.path}.{name}" if self.path else name


class _Builder:
    """Builds the tree line by line."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.lines: list[Line] = []
        self.open = [_Open("", "", 0)]
        self.last: dict[str, Entry] = {}
        self.sections: dict[str, list[Section]] = {}

    def add_line(self, line: Line) -> None:
        """Add one line. Raises Refused."""
        if line.kind is Kind.OPEN:
            self._open_section(decoded(line.name))
        elif line.kind is Kind.ENTRY:
            self._add_entry(decoded(line.name), decoded(line.value))
        elif line.kind is Kind.CLOSE:
            self._close_section()
        self.lines.append(line)

    def build_document(self) -> Document:
        """Return the finished tree. Raises ConfigError if a section is not closed."""
        if len(self.open) > 1:
            section = self.open[-1]
            text = decoded_for_message(self.lines[section.line - 1].to_bytes())
            raise ConfigError(self.path, section.line, "this section is never closed", text)
        root = Section("", "", 0, len(self.lines) + 1, tuple(self.open[0].items))
        by_path = {path: tuple(sections) for path, sections in self.sections.items()}
        return Document(self.path, tuple(self.lines), root, self.last, by_path)

    def _open_section(self, name: str) -> None:
        within = self.open[-1]
        _validate_path_length(within.path, name)
        self.open.append(_Open(within.child_path(name), name, len(self.lines) + 1))

    def _add_entry(self, key: str, value: str) -> None:
        within = self.open[-1]
        _validate_path_length(within.path, key)
        path = within.child_path(key)
        _validate_key_name(path)
        self.last[path] = entry = Entry(path, key, value, len(self.lines) + 1)
        within.items.append(entry)

    def _close_section(self) -> None:
        if len(self.open) == 1:
            raise Refused("a closing brace without a section to close")
        done = self.open.pop()
        section = Section(done.path, done.name, done.line, len(self.lines) + 1, tuple(done.items))
        self.open[-1].items.append(section)
        # This list stays in file order: sections with the same path cannot nest, so they close in the order in which they open.
        self.sections.setdefault(section.path, []).append(section)


def _validate_path_length(path: str, name: str) -> None:
    if len(encoded(path)) + len(encoded(name)) + 1 > PATH_BYTES:
        raise Refused(f"the full name, including its section path, is longer than {PATH_BYTES - 1} bytes")


def _validate_key_name(path: str) -> None:
    raw = encoded(path)
    if len(raw) < KEY_BYTES_MIN:
        raise Refused(f"a key outside a section needs at least {KEY_BYTES_MIN} characters")
    if not KEY_CHARACTERS.issuperset(raw):
        why = "the key and its section names may contain only letters, digits and . _ - / :"
        raise Refused(why + (strange(raw) or strange(raw.rpartition(b".")[2])))
