"""The event, the action, the message and the request about mirrored disks (core/mirrors)."""

from dataclasses import dataclass
from enum import Enum
from typing import ClassVar

from corolistener.core.model.levels import OLDEST_MEMBER
from corolistener.core.model.mirrors import CopyState, Mirror, MirrorHost, Sectors
from corolistener.core.protocol.declarations import WireForm
from corolistener.ids import NodeId, Ticket


@dataclass(frozen=True, slots=True)
class MirrorsSeen:
    """All that this host has of mirrors. The listings come in the order in which they were made."""

    host: MirrorHost
    copies: tuple[CopyState, ...] = ()


class MirrorStep(Enum):
    """What can be done to a copy. Each step can be repeated, and does nothing that another step does."""

    PERMIT = "permit"
    FORBID = "forbid"
    """Remove the permit."""
    MAKE = "make"
    """Make a blank, Inconsistent copy, unless the volume has the row's serial. In the stage CREATING, zero it.

    It takes a secondary down first, and fails on a primary that has a disk, or on a volume with a higher serial.
    """
    EXTEND = "extend"
    """Add zeros to the volume, up to the row's size."""
    ATTACH = "attach"
    """Make the device, and attach its disk. It never connects.

    core/mirrors/trust says in which state the copy attaches. The permit of an earlier mirror of this name is removed.
    """
    CONNECT = "connect"
    DISCONNECT = "disconnect"
    """Drop the connection by force, so that no copy is outdated."""
    INITIALISE = "initialise"
    """Declare two connected, Inconsistent copies of zeros to be up to date."""
    PROMOTE = "promote"
    """Make an UpToDate copy primary. In the stage READY, publish a primary's link."""
    FORCE = "force"
    """Make a Consistent or Outdated copy primary, while it is not connected and has the permit.

    In the stage CREATING, it also accepts an Inconsistent copy, which has only zeros.
    """
    DEMOTE = "demote"
    """Become secondary, and remove the link. It fails while the device is open."""
    RESIZE = "resize"
    """Give the device the row's size. Both volumes have the zeros, so there is no resync.

    The only copy that counts also grows while it is not connected.
    """
    CLOSE = "close"
    """Fail if any definition of this host's libvirt names the mirror. Otherwise demote."""
    DOWN = "down"
    """Take a secondary down in order. A primary peer goes on without waiting, and this copy is then Outdated."""
    DELETE = "delete"
    """Take a secondary down, and delete all that this host has of the mirror. It ends a zeroing, and awaits other steps."""
    READ = "read"
    """Read the whole volume, below DRBD. It also succeeds if the listing has `unreadable` sectors then."""
    VERIFY = "verify"
    """Let DRBD compare one slice of the copies. It fails unless both are UpToDate until the end."""

    @property
    def lane(self) -> str:
        """The name of this step's lane. A permit waits for no call of DRBD, DRBD's calls do not wait for zeros, and a growth
        does not wait for a reading."""
        if self in (MirrorStep.PERMIT, MirrorStep.FORBID):
            return "permit"
        if self is MirrorStep.DELETE:
            return "removal"
        if self is MirrorStep.VERIFY:
            return "scrub"
        if self is MirrorStep.READ:
            return "reading"
        return "extent" if self is MirrorStep.EXTEND else "mirror"


@dataclass(frozen=True, slots=True)
class ChangeMirror:
    """Do one step. Before DONE, the effect posts a listing that it has begun after the step, unless nothing has changed.

    `repairs`: True for an ATTACH that an operator has ordered. It accepts a disk that has failed while it fed a resync.
    `offset`: the first byte for VERIFY. `qcow2`: True for the PROMOTE of a mirror that holds such an image.
    """

    ticket: Ticket
    step: MirrorStep
    mirror: Mirror
    repairs: bool = False
    offset: int = 0
    qcow2: bool = False


class Stand(Enum):
    """What a host says about being the only one whose copy counts."""

    NONE = ""
    TAKES = "takes"
    HOLDS = "holds"
    RETURNS = "returns"


@dataclass(frozen=True, slots=True)
class SourceCheck:
    """A host reads its copy before the other host makes the blank copy with this `serial`. `retries`: the upkeep's."""

    serial: int
    retries: int
    done: bool = False
    unreadable: Sectors = ()


@dataclass(frozen=True, slots=True)
class ScrubReport:
    """How far the scrub with this `number` has come. `broken` and `differing` are as in core/model/upkeep."""

    number: int
    percent: int = 0
    left_s: int | None = None
    done: bool = False
    broken: str = ""
    differing: int = 0


@dataclass(frozen=True, slots=True)
class CopyReport:
    """A host's word about its copy.

    - `stand`: it refers to the row with this `number`.
    - `promoting`: True if the host may have become primary since `state`.
    - `used`: True if an instance there has the mirror.
    - `done`: CLOSE or DELETE, if that has succeeded for the row's present stage.
    - `failed`, `why`: the step that the host keeps trying, and its error.
    - `pause_s`: for how long the host has kept the other copy apart, or still does, because its resyncs keep breaking.
    """

    state: CopyState
    stand: Stand = Stand.NONE
    number: str = ""
    promoting: bool = False
    used: bool = False
    done: MirrorStep | None = None
    failed: MirrorStep | None = None
    why: str = ""
    source: SourceCheck | None = None
    scrub: ScrubReport | None = None
    pause_s: int = 0

    @property
    def primary(self) -> bool:
        return self.state.primary or self.promoting


@dataclass(frozen=True, slots=True)
class MirrorReport:
    """The sender's copies. `host` is None while it has no listing."""

    host: MirrorHost | None = None
    copies: tuple[CopyReport, ...] = ()


class MirrorVerb(Enum):
    CREATE = "create"
    FILLED = "filled"
    GROW = "grow"
    REMOVE = "remove"
    REPAIR = "repair"
    DISCARD = "discard"
    OFFLINE = "offline"
    VERIFY = "verify"
    CANCEL_VERIFY = "cancel-verify"


@dataclass(frozen=True, slots=True)
class MirrorRequest:
    """An operator's request about a mirror.

    - `id`: a new one for CREATE. Otherwise the mirror that the operator has seen.
    - `node`: for CREATE and FILLED, the host that gets or has filled the disk. For DISCARD, the host whose copy is given up.
      For OFFLINE, the host whose copy is disconnected.
    - `peer`: for CREATE, the second host; 0 if there is only one candidate.
    - `source`: for CREATE, the image that the command will write before it sends FILLED.
    - `degraded`: for CREATE, True if one copy is enough while the second host cannot make its own.
    - `snapshots`: for CREATE, how much of `size` is room for snapshots. The command then writes a qcow2 image.
    """

    level: ClassVar[int] = OLDEST_MEMBER
    wire: ClassVar[WireForm] = WireForm(42, "verb name id size node peer source degraded? snapshots?")

    verb: MirrorVerb
    name: str
    id: str
    size: int = 0
    node: NodeId = NodeId(0)
    peer: NodeId = NodeId(0)
    source: str = ""
    degraded: bool = False
    snapshots: int = 0
