"""The answers about membership and votes (docs/coming-from/vmmanager-cman-xen.md#cman)."""

from corolistener.answers.typed import Annotated, TypedDict


class Versions(TypedDict):
    """The versions of a node."""

    version: Annotated[str, "Version of the daemon."]
    protocol: Annotated[int, "Highest protocol level that this daemon supports."]
    config_version: Annotated[int, "Version of the corosync.conf in effect."]


class Info(Versions):
    """The answer to `info`."""

    cluster: Annotated[str, "Name of the cluster."]
    node: Annotated[int, "Id of this node."]
    addresses: Annotated[list[str], "This node's ring addresses, one for each link."]
    generation: Annotated[int, "Sequence number of corosync's ring; 0 without corosync."]
    member: Annotated[bool, "Whether this node is a member. False if it is disallowed."]
    state: Annotated[str, "State of this node.", "text.render.MEMBERSHIP"]
    quorate: Annotated[bool, "Whether this partition has a quorum."]
    members: Annotated[int, "Number of members, not counting disallowed nodes."]
    votes: Annotated[int, "Votes in the ring, including those of the quorum device."]
    node_votes: Annotated[int, "Votes of this node."]
    expected: Annotated[int, "Expected votes."]
    quorum: Annotated[int, "Votes that a quorum needs."]
    master: Annotated[int | None, "Id of the master."]
    flags: Annotated[list[str], "The flags that are set: two_node, disallowed, shutdown, panic."]
    ports: Annotated[list[int], "Ports that programs on this node have bound."]
    disallowed: Annotated[list[int], "Ids of the disallowed nodes."]
    awaits: Annotated[dict[str, str], "What each disallowed node is waiting for, keyed by node id.", "text.render.AWAITS"]
    voteless: Annotated[list[int], "Ids of the members that have no vote."]


class Member(TypedDict):
    """A node, or the quorum device."""

    id: Annotated[int, "Id of the node; 0 is the quorum device."]
    name: Annotated[str, "Node name; may be empty."]
    addresses: Annotated[list[str], "The node's ring addresses, one for each link."]
    votes: Annotated[int, "The node's votes."]
    expected: Annotated[int | None, "Expected votes of the ring. Null if the node is not in the ring."]
    state: Annotated[str, "The node's state.", "text.render.MEMBERSHIP"]
    incarnation: Annotated[int, "Sequence number of the ring when the node's daemon joined; 0 if absent."]
    joined: Annotated[int | None, "When the node's daemon joined, in seconds since 1970 on that node's clock."]
    leave_reason: Annotated[str | None, "Why the node left, if this daemon saw it leave.", "text.render.GONE"]
    priority: Annotated[int, "The node's priority."]
    role: Annotated[str, "master, slave, none or device."]


class Members(TypedDict):
    """The answer to `nodes`."""

    nodes: Annotated[list[Member], "The quorum device, if there is one, and the nodes."]


class Veto(TypedDict):
    """A local program that voted against a shutdown, or did not vote in time."""

    name: Annotated[str, "Name of the program; may be empty."]
    pid: Annotated[int, "Process id of the program."]
    reason: Annotated[str, "The program's reason."]


class Left(TypedDict):
    """The answer to `leave`."""

    overruled: Annotated[list[Veto], "The vetoes that a forced shutdown has ignored."]
