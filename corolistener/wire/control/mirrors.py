"""Parses the control verb `mirror`."""

import re
from typing import Annotated

from msgspec import Meta, Struct

from corolistener.core.model.mirrors import NAME, SIZE_LEAST, SIZE_MOST, SIZE_UNIT
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.wire.control.arguments import Frame
from corolistener.wire.control.fields import NodeNumber, parse_args, require

NAME_RULE = "1 to 48 letters, digits, - and _, beginning with a letter or digit"
LVM_RESERVED = re.compile(r"_([ctv]data|[cirt]meta|(c|i|wc)orig|cpool|cvol|[mr]image|mlog|pmspare|vorigin)")
ID = re.compile(r"[0-9a-f]{16}")
SOURCE_MOST = 500
"""The bytes of an image's path. The ledger and each status contain it."""


class _MirrorArgs(Struct):
    action: MirrorVerb
    name: str
    id: str

    def __post_init__(self) -> None:
        require(NAME.fullmatch(self.name), "name", NAME_RULE, self.name)
        require(ID.fullmatch(self.id), "id", "16 hexadecimal digits in lower case", self.id)
        if self.action is MirrorVerb.CREATE and (reserved := LVM_RESERVED.search(self.name)):
            raise RequestRefused("bad-request", f"name: LVM reserves names with {reserved[0]}; choose another")


class _CopyArgs(Struct):
    node: NodeNumber


class _SizeArgs(Struct):
    size: Annotated[int, Meta(ge=SIZE_LEAST, le=SIZE_MOST, multiple_of=SIZE_UNIT)]


class _CreateArgs(_SizeArgs):
    peer: NodeNumber | None = None
    degraded: bool = False
    snapshots: int = 0
    source: str = ""

    def __post_init__(self) -> None:
        room = self.size - SIZE_LEAST
        require(0 <= self.snapshots <= room, "snapshots", f"a whole number from 0 to {room}", self.snapshots)
        is_path = self.source.isprintable() and self.source[:1] in ("", "/") and len(self.source.encode()) <= SOURCE_MOST
        require(is_path, "source", f"a printable absolute path of at most {SOURCE_MOST} bytes", self.source)


def parse_mirror_request(args: Frame, me: NodeId) -> MirrorRequest:
    """Return the request that was made on the node `me`. Raises RequestRefused `bad-request`."""
    mirror = parse_args(args, _MirrorArgs)
    head = (mirror.action, mirror.name, mirror.id)
    match mirror.action:
        case MirrorVerb.CREATE:
            new = parse_args(args, _CreateArgs)
            return MirrorRequest(*head, new.size, me, new.peer or NodeId(0), new.source, new.degraded, new.snapshots)
        case MirrorVerb.FILLED:
            return MirrorRequest(*head, node=me)
        case MirrorVerb.GROW:
            return MirrorRequest(*head, parse_args(args, _SizeArgs).size)
        case MirrorVerb.DISCARD | MirrorVerb.OFFLINE:
            return MirrorRequest(*head, node=parse_args(args, _CopyArgs).node)
        case MirrorVerb.REMOVE | MirrorVerb.REPAIR | MirrorVerb.VERIFY | MirrorVerb.CANCEL_VERIFY:
            return MirrorRequest(*head)
