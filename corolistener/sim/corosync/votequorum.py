"""A virtual votequorum: how many votes each node has, how many are expected, and which rings are quorate.

The simulation follows the real votequorum (votequorum(5), exec/votequorum.c):
- The highest value of expected votes among the members applies.
- A ring change never lowers the quorum; only an announcement of new expected votes does.
- With last_man_standing, the expected votes drop to the votes present after last_man_standing_window.
- With auto_tie_breaker, half of the votes is enough for a quorum if the ring contains the lowest node id.
- With allow_downscale, the expected votes drop after a node has left cleanly.
- With two_node, one vote is a quorum.
- With wait_for_all, there is no quorum until all nodes have been present once.
- A quorum device votes for at most one ring.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from corolistener.core.protocol.events import VotesCounted
from corolistener.coroconf.facts import ARBITER, read_facts
from corolistener.coroconf.tree import parse
from corolistener.ids import NodeId

WINDOW_MS = 10_000
"""The default of last_man_standing_window."""
DEVICE = "\tdevice {\n\t\tmodel: net\n\t\tvotes: %d\n\t\tnet {\n\t\t\thost: arbiter\n\t\t}\n\t}\n"
FLAGS = ("wait_for_all", "last_man_standing", "auto_tie_breaker", "allow_downscale")


@dataclass(frozen=True, slots=True)
class QuorumOptions:
    """The quorum settings in a cluster's corosync.conf.

    - `votes`: the votes of each node, or () if every node has one vote.
    - `expected`: the value of expected_votes, or 0 if the file does not set it.
    - `device`: the votes of the quorum device, or 0 if there is no device.
    - `flags`: the enabled votequorum options, a subset of FLAGS.
    - `arbiter`: True if the device is the arbiter on the heartbeat disk.
    - `changing`: True if a random run changes the votes later. This field is not part of the file.
    """

    votes: tuple[int, ...] = ()
    expected: int = 0
    device: int = 0
    flags: tuple[str, ...] = ()
    arbiter: bool = False
    changing: bool = field(default=False, compare=False)

    def votes_of(self, number: int) -> int:
        """Return the votes of the node at this zero-based index in the nodelist."""
        return self.votes[number] if self.votes else 1

    def format_conf_lines(self) -> str:
        """Return the lines for the section `quorum`."""
        found = ([f"\texpected_votes: {self.expected}\n"] if self.expected else []) + [f"\t{flag}: 1\n" for flag in self.flags]
        if self.arbiter:
            found.append(f"\tdevice {{\n\t\tmodel: {ARBITER}\n\t\tvotes: {self.device}\n\t}}\n")
        elif self.device:
            found.append(
                f"\tdevice {{\n\t\tmodel: net\n\t\tvotes: {self.device}\n\t\tnet {{\n\t\t\thost: arbiter\n\t\t}}\n\t}}\n"
            )
        return "".join(found)

    def story_arguments(self) -> list[str]:
        """Return these settings as arguments for the story command `nodes`."""
        return [
            *([f"votes={','.join(map(str, self.votes))}"] if self.votes else []),
            *([f"expected={self.expected}"] if self.expected else []),
            *([f"device={self.device}"] if self.device else []),
            *self.flags,
        ]


def parse_quorum_options(words: Iterable[str]) -> QuorumOptions:
    """Parse arguments in the format of `QuorumOptions.story_arguments`, ignoring unrelated ones. Raises ValueError for a bad
    number."""
    named = dict(word.split("=", 1) for word in words if "=" in word)
    votes = tuple(int(text) for text in named["votes"].split(",")) if "votes" in named else ()
    flags = tuple(flag for flag in FLAGS if flag in words)
    device = int(named.get("device", 0))
    return QuorumOptions(votes, int(named.get("expected", 0)), device, flags, bool(device) and "arbiter" in words)


class FileRead(NamedTuple):
    """The values that corosync reads from corosync.conf. `expected` is expected_votes if set, otherwise the sum of all
    votes."""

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
    arbiter: bool = False

    @property
    def listed_nodes(self) -> tuple[NodeId, ...]:
        return tuple(node for node, _ in self.votes)

    def has_removed(self, node: NodeId, older: "FileRead") -> bool:
        """Return whether this file omits a node that runs with an older one. knet then ignores that node."""
        return self.version > older.version and node not in self.listed_nodes


def parse_corosync_conf(text: bytes, path: str) -> FileRead:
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
        facts.arbiter,
    )


def smallest_majority(votes: int) -> int:
    """Return the smallest number of votes that is a majority."""
    return votes // 2 + 1


@dataclass(slots=True)
class Counting:
    """The votequorum state of one node.

    - `waits`: True while wait_for_all blocks the quorum, because not all nodes have been present yet.
    - `casts`: True if the quorum device votes for this node's ring.
    """

    node: NodeId
    file: FileRead
    expected: int
    quorum: int
    waits: bool
    casts: bool = False
    own: int = field(init=False)
    """This node's votes in `file`."""

    def __post_init__(self) -> None:
        self.load_file(self.file)

    def load_file(self, file: FileRead) -> None:
        """Read the votes from a file."""
        self.file = file
        self.own = next((count for node, count in file.votes if node == self.node), 1)

    @staticmethod
    def initial_state(node: NodeId, file: FileRead) -> "Counting":
        """Return the state after a start of corosync. The only node of a file has seen all nodes."""
        return Counting(
            node, file, file.expected, smallest_majority(file.expected), file.wait_for_all and file.listed_nodes != (node,)
        )

    @property
    def device(self) -> int:
        return self.file.device if self.casts else 0


Members = Mapping[NodeId, Counting]


def total_votes(ring: Members) -> int:
    """Return the votes of a ring: those of its nodes, and those of the device if it votes for this ring."""
    votes = device = 0
    for each in ring.values():  # a plain loop, because checkers call this for every node after every event
        votes += each.own
        if each.casts and each.file.device > device:
            device = each.file.device
    return votes + device


def on_ring_formed(ring: Members, cleanly: bool) -> None:
    """Update the members' quorum state after a ring has formed. `cleanly` is True if all departed nodes have left cleanly."""
    highest = max(each.expected for each in ring.values())
    there = total_votes(ring)
    for each in ring.values():
        each.expected = highest
        each.quorum = max(each.quorum, smallest_majority(highest), smallest_majority(there))
        if cleanly and each.file.allow_downscale and each.expected > each.file.expected:
            apply_expected_votes(each, max(each.file.expected, there), there)
    seen = there >= highest or set(next(iter(ring.values())).file.listed_nodes) <= ring.keys()
    if seen or any(not each.waits for each in ring.values()):
        for each in ring.values():
            each.waits = False


def apply_expected_votes(counting: Counting, votes: int, there: int) -> None:
    """Apply an announcement of expected votes. Only an announcement can lower the quorum."""
    counting.expected = votes
    counting.quorum = max(smallest_majority(votes), smallest_majority(there))


def is_quorate(ring: Members, node: NodeId) -> bool:
    """Return whether votequorum reports this node's ring as quorate."""
    here = ring[node]
    there = total_votes(ring)
    if here.waits:
        return False
    if there >= votes_needed(ring, node):
        return True
    tied = here.file.auto_tie_breaker and not here.file.device and 2 * there == here.expected
    return tied and min(here.file.listed_nodes) in ring


def votes_needed(ring: Members, node: NodeId) -> int:
    return 1 if ring[node].file.two_node and len(ring) <= 2 else ring[node].quorum


def votes_counted_event(ring: Members, node: NodeId) -> VotesCounted:
    """Return the vote counts that votequorum reports to its clients."""
    here = ring[node]
    votes = dict(here.file.votes) | {other: each.own for other, each in ring.items()}
    two_node = here.file.two_node
    offered = here.file.device
    return VotesCounted(
        votes_needed(ring, node), tuple(sorted(votes.items())), here.expected, here.device, two_node, offered, here.expected
    )


def apply_last_man_standing(ring: Members) -> bool:
    """Lower the expected votes to the ring's total votes after last_man_standing_window. Returns False if nothing changes."""
    there = total_votes(ring)
    lms = [each for each in ring.values() if each.file.last_man_standing and each.expected > there]
    if not lms or not all(is_quorate(ring, node) for node in ring):
        return False
    for each in ring.values():
        apply_expected_votes(each, there, there)
    return True


def reload_config(ring: Members, files: Mapping[NodeId, FileRead], crossing: bool) -> None:
    """Reload corosync.conf on every node of the ring.

    A node whose expected votes changed announces the new value to all nodes, and the last announcement wins. If `crossing` is
    True, the announcements race: all nodes end up with the same expected votes, but no node lowers its quorum.
    """
    said: list[int] = []
    for node, each in ring.items():
        each.load_file(files[node])
        if each.file.expected != each.expected:
            said.append(each.file.expected)
    there = total_votes(ring)
    for each in ring.values():
        before = each.quorum
        if said:
            apply_expected_votes(each, said[-1], there)
        each.quorum = max(each.quorum, before if crossing or not said else 0, smallest_majority(there))


def expected_votes_differ(ring: Members, files: Mapping[NodeId, FileRead]) -> bool:
    """Return whether the nodes disagree on the expected votes, either in their corosync.conf files or in their running
    state."""
    return len({files[node].expected for node in ring}) > 1 or len({each.expected for each in ring.values()}) > 1


def set_expected_votes(ring: Members, votes: int) -> bool:
    """Set the expected votes, as `corosync-quorumtool -e` does.

    Returns False if votequorum rejects the value: `votes` is lower than the ring's total votes, or so high that the ring would
    not be quorate.
    """
    there = total_votes(ring)
    if votes < there or smallest_majority(votes) > there:
        return False
    for each in ring.values():
        apply_expected_votes(each, votes, there)
        each.waits = each.waits and votes != there
    return True
