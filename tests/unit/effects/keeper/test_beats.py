"""The keepers' beats on the wire."""

import random
from dataclasses import replace

from corolistener.core.model.hold.drift import Drift
from corolistener.core.model.hold.records import Beat, Voters
from corolistener.core.model.quorum import Whole
from corolistener.effects.keeper import beats

BEAT = Beat(300, 5, True, Voters((Whole(((1, 1), (2, 0), (7, 3)), 1),), (frozenset({2, 9}),)))
BYTES = bytes.fromhex("4b01 ac02 05 03 04 01010502 01 01 07 06 0003 01 0a 000000")


def test_the_bytes_never_change_and_later_fields_are_ignored() -> None:
    assert beats.encode(BEAT) == BYTES
    assert beats.decode(BYTES) == BEAT
    assert beats.decode(BYTES + b"later\xff") == BEAT


def test_a_drift_adds_only_flags_and_bytes_at_the_end() -> None:
    beat = replace(BEAT, drift=Drift(frozenset({5, 6}), frozenset({6}), frozenset({7}), unknown=True))
    assert beats.encode(beat) == BYTES[:5] + b"\7" + BYTES[6:-3] + bytes.fromhex("020506 0106 0107")
    assert beats.decode(beats.encode(beat)) == beat


def test_the_drift_of_a_keeper_that_sends_none_is_unknown() -> None:
    assert beats.decode(BYTES[:5] + b"\1" + BYTES[6:-3]) == replace(BEAT, drift=Drift(unknown=True))


def test_a_cut_beat_another_version_and_garbage_are_no_beats() -> None:
    cut = [BYTES[:length] for length in range(len(BYTES))]
    endless = beats.MAGIC + b"\1\1\1" + b"\xff" * 100 + b"\1"
    for message in (*cut, b"K\x02" + BYTES[2:], b"garbage", endless):
        assert beats.decode(message) is None


def test_thirty_nodes_with_any_ids_fit_beside_a_part_and_a_heartbeat() -> None:
    nodes = random.Random(1).sample(range(1, 2**32), 30)
    wholes = tuple(Whole.from_votes(dict.fromkeys(nodes[first:], 1), 29) for first in range(4))
    beat = Beat(2**32, 2**40, False, Voters(wholes, (frozenset(nodes[:9]), frozenset())))
    assert len(beats.encode(beat)) <= 200
    assert beats.decode(beats.encode(beat)) == beat
