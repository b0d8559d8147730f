"""Encodes and decodes ledger rows for storage on disk. Each row is one JSON object.

Different versions can read each other's rows. Missing fields get their default, and data added by later versions is preserved
(core/model/later). The names of the row kinds never change, and neither do the names of fields (wire/names).
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import msgspec

from corolistener.core.model.later import Extra
from corolistener.core.model.rows import Known, Ledger, Maintenance, Panic, Placed, Proven, Rows, Version
from corolistener.ids import NodeId
from corolistener.wire.codec import Codec
from corolistener.wire.names import NAMES


@dataclass(frozen=True, slots=True)
class Owner:
    """The row that records which cluster owns the ledger (`Ledger.cluster` and `Ledger.owned`)."""

    cluster: str
    owned: bool = False


Row = Placed | Known | Proven | Maintenance | Panic | Version | Owner | Extra
KINDS: dict[str, type[Row]] = {
    "placed": Placed,
    "known": Known,
    "proven": Proven,
    "maintenance": Maintenance,
    "panic": Panic,
    "version": Version,
    "owner": Owner,
    "extra": Extra,
}
FIRST_KINDS = {"excused": "maintenance"}
"""Kinds as the first release named them, each with its name of today. They are read, and never written."""
_NAMES = {kind: name for name, kind in KINDS.items()}
_CODECS: dict[str, Codec[Row]] = {
    name: Codec(kind, msgspec.json, {**NAMES, Owner: "cluster owned"}) for name, kind in KINDS.items()
}
HEARD = Codec(tuple[tuple[NodeId, Version], ...], msgspec.json, NAMES)
"""The ledger versions that other nodes have stored."""
COUNTED = Codec(tuple[str, Version], msgspec.json, NAMES)
"""The serial number of a ledger file, and the last version that was written to it."""


def key_of(row: Row) -> str:
    """Return the key that identifies a row within its kind; '' if the kind has only one row."""
    match row:
        case Placed():
            return row.vm.name
        case Known() | Proven() | Maintenance():
            return str(row.node)
        case Extra():
            return f"{row.kind} {row.key}"
        case Panic() | Version() | Owner():
            return ""


def encode(row: Row) -> tuple[str, str, str]:
    """Return (kind, key, text) of a row."""
    kind = _NAMES[type(row)]
    return kind, key_of(row), _CODECS[kind].encode(row).decode()


def decode(kind: str, key: str, text: str) -> Row:
    """Decode a row from the output of `encode`. Raises ValueError for any other input."""
    kind = FIRST_KINDS.get(kind, kind)
    if kind not in _CODECS:
        raise ValueError(f"{kind!r} is not a known kind of row")
    row = _CODECS[kind].decode(text)
    if key_of(row) != key:
        raise ValueError(f"the row {kind} {key!r} is about {key_of(row)!r}")
    return row


def rows_to_write(rows: Rows) -> Iterator[Row]:
    """Yield the new and updated rows of a ledger change, or all rows of a whole ledger."""
    yield from rows.placed
    yield from rows.known
    yield from rows.proven
    yield from rows.maintenance
    yield from (each for each in rows.extras if each.text)
    if rows.panic is not None:
        yield rows.panic
    if rows.cluster:
        yield Owner(rows.cluster, rows.owned)


def keys_to_delete(rows: Rows) -> Iterator[tuple[str, str]]:
    """Yield (kind, key) for each row that a ledger change removes. Removals are applied before the change's new rows."""
    for name in rows.forgotten:
        yield "placed", name
    for node in rows.dismissed:
        yield from ((kind, str(node)) for kind in ("known", "proven", "maintenance"))
    for node in rows.voided:
        yield "proven", str(node)
    for node in rows.recalled:
        yield "maintenance", str(node)
    if rows.calm:
        yield "panic", ""
    for extra in rows.extras:
        yield "extra", key_of(extra)


def assemble_ledger(found: Iterable[Row]) -> tuple[Version, Rows]:
    """Assemble a ledger from rows, which may be in any order, and return the ledger's version and content."""
    version = Version()
    panic = None
    owner = Owner("")
    placed = list[Placed]()
    known = list[Known]()
    proven = list[Proven]()
    maintenance = list[Maintenance]()
    extras = list[Extra]()
    for row in found:
        match row:
            case Version():
                version = row
            case Panic():
                panic = row
            case Owner():
                owner = row
            case Placed():
                placed.append(row)
            case Known():
                known.append(row)
            case Proven():
                proven.append(row)
            case Maintenance():
                maintenance.append(row)
            case Extra():
                extras.append(row)
    ledger = Ledger()
    ledger.apply_rows(
        Rows(
            tuple(placed),
            tuple(known),
            tuple(proven),
            panic=panic,
            maintenance=tuple(maintenance),
            cluster=owner.cluster,
            owned=owner.owned,
            extras=tuple(extras),
        )
    )
    return version, ledger.all_rows()
