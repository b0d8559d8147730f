"""Splits one line of corosync.conf into pieces, exactly as corosync 3.1.7 reads it (exec/coroparse.c, parse_section).

Joining the five pieces of a `Line` restores the original bytes. corosync uses only `name` and `value`. Its parsing rules are:

- corosync reads with fgets into a 512-byte buffer. So a line has at most 510 bytes before its newline, including any CR.
- A line is a C string, so it ends at a NUL byte. corosync then finds no newline, and rejects the line as too long. There are
  two exceptions: a last line without a newline is accepted, and a line that starts with NUL counts as blank.
- One carriage return before the newline belongs to the line ending. Blanks and tabs before it are removed.
- `#` starts a comment only if it is the first non-blank byte of the line. A `#` in a value is part of the value.
- A line with `{` opens a section. Otherwise, a line with `:` sets a key. Otherwise, a line with `}` closes a section.
- Nothing may follow `{`. A closing `}` must be alone on its line. A value may be empty and may contain `:`, `}` and `#`.
- Trailing colons are removed from a section name (`totem: {` opens `totem`). The first byte of the name is never removed.

Later versions of corosync differ in two ways. They treat the byte 0xA0 as a blank, which damages some UTF-8 letters. They also
reject an empty key.
"""

import codecs
import re
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

BLANKS = b" \t"
COMMENT = re.compile(rb"(^|[ \t])(#|//|;)|;$")
"""Matches text that looks like a comment after a value or a brace."""
OTHER_COMMENT = re.compile(rb"(;|//|/\*|--|<!|!)")
"""Matches comment markers of other file formats, such as `;` and `//`, which corosync does not support."""
READ_BYTES = 511
"""The maximum number of bytes that one fgets of corosync reads, including the newline."""


class Kind(Enum):
    """How corosync interprets a line."""

    BLANK = "blank or comment"
    OPEN = "section start"
    ENTRY = "key and value"
    CLOSE = "section end"


class Refused(ValueError):
    """The line is not valid; str() is the reason. The parser adds the line number and raises ConfigError."""


class Line(NamedTuple):
    """One line of corosync.conf, split into pieces. `before + name + between + value + after` gives the original bytes."""

    kind: Kind
    before: bytes
    name: bytes
    between: bytes
    value: bytes
    after: bytes

    def to_bytes(self) -> bytes:
        """The line as it is in the file, including its ending."""
        return self.before + self.name + self.between + self.value + self.after

    @property
    def ending(self) -> bytes:
        """The line ending: CR LF or LF, or b"" for a last line without a newline."""
        if self.after.endswith(b"\r\n"):
            return b"\r\n"
        return b"\n" if self.after.endswith(b"\n") else b""


def remark(raw: bytes) -> str:
    """Return a hint for an error message if `raw` contains a comment or is quoted, else "".

    `raw` is a value, or the text after a brace.
    """
    if COMMENT.search(raw):
        return "; a comment needs a line of its own, which begins with #"
    quoted = len(raw) > 1 and raw[:1] == raw[-1:] and raw[:1] in b"\"'"
    return "; corosync treats quotes as part of the value: remove them" if quoted else ""


def strange(name: bytes) -> str:
    """Return a hint if a line or a key uses the syntax of another file format; otherwise ""."""
    if OTHER_COMMENT.match(name):
        return "; a comment begins with #"
    if name.startswith(codecs.BOM_UTF8):
        return "; the line begins with a byte order mark: remove it"
    return "; write it as `key: value`" if b"=" in name else ""


def wrong_encoding(data: bytes) -> str:
    """Return the reason if an editor has saved the file in a form that corosync cannot read; otherwise ""."""
    if data.startswith(codecs.BOM_UTF8):
        return "the file begins with a byte order mark: save it without one"
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or re.match(rb"\0?(?:[^\0]\0){4}", data):
        return "the file is in UTF-16: save it as UTF-8, without a byte order mark"
    return "the lines end with CR: save the file with LF line ends" if b"\r" in data[:-1] and b"\n" not in data else ""


def cut(data: bytes) -> Iterator[bytes]:
    """Yield the pieces of `data` that successive calls of fgets return."""
    start = 0
    while start < len(data):
        newline = data.find(b"\n", start, start + READ_BYTES)
        end = newline + 1 if newline >= 0 else min(start + READ_BYTES, len(data))
        yield data[start:end]
        start = end


def read(raw: bytes, last: bool) -> Line:
    """Split the line `raw` into pieces. `last` is True for the file's last line. Raises Refused if corosync would reject it."""
    string = raw.split(b"\0", 1)[0]
    at_end = last and not raw.endswith(b"\n") and len(raw) < READ_BYTES
    if string and not string.endswith(b"\n") and not at_end:
        raise Refused(f"line too long (corosync reads {READ_BYTES - 1} bytes at most), or it contains a NUL byte")
    text = string.removesuffix(b"\n").removesuffix(b"\r").rstrip(BLANKS)
    bare = text.lstrip(BLANKS)
    if not bare or bare.startswith(b"#"):
        return Line(Kind.BLANK, b"", b"", b"", b"", raw)
    before = text[: len(text) - len(bare)]
    after = raw[len(text) :]
    if b"{" in bare:
        return _parse_opening_line(before, bare, after)
    if b":" in bare:
        return _parse_entry_line(before, bare, after)
    if b"}" in bare:
        if bare != b"}":
            raise Refused("extra characters before or after the closing brace" + remark(bare.partition(b"}")[2]))
        return Line(Kind.CLOSE, before, bare, b"", b"", after)
    raise Refused("neither a section's start or end nor a key with a colon" + strange(bare))


def _parse_opening_line(before: bytes, bare: bytes, after: bytes) -> Line:
    head, _, rest = bare.partition(b"{")
    name = head[:1] + head[1:].rstrip(BLANKS + b":")
    if not name:
        raise Refused("a section without a name before its opening brace")
    if rest:
        raise Refused("extra characters after the opening brace" + remark(rest))
    return Line(Kind.OPEN, before, name, bare[len(name) :], b"", after)


def _parse_entry_line(before: bytes, bare: bytes, after: bytes) -> Line:
    head, colon, rest = bare.partition(b":")
    name = head.rstrip(BLANKS)
    value = rest.lstrip(BLANKS)
    if not value:  # keep the blanks after the colon in `between`, so that a value that is set later follows them
        rest = after[: len(after) - len(after.lstrip(BLANKS))]
        after = after.lstrip(BLANKS)
    between = head[len(name) :] + colon + rest[: len(rest) - len(value)]
    return Line(Kind.ENTRY, before, name, between, value, after)
