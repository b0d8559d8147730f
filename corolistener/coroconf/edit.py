"""Edits corosync.conf. Each function returns a new Document and leaves all bytes outside the edit unchanged.

New lines copy the format of their neighbours: the indentation, the blanks around colon and brace, and the line ending. Every
result is parsed again before it is returned. The functions raise ConfigError if a line would become too long, or if a value
contains a line break, an opening brace, or leading or trailing blanks.
"""

from collections.abc import Iterable, Sequence

from corolistener.coroconf.lines import BLANKS, Kind, Line
from corolistener.coroconf.tree import Document, Entry, Section, encoded, parse
from corolistener.errors import ConfigError

Edit = tuple[int, int, Sequence[Line]]
"""One edit as (start, end, new lines). The new lines replace the slice `lines[start:end]` of the document."""
Pairs = Iterable[tuple[str, str]]
"""Keys and values of a new section, in file order."""


def set_value(document: Document, section: Section, key: str, value: str) -> Document:
    """Return the document with `key: value` in the section. The value of an existing entry is replaced, or a line is added."""
    return set_values(document, key, ((section, value),))


def set_values(document: Document, key: str, values: Iterable[tuple[Section, str]]) -> Document:
    """Set `key` in several sections, with one value per section. The sections must not be nested. Parses the result once."""
    edits = list[Edit]()
    shown = ""
    for section, value in values:
        entry = section.entry(key)
        if entry is not None and entry.value == value:
            continue
        shown = f"{key}: {value}"
        if entry is not None:
            edits.append((entry.line - 1, entry.line, (_line_with_value(document, entry, value),)))
        else:
            at = section.entries[-1].line if section.entries else section.line
            line = _entry_template(document, section)._replace(
                name=_encode_for_file(document, key), value=_encode_for_file(document, value)
            )
            edits.append((at, at, (line,)))
    return _apply_edits(document, sorted(edits, key=lambda edit: edit[:2]), shown) if edits else document


def replace_value(document: Document, entry: Entry, value: str) -> Document:
    """Return the document with a new value for this entry. If the value does not change, return the same document."""
    if entry.value == value:
        return document
    line = _line_with_value(document, entry, value)
    return _replace_lines(document, entry.line - 1, entry.line, (line,), f"{entry.key}: {value}")


def _line_with_value(document: Document, entry: Entry, value: str) -> Line:
    return document.lines[entry.line - 1]._replace(value=_encode_for_file(document, value))


def remove(document: Document, entry: Entry) -> Document:
    """Return the document without the line of this entry."""
    return _replace_lines(document, entry.line - 1, entry.line, (), entry.key)


def remove_section(document: Document, section: Section) -> Document:
    """Return the document without the section: all lines from its opening to its closing line, including comments."""
    return _replace_lines(document, section.line - 1, section.end, (), section.name)


def add_section(document: Document, parent: Section, name: str, entries: Pairs) -> Document:
    """Return the document with a new section, added after the last section of the same name or at the end of the parent."""
    return add_sections(document, parent, name, (entries,))


def add_sections(document: Document, parent: Section, name: str, sections: Iterable[Pairs]) -> Document:
    """Add several sections of one name, as `add_section` does. Parses the result once."""
    siblings = [sibling for sibling in parent.subsections if sibling.name == name]
    at = siblings[-1].end if siblings else parent.end - 1
    opening = _opening_template(document, parent, siblings)
    model = _entry_template(document, siblings[-1]) if siblings else _first_entry_template(document, opening)
    closing = Line(Kind.CLOSE, opening.before, b"}", b"", b"", opening.after)
    new: list[Line] = []
    for entries in sections:
        body = [
            model._replace(name=_encode_for_file(document, key), value=_encode_for_file(document, value))
            for key, value in entries
        ]
        new += (opening._replace(name=_encode_for_file(document, name)), *body, closing)
    return _replace_lines(document, at, at, new, f"section {name}")


def _replace_lines(document: Document, start: int, end: int, new: Sequence[Line], what: str) -> Document:
    """Replace `document.lines[start:end]` with `new`. The result is parsed again to verify that it reads back as intended."""
    return _apply_edits(document, [(start, end, new)], what)


def _apply_edits(document: Document, edits: Sequence[Edit], what: str) -> Document:
    """Apply the edits, which must be in file order and must not overlap.

    The result is parsed again to verify that it reads back as intended.
    """
    wanted: list[Line] = []
    done = 0
    for start, end, new in edits:
        wanted += document.lines[done:start]
        if wanted and start == len(document.lines) and not wanted[-1].ending:
            wanted[-1] = wanted[-1]._replace(after=wanted[-1].after + _file_line_ending(document))
        wanted += new
        done = end
    wanted += document.lines[done:]
    start = edits[0][0]
    try:
        result = parse(b"".join(line.to_bytes() for line in wanted), document.path)
    except ConfigError as error:
        raise ConfigError(document.path, error.line, f"cannot write {what!r}: {error.why}", error.text) from None
    if [(line.kind, line.name, line.value) for line in result.lines] != [(line.kind, line.name, line.value) for line in wanted]:
        raise ConfigError(document.path, start + 1, f"cannot write {what!r}: corosync would read it differently")
    return result


def _encode_for_file(document: Document, text: str) -> bytes:
    """Encode text for writing to corosync.conf. Raises ConfigError if the text cannot be encoded."""
    try:
        return encoded(text)
    except UnicodeEncodeError:
        raise ConfigError(document.path, 0, f"cannot write {text!r}: it cannot be encoded as UTF-8") from None


def _file_line_ending(document: Document) -> bytes:
    """The line ending of the file's first line, or LF if there is none."""
    return document.lines[0].ending if document.lines and document.lines[0].ending else b"\n"


def _indent_step(document: Document) -> bytes:
    """Return one level of indentation, as used by the first section that has indented content. The default is a tab."""
    for section in (document.root, *(item for item in document.root.walk() if isinstance(item, Section))):
        if section.path and section.items:
            outer = document.lines[section.line - 1].before
            inner = document.lines[section.items[0].line - 1].before
            if inner.startswith(outer) and len(inner) > len(outer):
                return inner[len(outer) :]
    return b"\t"


def _entry_template(document: Document, section: Section) -> Line:
    """Return a line that serves as the formatting template for a new entry in this section.

    The template is the section's last entry. In a section without entries, the template is indented one level deeper than the
    section's opening line.
    """
    if section.entries:
        line = document.lines[section.entries[-1].line - 1]
        between = line.between if line.value else line.between.rstrip(BLANKS) + b" "
        return line._replace(between=between, after=_line_ending_of(document, line))
    if not section.path:
        return Line(Kind.ENTRY, b"", b"", b": ", b"", _file_line_ending(document))
    return _first_entry_template(document, document.lines[section.line - 1])


def _first_entry_template(document: Document, opening: Line) -> Line:
    return Line(Kind.ENTRY, opening.before + _indent_step(document), b"", b": ", b"", _line_ending_of(document, opening))


def _opening_template(document: Document, parent: Section, siblings: Sequence[Section]) -> Line:
    """A template for the opening line of a new section in the parent."""
    if siblings:
        line = document.lines[siblings[-1].line - 1]
        return line._replace(after=_line_ending_of(document, line))
    if not parent.path:
        return Line(Kind.OPEN, b"", b"", b" {", b"", _file_line_ending(document))
    within = document.lines[parent.line - 1]
    return Line(Kind.OPEN, within.before + _indent_step(document), b"", b" {", b"", _line_ending_of(document, within))


def _line_ending_of(document: Document, line: Line) -> bytes:
    """Return only the line ending of `line`, dropping trailing blanks and any bytes after a NUL.

    If the line has no ending, return the ending that the file uses.
    """
    return line.ending or _file_line_ending(document)
