"""A virtual votequorum: how many votes each node has, how many are expected, and which rings are quorate.

It behaves as the real one does (votequorum(5), exec/votequorum.c). The highest expected votes among the members apply. A change
of the ring never lowers the quorum; only an announcement does. last_man_standing expects the present votes after its window.
auto_tie_breaker accepts half of the votes. allow_downscale expects fewer votes after a clean leave. two_node needs one vote.
wait_for_all needs all nodes once. A quorum device votes for one ring at most.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from corolistener.core.protocol.events import VotesCounted
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.ids import NodeId

WINDOW_MS = 10_000
"""The default of last_man_standing_window."""
DEVICE = "\tdevice {\n\t\tmodel: net\n\t\tvotes: %d\n\t\tnet {\n\t\t\thost: arbiter\n\t\t}\n\t}\n"
FLAGS = ("wait_for_all", "last_man_standing", "auto_tie_breaker", "allow_downscale")


@dataclass(frozen=True, slots=True)
class QuorumOptions:
    """The votes in a cluster's corosync.conf. `votes`: of each node; (): one each. `expected` 0: not in the file. `device` 0:
    no quorum device. `flags`: some of FLAGS."""

    votes: tuple[int, ...] = ()
    expected: int = 0
    device: int = 0
    flags: tuple[str, ...] = ()

    def votes_of(self, number: int) -> int:
        """Return the votes of the node at this place in the list, counted from 0."""
        return self.votes[number] if self.votes else 1

    def lines(self) -> str:
        """Return the lines for the section `quorum`."""
        found = [f"\texpected_votes: {self.expected}\n"] * bool(self.expected) + [f"\t{flag}: 1\n" for flag in self.flags]
        if self.device:
            found.append(
                f"\tdevice {{\n\t\tmodel: net\n\t\tvotes: {self.device}\n\t\tnet {{\n\t\t\thost: arbiter\n\t\t}}\n\t}}\n"
            )
        return "".join(found)

    def words(self) -> list[str]:
        """Return the words for the command `nodes` of a story."""
        return [
            *[f"votes={','.join(map(str, self.votes))}"] * bool(self.votes),
            *[f"expected={self.expected}"] * bool(self.expected),
            *[f"device={self.device}"] * bool(self.device),
            *self.flags,
        ]


def read_quorum(words: Iterable[str]) -> QuorumOptions:
    """Read the result of `words` and ignore other words. Raises ValueError for an invalid number."""
    named = dict(word.split("=", 1) for word in words if "=" in word)
    votes = tuple(int(text) for text in named["votes"].split(",")) if "votes" in named else ()
    flags = tuple(flag for flag in FLAGS if flag in words)
    return QuorumOptions(votes, int(named.get("expected", 0)), int(named.get("device", 0)), flags)


class FileRead(NamedTuple):
    """What corosync reads from its file. `expected`: the value in the file, or else the sum of all votes."""

    version: int
    votes: tuple[tuple[NodeId, int], ...]
    expected: int
    device: int = 0
    two_node: bool = False
    wait_for_all: bool = False
    last_man_standing: bool = False
    auto_tie_breaker: bool = False
    allow_downscale: bool = False
    cluster: str = ""

    @property
    def listed(self) -> tuple[NodeId, ...]:
        return tuple(node for node, _ in self.votes)


def file_read(text: bytes, path: str) -> FileRead:
    """Read the votes from a file's bytes. Raises ConfigError if the file is invalid."""
    facts = read_facts(parse(text, path))
    votes = tuple(sorted((node.nodeid, node.votes) for node in facts.nodes))
    expected = facts.expected_votes or sum(count for _, count in votes) + facts.device_votes
    return FileRead(
        facts.config_version,
        votes,
        expected,
        facts.device_votes,
        facts.two_node,
        facts.wait_for_all or facts.two_node,
        facts.last_man_standing,
        facts.auto_tie_breaker,
        facts.allow_downscale,
        facts.cluster_name,
    )


def half(votes: int) -> int:
    """Return the smallest number that is more than half."""
    return votes // 2 + 1


@dataclass(slots=True)
class Counting:
    """The votequorum of one node. `waits`: it has not seen all nodes yet. `casts`: the quorum device votes for its ring."""

    node: NodeId
    file: FileRead
    expected: int
    quorum: int
    waits: bool
    casts: bool = False
    own: int = field(init=False)
    """This node's votes in `file`."""

    def __post_init__(self) -> None:
        self.read(self.file)

    def read(self, file: FileRead) -> None:
        """Read the votes from a file."""
        self.file = file
        self.own = next((count for node, count in file.votes if node == self.node), 1)

    @staticmethod
    def begin(node: NodeId, file: FileRead) -> "Counting":
        """Return the state after a start of corosync."""
        return Counting(node, file, file.expected, half(file.expected), file.wait_for_all)

    @property
    def device(self) -> int:
        return self.file.device if self.casts else 0


Members = Mapping[NodeId, Counting]


def total(ring: Members) -> int:
    """Return the votes of a ring: those of its nodes, and those of the device if it votes for this ring."""
    votes = device = 0
    for each in ring.values():  # a plain loop, because checkers call this for every node after every event
        votes += each.own
        if each.casts and each.file.device > device:
            device = each.file.device
    return votes + device


def joined(ring: Members, cleanly: bool) -> None:
    """A ring of these nodes has formed. `cleanly`: all missing nodes have left cleanly."""
    highest, there = max(each.expected for each in ring.values()), total(ring)
    for each in ring.values():
        each.expected = highest
        each.quorum = max(each.quorum, half(highest), half(there))
        if cleanly and each.file.allow_downscale and each.expected > each.file.expected:
            expect(each, max(each.file.expected, there), there)
    seen = there >= highest or set(next(iter(ring.values())).file.listed) <= ring.keys()
    if seen or any(not each.waits for each in ring.values()):
        for each in ring.values():
            each.waits = False


def expect(counting: Counting, votes: int, there: int) -> None:
    """Apply an announcement of expected votes. Only an announcement can lower the quorum."""
    counting.expected, counting.quorum = votes, max(half(votes), half(there))


def quorate(ring: Members, node: NodeId) -> bool:
    """Return whether votequorum reports this node's ring as quorate."""
    here, there = ring[node], total(ring)
    if here.waits:
        return False
    if there >= needed(ring, node):
        return True
    tied = here.file.auto_tie_breaker and not here.file.device and 2 * there == here.expected
    return tied and min(here.file.listed) in ring


def needed(ring: Members, node: NodeId) -> int:
    return 1 if ring[node].file.two_node and len(ring) <= 2 else ring[node].quorum


def counted(ring: Members, node: NodeId) -> VotesCounted:
    """Return the numbers that votequorum reports to its clients."""
    here = ring[node]
    votes = dict(here.file.votes) | {other: each.own for other, each in ring.items()}
    two_node, offered = here.file.two_node, here.file.device
    return VotesCounted(
        needed(ring, node), tuple(sorted(votes.items())), here.expected, here.device, two_node, offered, here.expected
    )


def stands_alone(ring: Members) -> bool:
    """Lower the expected votes to the present votes after last_man_standing_window. Returns False if nothing changes."""
    there = total(ring)
    lms = [each for each in ring.values() if each.file.last_man_standing and each.expected > there]
    if not lms or not all(quorate(ring, node) for node in ring):
        return False
    for each in ring.values():
        expect(each, there, there)
    return True


def reread(ring: Members, files: Mapping[NodeId, FileRead], crossing: bool) -> None:
    """Every node reads its own file again. A node whose expected votes changed announces them to all, and the last announcement
    wins. `crossing`: the announcements cross, so that finally all expect the same votes, but no node lowers its quorum."""
    said: list[int] = []
    for node, each in ring.items():
        each.read(files[node])
        if each.file.expected != each.expected:
            said.append(each.file.expected)
    there = total(ring)
    for each in ring.values():
        before = each.quorum
        if said:
            expect(each, said[-1], there)
        each.quorum = max(each.quorum, before if crossing or not said else 0, half(there))


def disagree(ring: Members, files: Mapping[NodeId, FileRead]) -> bool:
    """Return whether nodes would expect different votes, by their files or now."""
    return len({files[node].expected for node in ring}) > 1 or len({each.expected for each in ring.values()}) > 1


def told(ring: Members, votes: int) -> bool:
    """Set the expected votes, as `corosync-quorumtool -e` does.

    Returns False if votequorum refuses: `votes` is lower than the present votes, or so high that they are no quorum.
    """
    there = total(ring)
    if votes < there or half(votes) > there:
        return False
    for each in ring.values():
        expect(each, votes, there)
    return True
