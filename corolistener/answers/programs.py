"""The answers to the requests of local programs (docs/reference/client.md)."""

from corolistener.answers.typed import Annotated, TypedDict


class Program(TypedDict):
    """A session of a local program."""

    name: Annotated[str, "The name that the program has chosen; may be empty."]
    pid: Annotated[int, "Process id of the program."]
    uid: Annotated[int, "User id of the program."]
    socket: Annotated[str, "client or admin."]
    ports: Annotated[list[int], "The ports that the program has bound."]
    subscribed: Annotated[bool, "Whether the program receives events."]
    voter: Annotated[bool, "Whether a shutdown waits for the program's vote."]


class Programs(TypedDict):
    """The answer to `services`."""

    services: Annotated[list[Program], "The other sessions."]


class Subscribed(TypedDict):
    """The answer to `subscribe`."""

    voter: Annotated[bool, "Whether a shutdown waits for the session's vote."]


class NodeIds(TypedDict):
    """The answer to `listeners` and `barrier`."""

    nodes: Annotated[list[int], "The members that listen on the port, or have reached the barrier."]


class Counted(TypedDict):
    """The answer to `reply-shutdown` and `quorum-device-poll`."""

    counted: Annotated[bool, "False if the vote came too late and was ignored."]


class Device(TypedDict):
    """A quorum device."""

    name: Annotated[str, "Name of the device."]
    votes: Annotated[int, "Votes of the device."]
    alive: Annotated[bool, "Whether the device's program polls in time."]
    voting: Annotated[bool, "Whether the device casts its votes."]
    members: Annotated[list[int], "Ids of the nodes in the ring."]


class OwnDevice(TypedDict):
    """The answer to `quorum-device`."""

    device: Annotated[Device | None, "This node's device. Null if none is registered."]


class XapiReply(TypedDict):
    """The answer to `xapi`."""

    exit: Annotated[int, "The exit code for xapi."]
    text: Annotated[str, "The output of the program if `exit` is 0, else the reason."]
