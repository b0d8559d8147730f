"""The messages with which the daemons agree on who sends a notification (history/outbox), and the job of the sending process.

The messages have a CPG group of their own, which only daemons with a receiver join.
"""

import msgspec

GROUP = "corolistener.notify"
MAIL, WEBHOOK = CHANNELS = ("mail", "webhook")
OVER = "incident"
OPEN = "incident-open"
NO_QUORUM = "no-quorum"
VMS_WAIT = "vms-wait"
REPLICATION = "replication"
"""The subjects of these five are: ids of incidents (twice), one fixed word, names of VMs, and ids of nodes."""
PROBLEM = "problem"
PROBLEM_OVER = "problem-over"
"""The subjects of these two are keys of problems (diagnosis/debounce)."""
TOPICS = (OVER, OPEN, NO_QUORUM, VMS_WAIT, REPLICATION, PROBLEM, PROBLEM_OVER)
ANNOUNCES = {VMS_WAIT: "vms-down", REPLICATION: "replication-broken"}
"""The problems whose beginning has a topic of its own."""


class Claim(msgspec.Struct, frozen=True, tag="Claim"):
    """The node wants to send a notification. The first claim wins. `salt` makes the id differ from that of a later episode."""

    channel: str = msgspec.field(name="channel")
    topic: str = msgspec.field(name="topic")
    salt: str = msgspec.field(name="salt")


class Result(msgspec.Struct, frozen=True, tag="Result"):
    """The end of a claim. `subjects` need no further attempt. `why` is the failure. Both are empty if nothing was due."""

    channel: str = msgspec.field(name="channel")
    topic: str = msgspec.field(name="topic")
    subjects: tuple[str, ...] = msgspec.field(name="subjects", default=())
    why: str = msgspec.field(name="why", default="")


class Told(msgspec.Struct, frozen=True, tag="Told"):
    """For daemons that have joined: these subjects were notified before."""

    channel: str = msgspec.field(name="channel")
    topic: str = msgspec.field(name="topic")
    subjects: tuple[str, ...] = msgspec.field(name="subjects")


class Tested(msgspec.Struct, frozen=True, tag="Tested"):
    """A test message has reached the receiver."""

    channel: str = msgspec.field(name="channel")


class Job(msgspec.Struct, frozen=True):
    """One attempt to deliver a notification. `id` is the same for each attempt with the same subjects, on any node.

    The last three fields are the text for the case that the daemon or the stores do not answer (diagnosis/digest).
    """

    channel: str
    topic: str
    subjects: tuple[str, ...]
    id: str
    headline: str = ""
    lines: tuple[str, ...] = ()
    problems: tuple[str, ...] = ()


class Outcome(msgspec.Struct, frozen=True):
    """The answer of the sending process. If only some recipients have accepted a mail, both fields are set."""

    delivered: bool
    why: str = ""


Notice = Claim | Result | Told | Tested
_decoder = msgspec.msgpack.Decoder(Notice)


def encode(notice: Notice) -> bytes:
    return msgspec.msgpack.encode(notice)


def decode(data: bytes) -> Notice | None:
    """Return the message, or None if this release does not know it."""
    try:
        notice: Notice = _decoder.decode(data)
    except (msgspec.DecodeError, ValueError):
        return None
    return notice
