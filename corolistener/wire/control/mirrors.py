"""Parses the control verb `mirror`."""

import re

from corolistener.core.model.mirrors import NAME, SIZE_LEAST, SIZE_MOST, SIZE_UNIT
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.wire.control.arguments import Frame, format_for_error, parse_bool, parse_choice, parse_node_id, parse_number

NAME_RULE = "1 to 48 letters, digits, - and _, beginning with a letter or digit"
LVM_RESERVED = re.compile(r"_([ctv]data|[cirt]meta|(c|i|wc)orig|cpool|cvol|[mr]image|mlog|pmspare|vorigin)")
ID = re.compile(r"[0-9a-f]{16}")
SOURCE_MOST = 500
"""The bytes of an image's path. The ledger and each status contain it."""


def parse_mirror_request(args: Frame, me: NodeId) -> MirrorRequest:
    """Return the request that was made on the node `me`. Raises RequestRefused `bad-request`."""
    verb = MirrorVerb(parse_choice(args, "action", [each.value for each in MirrorVerb]))
    name = _parse_matching_text(args, "name", NAME, NAME_RULE)
    if verb is MirrorVerb.CREATE and (reserved := LVM_RESERVED.search(name)):
        raise RequestRefused("bad-request", f"name: LVM reserves names with {reserved[0]}; choose another")
    mirror_id = _parse_matching_text(args, "id", ID, "16 hexadecimal digits in lower case")
    match verb:
        case MirrorVerb.CREATE:
            size = _parse_size(args)
            peer = parse_node_id(args, "peer", optional=True)
            degraded = parse_bool(args, "degraded", False)
            snapshots = parse_number(args, "snapshots", 0, size - SIZE_LEAST) if "snapshots" in args else 0
            return MirrorRequest(verb, name, mirror_id, size, me, peer, _parse_source_path(args), degraded, snapshots)
        case MirrorVerb.FILLED:
            return MirrorRequest(verb, name, mirror_id, node=me)
        case MirrorVerb.GROW:
            return MirrorRequest(verb, name, mirror_id, _parse_size(args))
        case MirrorVerb.DISCARD | MirrorVerb.OFFLINE:
            return MirrorRequest(verb, name, mirror_id, node=parse_node_id(args, "node"))
        case MirrorVerb.REMOVE | MirrorVerb.REPAIR | MirrorVerb.VERIFY | MirrorVerb.CANCEL_VERIFY:
            return MirrorRequest(verb, name, mirror_id)


def _parse_matching_text(args: Frame, key: str, pattern: re.Pattern[str], rule: str) -> str:
    value = args.get(key)
    if not isinstance(value, str) or not pattern.fullmatch(value):
        raise RequestRefused("bad-request", f"{key}: expected {rule}, found {format_for_error(value)}")
    return value


def _parse_size(args: Frame) -> int:
    size = parse_number(args, "size", SIZE_LEAST, SIZE_MOST)
    if size % SIZE_UNIT:
        raise RequestRefused("bad-request", f"size: expected a multiple of {SIZE_UNIT}, found {size}")
    return size


def _parse_source_path(args: Frame) -> str:
    path = args.get("source", "")
    if not isinstance(path, str) or not path.isprintable() or path[:1] not in ("", "/") or len(path.encode()) > SOURCE_MOST:
        rule = f"a printable absolute path of at most {SOURCE_MOST} bytes"
        raise RequestRefused("bad-request", f"source: expected {rule}, found {format_for_error(path)}")
    return path
