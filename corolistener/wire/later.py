"""Converts `Vm.later` and `Placed.later` between typed values and their stored form: pairs of key and text (core/model/later).

Decoding and then encoding changes no byte, because equal ledger versions must mean equal content on every release. What the
typed fields would not reproduce is kept in `AsWritten`. A text that cannot be read leaves its field at the default.
"""

import dataclasses
import json
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Generic, NamedTuple, TypeVar

from corolistener.core.model import addresses, need_texts
from corolistener.core.model.later import AsWritten, Later
from corolistener.core.model.preferences import Marks
from corolistener.core.model.rows import MoveId, Relocation, RowLater, UserJob, Version
from corolistener.core.model.vm_later import Copy, Losses, Needs, Origin, Prefer, VmLater
from corolistener.core.model.wish import Goal, TermWish, Wish
from corolistener.ids import NodeId
from corolistener.wire.codec import Shape

L = TypeVar("L", VmLater, RowLater)
UNREADABLE = (ValueError, TypeError, KeyError, OverflowError, RecursionError)
REMEMBERED = 1 << 14


class Format(NamedTuple):
    """How a field is stored under `key`. `read` raises an error in UNREADABLE if the text has another format."""

    key: str
    field: str
    read: Callable[[str], Any]
    write: Callable[[Any], str]


class LaterCodec(Generic[L]):
    """The conversions of one type. Each inventory repeats its VMs, so the results are remembered and shared."""

    def __init__(self, kind: type[L], *formats: Format) -> None:
        self._kind: type[L] = kind
        self._formats = {each.key: each for each in formats}
        self._defaults = {each.name: each.default for each in dataclasses.fields(kind) if each.name != "written"}
        if differing := self._defaults.keys() ^ {each.field for each in formats}:
            raise TypeError(f"{kind.__name__} differs from its formats by {sorted(differing)}: see corolistener/wire/later.py")
        self.decode: Callable[[Later], L] = lru_cache(REMEMBERED)(self._decode)
        self.encode: Callable[[L], Later] = lru_cache(REMEMBERED)(self._encode)
        self.shape = Shape(Later, self.decode, self.encode)

    def _decode(self, pairs: Later) -> L:
        ordered = tuple(sorted(dict(pairs).items()))
        values = {}
        unknown = []
        texts = []
        for key, text in ordered:
            form = self._formats.get(key)
            if form is None:
                unknown.append((key, text))
                continue
            value, is_exact = _read_field(form, text, self._defaults[form.field])
            values[form.field] = value
            if not is_exact:
                texts.append((form.field, text))
        written = AsWritten(tuple(unknown), tuple(sorted(texts)), () if pairs == ordered else pairs)
        return self._kind(**values, written=written)

    def _encode(self, later: L) -> Later:
        if later.written.pairs:
            return later.written.pairs
        texts = dict(later.written.texts)
        pairs = list(later.written.unknown)
        for key, field, _, write in self._formats.values():
            value = getattr(later, field)
            if field in texts:
                pairs.append((key, texts[field]))
            elif value != self._defaults[field]:
                pairs.append((key, write(value)))
        return tuple(sorted(pairs))


@lru_cache(REMEMBERED)
def _read_field(form: Format, text: str, default: object) -> tuple[Any, bool]:
    """Return the value, and whether encoding it gives this text. The many VMs with the same needs share one value."""
    try:
        value = form.read(text)
    except UNREADABLE:
        return default, False
    return value, value != default and form.write(value) == text


def _parse_json_list(text: str) -> list[Any]:
    found = json.loads(text)
    if not isinstance(found, list):
        raise TypeError(text)
    return found


def _parse_json_strings(text: str) -> tuple[str, ...]:
    return tuple(each for each in _parse_json_list(text) if isinstance(each, str))


def _read_addresses(text: str) -> tuple[str, ...]:
    return tuple(each for each in _parse_json_list(text)[: addresses.MOST] if isinstance(each, str))


def _read_needs(text: str) -> Needs:
    return need_texts.parse_needs(_parse_json_strings(text))


@lru_cache(REMEMBERED)
def _write_needs(needs: Needs) -> str:
    return json.dumps(need_texts.format_needs(needs))


def _read_losses(text: str) -> Losses:
    return need_texts.parse_losses(_parse_json_strings(text))


def _read_prefer(text: str) -> Prefer:
    pairs, failback, *_ = json.loads(text)
    return Prefer(tuple((NodeId(int(node)), int(score)) for node, score in pairs), failback is True)


def _read_origin(text: str) -> Origin:
    match json.loads(text):
        case [int(node), str(definition), str(disks), *_]:
            return Origin(NodeId(int(node)), definition, disks)
        case _:
            raise ValueError(text)


def _read_copy(text: str) -> Copy:
    match json.loads(text):
        case [str(sha256), int(node), bool(moving), *_]:
            return Copy(sha256, NodeId(int(node)), moving)
        case _:
            raise ValueError(text)


def _read_wish(text: str) -> TermWish:
    fields = json.loads(text)
    match fields:
        case {"force": force, "goal": goal, "labelled": labelled, "term": [int(seq), int(term), str(opener)]}:
            wish = Wish(Goal(goal), bool(force), bool(labelled), int(fields.get("shutdown_ms", 0)))
            return TermWish(wish, int(seq), int(term), opener)
        case _:
            raise ValueError(text)


def _write_wish(stored: TermWish) -> str:
    wish = stored.wish
    term = [stored.seq, stored.term, stored.opener]
    fields: dict[str, object] = {"force": wish.force, "goal": wish.goal.value, "labelled": wish.labelled, "term": term}
    if wish.shutdown_ms:
        fields["shutdown_ms"] = wish.shutdown_ms
    return json.dumps(fields, separators=(",", ":"))


def _read_marks(text: str) -> Marks:
    home, held, failures, *_ = json.loads(text)
    return Marks(NodeId(int(home)), held is True, int(failures))


def _read_version(text: str) -> Version:
    seq, term, index, *_ = _parse_json_list(text)
    return Version(int(seq), int(term), int(index))


def _read_move(text: str) -> MoveId:
    """Only the canonical spelling names a move."""
    generation, to = _parse_json_list(text)
    move = MoveId(int(generation), NodeId(int(to)))
    if json.dumps(move) != text:
        raise ValueError(text)
    return move


def _read_relocation(text: str) -> Relocation:
    match json.loads(text):
        case [[int(generation), int(to)], bool(force), int(shutdown_ms), *_]:
            return Relocation(MoveId(generation, NodeId(to)), force, shutdown_ms)
        case _:
            raise ValueError(text)


def _read_jobs(text: str) -> tuple[UserJob, ...]:
    found = json.loads(text)
    if not isinstance(found, dict):
        raise TypeError(text)
    return tuple(UserJob(_read_move(move), str(job)) for move, job in found.items())


OF_VM = LaterCodec(
    VmLater,
    Format("addresses", "addresses", _read_addresses, json.dumps),
    Format("boot-wait", "boot_wait_s", int, str),
    Format("copy", "copy", _read_copy, lambda copy: json.dumps([copy.sha256, copy.node, copy.moving])),
    Format("cpu", "cpu", lambda text: frozenset(_parse_json_strings(text)), lambda cpus: json.dumps(sorted(cpus))),
    Format("disks", "disks", str, str),
    Format("host-cpu", "host_cpu", lambda text: frozenset(_parse_json_strings(text)), lambda names: json.dumps(sorted(names))),
    Format("loses", "loses", _read_losses, lambda losses: json.dumps(need_texts.format_losses(losses))),
    Format("needs", "needs", _read_needs, _write_needs),
    Format("origin", "origin", _read_origin, json.dumps),
    Format("prefer", "prefer", _read_prefer, json.dumps),
)
OF_ROW = LaterCodec(
    RowLater,
    Format("abandoned", "abandoned", _read_move, json.dumps),
    Format("adopted", "adopted", _read_version, lambda at: json.dumps([at.seq, at.term, at.index])),
    Format("cancelled", "cancelled_by", lambda text: str(json.loads(text)), json.dumps),
    Format("job", "jobs", _read_jobs, lambda jobs: json.dumps({json.dumps(each.move): each.job for each in jobs})),
    Format("marks", "marks", _read_marks, json.dumps),
    Format("relocation", "relocation", _read_relocation, json.dumps),
    Format("series", "series", str, str),
    Format("wish", "wish", _read_wish, _write_wish),
)


def to_stored_pairs(later: VmLater | RowLater) -> Later:
    """Return the stored form."""
    return OF_VM.encode(later) if isinstance(later, VmLater) else OF_ROW.encode(later)
