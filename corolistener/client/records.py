"""The records that the library returns. `vars(record)` is a dict. A newer daemon may add attributes and event kinds."""

from __future__ import annotations

from types import SimpleNamespace  # importing dataclasses and typing would take longer than a request to the daemon


class Info(SimpleNamespace):
    """The cluster as this node sees it.

    cluster, node    the cluster's name, and this node's id
    generation       the sequence number of the ring
    member, state    whether this node is a member, and its state as in `Node`
    quorate          whether this node has quorum
    members          the number of members
    votes            the number of votes present; `node_votes` is the number of this node's votes
    expected, quorum the total votes of the cluster, and the votes required for quorum
    config_version   the version of corosync.conf; `protocol` and `version` describe corolistener
    master           the id of the master, or None
    flags            some of "two_node", "disallowed", "shutdown", "panic"
    disallowed       the ids of the disallowed nodes
    """

    cluster: str
    node: int
    generation: int
    member: bool
    state: str
    quorate: bool
    members: int
    votes: int
    node_votes: int
    expected: int
    quorum: int
    config_version: int
    protocol: int
    version: str
    master: int | None
    flags: list[str]
    disallowed: list[int]


class Node(SimpleNamespace):
    """A node, or the quorum device (id 0). It has `id`, `name`, `addresses`, `votes`, `expected`, `priority`, and:

    state            "joining", "member", "dead", "leaving" or "disallowed"
    incarnation      the sequence number of the ring in which the node joined; 0 if it was never seen
    joined           when it joined, in seconds since 1970, or None
    leave_reason     why it left, or None
    role             "master", "slave", "none" or "device"
    """

    id: int
    name: str
    addresses: list[str]
    votes: int
    expected: int | None
    state: str
    incarnation: int
    joined: float | None
    leave_reason: str | None
    priority: int
    role: str


class QuorumDevice(SimpleNamespace):
    """This node's quorum device, with `name` and `votes`.

    - `alive`: True if the device was polled recently.
    - `voting`: True if the device's votes are being counted.
    - `members`: the ids of the nodes in the ring to which the next poll applies.
    """

    name: str
    votes: int
    alive: bool
    voting: bool
    members: list[int]


class Event(SimpleNamespace):
    """A notification that the daemon sends on its own initiative. To tell events apart, check `kind` or the subclass."""

    kind: str


class Message(Event):
    """Kind "MESSAGE": a program on `node`, running as user `uid`, has sent the bytes `data` to `port`."""

    kind = "MESSAGE"
    port: int
    node: int
    uid: int
    data: bytes


class StateChange(Event):
    """Kind "STATECHANGE": the quorum state (`quorate`), the ring (`generation`) or the membership has changed.

    `members`, `joined`, `left` and `disallowed` are lists of node ids. A disallowed node is not in `members`.
    """

    kind = "STATECHANGE"
    quorate: bool
    generation: int
    members: list[int]
    joined: list[int]
    left: list[int]
    disallowed: list[int]


class PortOpened(Event):
    """Kind "PORTOPENED": a program on `node` listens on `port`."""

    kind = "PORTOPENED"
    node: int
    port: int


class PortClosed(Event):
    """Kind "PORTCLOSED": `port` on `node` no longer has a listener.

    The program has unbound the port or exited, or the node was lost or is disallowed.
    """

    kind = "PORTCLOSED"
    node: int
    port: int


class TryShutdown(Event):
    """Kind "TRY_SHUTDOWN": this node was asked to leave the cluster.

    A program that votes on shutdowns (a voter) must call reply_shutdown() within `deadline_ms` milliseconds.

    - `forced`: True if the node leaves regardless of the answers.
    - `removed`: True if the cluster's expected votes will be lowered.
    """

    kind = "TRY_SHUTDOWN"
    forced: bool
    removed: bool
    deadline_ms: int


class ShutdownCancelled(Event):
    """Kind "SHUTDOWN_CANCELLED": the shutdown of this node was cancelled. `reason` explains why."""

    kind = "SHUTDOWN_CANCELLED"
    reason: str


class ConfigUpdate(Event):
    """Kind "CONFIG_UPDATE": the cluster has agreed on this `version` of corosync.conf."""

    kind = "CONFIG_UPDATE"
    version: int


class Master(Event):
    """Kind "MASTER": `node` is the master now; None if there is no master."""

    kind = "MASTER"
    node: int | None


class SendRefused(Event):
    """Kind "SEND_REFUSED": the daemon has refused a message from this program.

    The next send() or flush() raises RequestRefused with this `code` and `reason`.
    """

    kind = "SEND_REFUSED"
    code: str
    reason: str


class Slow(Event):
    """Kind "SLOW": this program reads events too slowly, and its backlog has reached half the limit.

    The daemon ends the session if the backlog reaches the limit.
    """

    kind = "SLOW"


EVENTS: dict[str, type[Event]] = {each.kind: each for each in Event.__subclasses__()}
