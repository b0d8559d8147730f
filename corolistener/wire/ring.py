"""Encodes and decodes ring messages. A message consists of two magic bytes, the protocol version, the type and a msgpack body.

Unknown fields are ignored and missing fields get their default, so different versions can communicate. An unknown type, an
invalid field or a truncated message raises PeerError, and never another exception. Type numbers never change, and neither do
the names of fields (wire/names).
"""

from dataclasses import replace
from functools import lru_cache
from typing import Any, get_args

import msgspec

from corolistener.core.model import edits, reports
from corolistener.core.protocol import drill, messages, mirrors, requests
from corolistener.errors import PeerError
from corolistener.ids import NodeId
from corolistener.wire import names, parts
from corolistener.wire.codec import Codec
from corolistener.wire.parts import Part

MAGIC = b"CL"
VERSION = 1
MOST = 1_000_000
"""Maximum size of one frame in bytes. CPG accepts about 1 MiB."""

TYPES: dict[int, type[messages.Message]] = {
    1: messages.Hello,
    2: messages.Heartbeat,
    3: messages.Released,
    4: messages.Absent,
    5: messages.Farewell,
    6: messages.Verdict,
    8: messages.Refused,
    9: messages.Offer,
    10: messages.ConfigRequest,
    11: messages.ConfigContent,
    12: messages.Stored,
    13: messages.Unstored,
    14: messages.Committed,
    15: messages.Withdrawn,
    16: reports.Inventory,
    17: messages.Term,
    18: messages.Append,
    19: messages.Confirm,
    20: messages.Alarm,
    22: messages.Granted,
    23: messages.Definition,
    24: messages.DefinitionRequest,
    140: reports.InventoryChange,
    141: messages.Definitions,
    31: messages.OpenLedger,
    36: messages.PingRequest,
    37: messages.PingResult,
    32: messages.Recover,
    38: messages.VolumeReport,
    40: messages.DutiesReleased,
    41: messages.Able,
    50: messages.DatabaseReport,
    60: messages.DiskReport,
    70: messages.HostReport,
    71: messages.PoolInvalid,
    110: messages.SettingsOffer,
    111: messages.SettingsVote,
    112: messages.SettingsReport,
    150: drill.DrillOrder,
    151: drill.DrillEcho,
    160: mirrors.MirrorReport,
}
PROPOSED = 7
FORWARDED = 21
PART = 30
HIDDEN = 201
"""The type of a message that contains another type and its body (`hide`)."""
HIDDEN_BY_PREVIOUS = 200
"""The same type from 0.8.0."""
PART_HEAD = MAGIC + bytes((VERSION, PART))
CHANGES: dict[int, type[edits.Change]] = {
    1: edits.PushText,
    2: edits.RevertTo,
    3: edits.AddNode,
    4: edits.EditNode,
    5: edits.RemoveNode,
    6: edits.SetPriorities,
    7: edits.BumpVersion,
    8: edits.AddNodes,
}
REQUESTS: dict[int, type[requests.OperatorRequest]] = {cls.wire.number: cls for cls in get_args(requests.OperatorRequest)}
assert len(REQUESTS) == len(get_args(requests.OperatorRequest)), "two requests have the same number"
_NUMBERS = {cls: number for number, cls in TYPES.items()}
_CHANGE_NUMBERS = {cls: number for number, cls in CHANGES.items()}
_STRICT = msgspec.msgpack.Encoder()
_CODECS: dict[type, Codec[Any]] = {
    cls: Codec(cls, msgspec.msgpack, names.NAMES) for cls in (*_NUMBERS, *_CHANGE_NUMBERS, *REQUESTS.values())
}
_PROPOSAL = msgspec.msgpack.Decoder(tuple[int, int, msgspec.Raw])
_FORWARDED = msgspec.msgpack.Decoder(tuple[int, int, msgspec.Raw, str])


def _encode_msgpack(value: object) -> bytes:
    """Encode as msgpack. Invalid Unicode in strings, which can come from files or program output, is replaced with `?`."""
    try:
        return _STRICT.encode(value)
    except UnicodeEncodeError:
        return _STRICT.encode(_with_valid_unicode(msgspec.to_builtins(value, builtin_types=(bytes,))))


def _with_valid_unicode(value: Any) -> Any:
    match value:
        case str():
            return replace_invalid_unicode(value)
        case dict():
            return {key: _with_valid_unicode(each) for key, each in value.items()}
        case list() | tuple():
            return [_with_valid_unicode(each) for each in value]
        case _:
            pass
    return value


def replace_invalid_unicode(text: str) -> str:
    """Return the text with `?` in place of everything that is not valid Unicode."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def encode(message: messages.Message) -> bytes:
    """Encode a message of any length. Raises a msgspec error if the message contains a value that cannot be encoded."""

    def encode_fields(value: object) -> bytes:
        return _encode_msgpack(_CODECS[type(value)].to_encodable(value))

    if isinstance(message, messages.Proposed):
        number = PROPOSED
        kind = _CHANGE_NUMBERS[type(message.change)]
        body = _encode_msgpack((message.request, kind, msgspec.Raw(encode_fields(message.change))))
    elif isinstance(message, messages.RequestForwarded):
        number = FORWARDED
        kind = message.body.wire.number
        body = _encode_msgpack((message.request, kind, msgspec.Raw(encode_fields(message.body)), message.by))
    else:
        number = _NUMBERS[type(message)]
        body = encode_fields(message)
    return MAGIC + bytes((VERSION, number)) + body


def hide(message: messages.Message) -> bytes:
    """Encode a message so that no daemon below `REFUSES_SINCE` can use it (safety rule 57).

    - A Hello stays readable, so that they keep the sender in their view.
    - `Absent` stays readable, so that they end a round of Hellos when the sender does.
    - A heartbeat names a ring that cannot exist. It shows that the sender lives, but confirms no lease and no commit.
    - Any other message gets a type that they do not know.

    The previous release undoes its own way of hiding. So each rise of `OLDEST_MEMBER` needs another way.
    """
    if isinstance(message, messages.Hello | messages.Absent):
        return encode(message)
    if isinstance(message, messages.Heartbeat):
        return encode(_with_other_representative(message))
    return MAGIC + bytes((VERSION, HIDDEN)) + encode(message)[3:]


def _with_other_representative(beat: messages.Heartbeat) -> messages.Heartbeat:
    return replace(beat, ring=replace(beat.ring, node=NodeId(-beat.ring.node)))


def decode(data: bytes, sender: NodeId) -> messages.Message | Part:
    """Decode `data` as a message or as one part of a long message. Raises PeerError if the data is invalid."""
    if data[3:4] in (bytes((HIDDEN,)), bytes((HIDDEN_BY_PREVIOUS,))):
        data = data[:3] + data[4:]
    message = decode_unhidden(data, sender)
    if isinstance(message, messages.Heartbeat) and message.ring.node < 0:
        return _with_other_representative(message)
    if isinstance(message, messages.Heartbeat) and message.ring.seq < 0:  # 0.8.0 hides its first heartbeats so
        return replace(message, ring=replace(message.ring, seq=-message.ring.seq))
    return message


def decode_unhidden(data: bytes, sender: NodeId) -> messages.Message | Part:
    """Decode `data` without undoing `hide`, as a daemon below `REFUSES_SINCE` does. Raises PeerError."""
    if len(data) < 4 or data[:2] != MAGIC:
        raise PeerError(sender, f"not a message of ours ({len(data)} bytes)")
    if data[2] != VERSION:
        raise PeerError(sender, f"protocol version {data[2]}, this is {VERSION}")
    if data[3] == PART:
        return parts.decode_part(data[4:], sender)
    try:
        if data[3] == PROPOSED:
            return _decode_proposed(data[4:])
        if data[3] == FORWARDED:
            return _decode_forwarded(data[4:])
        if data[3] not in TYPES:
            raise PeerError(sender, f"message type {data[3]} is unknown")
        message: messages.Message = _CODECS[TYPES[data[3]]].decode(data[4:])
        return _intern_reports(message) if isinstance(message, reports.Inventory) else message
    except (msgspec.DecodeError, ValueError, RecursionError, OverflowError) as error:
        raise PeerError(sender, f"message type {data[3]}: {error}") from None


def _intern_reports(inventory: reports.Inventory) -> reports.Inventory:
    """Return the inventory with equal VM reports replaced by one shared object, to save memory.

    Most reports are duplicates: a node resends all its reports whenever one instance changes, and the journal keeps hundreds of
    inventories.
    """
    return replace(inventory, instances=tuple(map(_intern_report, inventory.instances)))


@lru_cache(maxsize=4096)
def _intern_report(report: reports.Report) -> reports.Report:
    """Return one shared object for all equal VM reports (interning)."""
    return report


def _decode_proposed(body: bytes) -> messages.Proposed:
    request, kind, raw = _PROPOSAL.decode(body)
    if kind not in CHANGES:
        raise ValueError(f"change type {kind} is unknown")
    return messages.Proposed(request, _CODECS[CHANGES[kind]].decode(raw))


def _decode_forwarded(body: bytes) -> messages.RequestForwarded:
    request, kind, raw, by = _FORWARDED.decode(body)
    if kind not in REQUESTS:
        raise ValueError(f"request type {kind} is unknown")
    return messages.RequestForwarded(request, _CODECS[REQUESTS[kind]].decode(raw), by)
