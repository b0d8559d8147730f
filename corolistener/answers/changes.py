"""The answers to requests that change corosync.conf, the ledger as a whole, or the daemon."""

from corolistener.answers.typed import Annotated, NotRequired, TypedDict


class Changed(TypedDict):
    """The answer to a change of corosync.conf."""

    version: Annotated[int, "The new config_version."]
    stored: NotRequired[Annotated[int, "Number of members that have stored the file. Missing if nothing had to change."]]
    of: NotRequired[Annotated[int, "Number of members."]]
    probation_ms: NotRequired[
        Annotated[int, "Period in which the loss of a node or of quorum rolls the change back; 0 if none."]
    ]
    votes: NotRequired[Annotated[int, "The votes present. Only if the loss of one more vote would end the quorum."]]
    needed: NotRequired[Annotated[int, "The votes that a quorum needs. Only together with `votes`."]]
    id: NotRequired[Annotated[int, "After `node-add` with `address`: id of the new node."]]
    ids: NotRequired[Annotated[list[int], "After `node-add` with `addresses`: ids of the new nodes."]]
    expected: NotRequired[Annotated[int, "After `votes` and `expected`: the expected votes."]]


class SettingsUser(TypedDict):
    """How a node uses the shared settings."""

    id: Annotated[int, "The node's id."]
    name: Annotated[str, "Its name."]
    member: Annotated[bool, "Whether its daemon is a member."]
    current: Annotated[bool | None, "Whether it uses the version in force; null if it has not reported that."]
    overrides: Annotated[list[str], "The keys for which its own file has another value."]
    restart: Annotated[list[str], "The changed keys that take effect when its daemon restarts."]
    why: Annotated[str, "Why it cannot use the version in force, or empty."]


class SharedSettings(TypedDict):
    """The state of the shared settings."""

    version: Annotated[int, "The version in force; 0 if the cluster has no shared settings."]
    nodes: Annotated[list[SettingsUser], "The listed nodes."]


class Committed(TypedDict):
    """The answer to a change of the ledger as a whole."""

    in_force: Annotated[bool, "Whether a majority has the change on disk."]


class Followed(Committed):
    """The answer to `disarm`."""

    late: Annotated[list[int], "Ids of the members that have not followed within 10 s. For `disarm`, also held nodes."]


class Differing(TypedDict):
    """A VM that is not as the ledger says."""

    vm: Annotated[str, "Name of the VM."]
    node: Annotated[int, "Id of the node that has the instance, or should have it."]
    found: Annotated[str, "The difference.", "text.arming_text.FINDINGS"]


class AbsentNode(TypedDict):
    """A node that is not a member at `arm`."""

    node: Annotated[int, "Node id."]
    proof: Annotated[str, "The proof that the node has or needs.", "text.arming_text.ABSENT"]


class Armed(Followed):
    """The answer to `arm`. The comparison is from before the change."""

    agreeing: Annotated[int, "Number of VMs that are as the ledger says."]
    differing: Annotated[int, "Number of differences."]
    found: Annotated[list[Differing], "The first 200 differences, the most serious first."]
    absent: Annotated[list[AbsentNode], "The absent nodes."]


class Recovery(TypedDict):
    """What `recover --without` does, or would do."""

    without: Annotated[list[int], "Ids of the nodes that count as off, and lose their votes."]
    members: Annotated[list[int], "Ids of the nodes that go on."]
    ledger: Annotated[str, "The version of the ledger that they continue. Later changes are lost."]
    source: Annotated[int, "Id of the member that has this version."]
    newer: Annotated[list[int], "Ids of the named nodes that are known to have later changes."]
    vms: Annotated[list[str], "The VMs of the named nodes, which are restarted on the members."]
    in_force: Annotated[bool, "Whether all members have the recovery on disk."]


class Confirmed(Committed):
    """The answer to `fence-confirm`."""

    wait_ms: Annotated[int, "Time until the confirmation counts as a proof, in milliseconds."]


FromAddress = TypedDict("FromAddress", {"from": Annotated[str, "The address that the new node contacts."]})


class JoinToken(FromAddress):
    """The answer to `join-token`."""

    token: Annotated[str, "The token for `corolistener join`."]


class Prepared(TypedDict):
    """The answer to `prepare-restart`."""

    restart_ms: Annotated[int, "Time within which the next daemon process must start, in milliseconds."]


class Dumped(TypedDict):
    """The answer to `journal-dump`."""

    path: Annotated[str, "The saved file, or in double quotes the reason why it was not written."]


class LogLevel(TypedDict):
    """The answer to `debug`."""

    room: Annotated[str, "The component."]
    level: Annotated[str, "Its new log level."]


class Checked(TypedDict):
    """The answer to `checked`."""

    changed: Annotated[bool, "Whether this node now reports other findings than before."]
