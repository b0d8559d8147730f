"""How the ledger records `disarm`, and how far a node has stood down (safety rule 38).

A disarm is a panic whose evidence names the operator. So every release stops its decisions, and one change ends both. What a
node does about it is part of the node's own row, `Known`.

A disarm replaces a panic, and `status` shows the flag `panic` for both. Until `arm`:
- A VM that is down stays down. With a quorum, `virsh start` works on its own node. A new VM is adopted only after `arm`.
- No VM moves off a failed storage. A VM that an I/O error has paused waits for `virsh resume` or `arm`.
- libvirt's hook still refuses a second instance. Without the hook, a running daemon suspends it.
- A new master takes the service as always, but no watchdog ends a service that survives its kill.
- No standby database is promoted until the lost primary's node is back, or is proven off after `arm`.
"""

import json
import re
from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from corolistener.core.model.rows import Known, Panic, Version

KEY = "disarmed"
"""The key in `Known.later`. It is also the text of `Known.weak`."""
_EVIDENCE = re.compile(r"disarmed by (.*), ledger (\S+)")
ASKED = "asked"
DOWN = "down"
FED = "fed"
MISSING = "missing"
"""The steps in a node's row: it asks to stand down; it has; it has, but its watchdog cannot be stopped; it missed `arm`."""


class Order(NamedTuple):
    """An operator's order to disarm. No other order has the same `token`."""

    by: str
    token: str


@dataclass(frozen=True, slots=True)
class Notice:
    """The part of a node's row that rules out every proof by a timeout. `token` is that of the order."""

    step: str
    token: str = ""


class ArmingStage(Enum):
    """What a node does about the order."""

    ARMED = "armed"
    ASKING = "asking"
    """It announces that no timeout is a proof, and behaves as before until that is committed."""
    DOWN = "down"
    """Its VMs run without a lease, and its watchdog is stopped."""
    BOOTED = "booted"
    """It was down in an earlier boot. Its watchdog is stopped, but its VMs may have been moved after a fence."""
    WAKING = "waking"
    """It behaves as before the order, and announces its timeouts when its watchdog runs."""


@dataclass(slots=True)
class Arming:
    """This node's stage, and the notice in its announcement."""

    stage: ArmingStage = ArmingStage.ARMED
    notice: Notice | None = None

    @property
    def spares(self) -> bool:
        """True if the VMs of this node need no lease."""
        return self.stage is ArmingStage.DOWN

    @property
    def unwatched(self) -> bool:
        """True if this node needs no watchdog, because no other node can rely on it."""
        return self.stage in (ArmingStage.DOWN, ArmingStage.BOOTED)


def build_disarm_row(reason: str, by: str, at: str, version: Version) -> Panic:
    """Return the row of an order that is appended to this version of the ledger."""
    return Panic(reason, f"disarmed by {by}, ledger {version}", at)


def disarm_order_of(panic: Panic | None) -> Order | None:
    """Return the order to disarm, or None if there is no panic, or an ordinary one."""
    found = _EVIDENCE.fullmatch(panic.evidence) if panic is not None else None
    return Order(*found.groups()) if found else None


def is_ordinary_panic(panic: Panic | None) -> bool:
    """Return whether there is an ordinary panic."""
    return panic is not None and disarm_order_of(panic) is None


def with_notice(known: Known, notice: Notice | None) -> Known:
    """Return a node's row with this notice."""
    if notice is None:
        return known
    later = {**dict(known.later), KEY: json.dumps([notice.step, notice.token])}
    return replace(known, watchdog_ms=0, weak=KEY, later=tuple(sorted(later.items())))


def notice_of(known: Known | None) -> Notice | None:
    """Return the notice in a node's row; None if the node is armed."""
    text = dict(known.later).get(KEY) if known is not None and known.later else None
    return Notice(*json.loads(text)[:2]) if text else None


def has_stood_down(known: Known | None, panic: Panic | None) -> bool:
    """Return whether a node's row says that the node has stood down for the order in force."""
    notice = notice_of(known)
    order = disarm_order_of(panic)
    return notice is not None and order is not None and notice.token == order.token and notice.step in (DOWN, FED)


def halt_reason_and_remedy(panic: Panic) -> tuple[str, str]:
    """Return for operators why no decisions are made, and the command that ends this."""
    if disarm_order_of(panic) is not None:
        return "the cluster is disarmed", "`corolistener arm`"
    return "the cluster is in panic mode", "`corolistener recover`"
