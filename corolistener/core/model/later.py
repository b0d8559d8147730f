"""Preserves ledger data that newer daemon versions add. During a rolling upgrade, all versions share one ledger.

The fields of a ledger row never change. An older daemon would drop a new field. Two ledgers with the same version could then
have different content. New data goes into `later`, by name, or into a row of another kind (`Extra`). An older daemon stores and
forwards such data without interpreting it.

A codec that keeps unknown fields would read each row twice, while `later` costs seven bytes. Unknown enum values are preserved
too (`OpenEnum`): a proof of an unknown kind is accepted, and a VM in an unknown state counts as neither running nor suspended.
wire/later converts the typed fields, and tests/released/test_later.py has the exact bytes.
"""

from collections.abc import Collection
from dataclasses import Field, dataclass, replace
from enum import Enum
from typing import Any, ClassVar, NamedTuple, Protocol, Self, TypeVar

Later = tuple[tuple[str, str], ...]
"""Extension fields, as pairs of name and JSON text, sorted by name. Those of a VM and of its row are typed instead
(`VmLater`, `RowLater`), and wire/later converts them."""


class AsWritten(NamedTuple):
    """What the typed fields of a `later` would not reproduce. It is written back as it came, and no decision reads a text.

    - `unknown`: the pairs whose keys this release does not know.
    - `texts`: by field, a text that is damaged, or has more elements or another spelling. It lasts until the field is set.
    - `pairs`: all pairs, if they were unsorted or repeated a key. They last until any field is set.
    """

    unknown: Later = ()
    texts: Later = ()
    pairs: Later = ()


class Typed(Protocol):
    """`VmLater` or `RowLater`."""

    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]

    @property
    def written(self) -> AsWritten: ...


T = TypeVar("T", bound=Typed)


def with_fields(later: T, **fields: object) -> T:
    """Return `later` with these fields set. Unlike `replace`, this drops the texts that were kept for them."""
    written = later.written
    if written.texts or written.pairs:
        written = AsWritten(written.unknown, tuple(each for each in written.texts if each[0] not in fields))
    return replace(later, written=written, **fields)


def has_stored_field(later: Typed, field: str) -> bool:
    """Return whether anything is stored for a field whose default is None, even a text that cannot be read."""
    return getattr(later, field) is not None or field in dict(later.written.texts)


def with_inherited_fields(new: T, old: T, fields: Collection[str]) -> T:
    """Return `new` with these fields of `old`, and with the unknown keys that only `old` has."""
    written = new.written
    if any(written) or any(old.written):
        unknown = dict(old.written.unknown) | dict(new.written.unknown)
        texts = [each for each in new.written.texts if each[0] not in fields]
        texts += [each for each in old.written.texts if each[0] in fields]
        written = AsWritten(tuple(sorted(unknown.items())), tuple(sorted(texts)))
    return replace(new, written=written, **{name: getattr(old, name) for name in fields})


@dataclass(frozen=True, slots=True)
class Extra:
    """A row of a kind that this version does not know. An empty `text` removes the row from the ledger."""

    kind: str
    key: str
    text: str = ""


class OpenEnum(Enum):
    """An enum that accepts unknown values, which newer daemons may send. Each unknown value becomes a new enum member that
    differs from all known members and is forwarded unchanged."""

    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        if not isinstance(value, str):
            return None
        unknown = object.__new__(cls)
        unknown._name_ = "UNKNOWN"
        unknown._value_ = value
        found = cls._value2member_map_.setdefault(value, unknown)
        assert isinstance(found, cls)
        return found
