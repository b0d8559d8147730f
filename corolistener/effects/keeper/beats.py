"""The keepers' beats on the wire. They share packets with the daemons' heartbeats, so they are short (safety rule 5).

A beat is MAGIC and then unsigned LEB128 numbers. A list begins with its length. A set of nodes is a bit mask over `nodes`.

    ring, sent_at, flags
    nodes:    a list of the differences between the ascending ids
    wholes:   a list of (the device's votes, the set of nodes, the set of those without exactly one vote, their votes)
    without:  a list of sets
    drift:    with the flag HAS_DRIFT, three lists of tags: changed, astray, stopped

A later release may append bytes and set further flags, which are ignored here. Another MAGIC needs a protocol level, because
a keeper that ignores a beat reports that the sender does not hold.
"""

from collections.abc import Collection, Iterator
from itertools import accumulate, pairwise

from corolistener.core.model.hold.drift import Drift
from corolistener.core.model.hold.records import Beat, Voters
from corolistener.core.model.quorum import Whole
from corolistener.ids import Instant, NodeId

MAGIC = b"K\x01"
"""The second byte is the version."""
HOLDS = 1
HAS_DRIFT = 2
DRIFT_UNKNOWN = 4
BYTES_MOST = 4096
"""Only this much of a message is read."""


def encode(beat: Beat) -> bytes:
    voters = beat.voters
    nodes = sorted(set[NodeId]().union(*(whole.nodes for whole in voters.wholes), *voters.without))
    numbers = [beat.ring, beat.sent_at, _flag_bits(beat), len(nodes)]
    numbers += [node - former for former, node in pairwise([0, *nodes])]
    numbers.append(len(voters.wholes))
    for whole in voters.wholes:
        unusual = {node: votes for node, votes in sorted(whole.votes) if votes != 1}
        numbers += [whole.device, _nodes_to_mask(nodes, whole.nodes), _nodes_to_mask(nodes, unusual), *unusual.values()]
    numbers.append(len(voters.without))
    numbers += [_nodes_to_mask(nodes, each) for each in voters.without]
    for tags in (beat.drift.changed, beat.drift.astray, beat.drift.stopped):
        numbers += [len(tags), *sorted(tags)]
    return MAGIC + b"".join(map(_encode_leb128, numbers))


def _flag_bits(beat: Beat) -> int:
    flags = HAS_DRIFT
    if beat.holds:
        flags |= HOLDS
    if beat.drift.unknown:
        flags |= DRIFT_UNKNOWN
    return flags


def decode(message: bytes) -> Beat | None:
    """Return None if the message is no beat of this version."""
    if not message.startswith(MAGIC):
        return None
    numbers = _decode_leb128(message[len(MAGIC) : BYTES_MOST])
    try:
        ring = next(numbers)
        sent_at = Instant(next(numbers))
        flags = next(numbers)
        differences = [next(numbers) for _ in range(next(numbers))]
        nodes = [NodeId(node) for node in accumulate(differences)]
        wholes = [_decode_whole(nodes, numbers) for _ in range(next(numbers))]
        without = [frozenset(_mask_to_nodes(nodes, next(numbers))) for _ in range(next(numbers))]
        drift = Drift(unknown=True)  # a keeper that is too old compares nothing
        if flags & HAS_DRIFT:
            drift = Drift(_decode_tags(numbers), _decode_tags(numbers), _decode_tags(numbers), bool(flags & DRIFT_UNKNOWN))
    except StopIteration:
        return None
    return Beat(ring, sent_at, bool(flags & HOLDS), Voters(tuple(wholes), tuple(without)), drift)


def _decode_tags(numbers: Iterator[int]) -> frozenset[int]:
    return frozenset([next(numbers) for _ in range(next(numbers))])


def _decode_whole(nodes: list[NodeId], numbers: Iterator[int]) -> Whole:
    device = next(numbers)
    votes = dict.fromkeys(_mask_to_nodes(nodes, next(numbers)), 1)
    for node in _mask_to_nodes(nodes, next(numbers)):
        votes[node] = next(numbers)
    return Whole.from_votes(votes, device)


def _nodes_to_mask(nodes: list[NodeId], chosen: Collection[NodeId]) -> int:
    return sum(1 << place for place, node in enumerate(nodes) if node in chosen)


def _mask_to_nodes(nodes: list[NodeId], mask: int) -> list[NodeId]:
    return [node for place, node in enumerate(nodes) if mask >> place & 1]


def _encode_leb128(number: int) -> bytes:
    found = bytearray()
    while number > 0x7F:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    found.append(number)
    return bytes(found)


def _decode_leb128(data: bytes) -> Iterator[int]:
    number = shift = 0
    for byte in data:
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            yield number
            number = shift = 0
