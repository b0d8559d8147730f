"""Preserves ledger data that newer daemon versions add. During a rolling upgrade, all versions share one ledger.

The fields of a ledger row never change. An older daemon would drop a new field. Two ledgers with the same version could then
have different content. New data goes into `later`, by name, or into a row of another kind (`Extra`). An older daemon stores and
forwards such data without interpreting it (design.md#rows).
"""

from dataclasses import dataclass
from enum import Enum
from typing import Self

Later = tuple[tuple[str, str], ...]
"""Extension fields, as pairs of name and JSON text, sorted by name."""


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
        unknown._name_, unknown._value_ = "UNKNOWN", value
        found = cls._value2member_map_.setdefault(value, unknown)
        assert isinstance(found, cls)
        return found
