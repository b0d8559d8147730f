"""The types of the arguments of operators' requests. Each function raises RequestRefused if an argument is invalid."""

import re
from collections.abc import Iterable
from typing import Annotated, Literal

from msgspec import Meta, Struct

from corolistener.core.model.preference_limits import BOOT_WAIT_MOST_S, NODES_MOST, SCORE_MOST
from corolistener.core.protocol.messages import TEXT_MOST
from corolistener.core.protocol.requests import Policy
from corolistener.core.status.vms import Selection
from corolistener.coroconf.facts import NODEID_MAX, PRIO_MAX, VERSION_MAX
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId, VmName
from corolistener.wire.control.arguments import Frame
from corolistener.wire.control.fields import NodeNumber, parse_args, require
from corolistener.wire.pull import TOKENS_MOST

GROUP = re.compile(r"[A-Za-z0-9_.:-]{1,64}")
"""Matches a valid name of a VM group. The name must be a single word, because it is used in the hypervisor's metadata and on
command lines."""
VMS_MOST = 500
"""Maximum number of VMs in one answer, because the size of a frame is limited."""
MOVES = 100
MOVES_MOST = 1000
"""The default and the highest limit of migrations for one `balance`."""
REASON_MOST = 500
"""Maximum characters in the reason for a panic. The reason must be short, because it is shown at the top of every output."""

Milliseconds = Annotated[int, Meta(ge=0, le=10**9)]
Rank = Annotated[int, Meta(gt=-(2**31), lt=2**31)]
NodelistId = Annotated[NodeId, Meta(ge=0, le=NODEID_MAX)]
Priority = Annotated[int, Meta(ge=0, le=PRIO_MAX)]
Replication = Literal["on", "off"] | None
REPLICATION = {"on": True, "off": False, None: None}
Addresses = Annotated[list[str], Meta(min_length=1, max_length=TOKENS_MOST)]
"""The limit is that of the join tokens that are valid at a time."""
Moves = Annotated[int, Meta(ge=0, le=MOVES_MOST)]
Uuid = Annotated[str, Meta(max_length=64)]
ConfText = Annotated[bytes, Meta(max_length=TEXT_MOST)]
ConfVersion = Annotated[int, Meta(ge=0, le=VERSION_MAX)]


class WaitArgs(Struct):
    wait_ms: Milliseconds


class _Preference(Struct):
    node: NodeNumber
    score: Annotated[int, Meta(ge=1, le=SCORE_MOST)]


class PolicyArgs(Struct):
    priority: Rank | None = None
    order: Rank | None = None
    together: frozenset[str] | None = None
    apart: frozenset[str] | None = None
    nodes: frozenset[NodeNumber] | None = None
    managed: bool | None = None
    prefer: Annotated[list[_Preference], Meta(max_length=NODES_MOST)] | None = None
    failback: bool | None = None
    boot_wait_s: Annotated[int, Meta(ge=0, le=BOOT_WAIT_MOST_S)] | None = None

    def to_policy(self, nodelist: Iterable[NodeId]) -> Policy:
        """Return the requested changes. There must be a change, and each node must be in the nodelist."""
        for key, groups in (("together", self.together), ("apart", self.apart)):
            for group in sorted(groups or ()):
                require(GROUP.fullmatch(group), key, "names of letters, digits and .:_- ", group)
        scores = {each.node: each.score for each in self.prefer or ()}
        if len(scores) < len(self.prefer or ()):
            raise RequestRefused("bad-request", "prefer: a node is named twice")
        if strange := sorted({*(self.nodes or ()), *scores} - set(nodelist)):
            raise RequestRefused("unknown-node", f"no node of the nodelist has the id {strange[0]}")
        prefer = None if self.prefer is None else tuple(sorted(scores.items()))
        policy = Policy(
            self.priority,
            self.order,
            self.together,
            self.apart,
            self.nodes,
            self.managed,
            prefer,
            self.failback,
            self.boot_wait_s,
        )
        if policy == Policy():
            keys = "priority, order, boot_wait_s, together, apart, nodes, prefer, failback or managed"
            raise RequestRefused("bad-request", f"nothing to change: {keys} is missing")
        return policy


def strip_reason(reason: str) -> str:
    """Return the reason for a panic or for `disarm`, which must be one line of text."""
    if not reason.strip() or not reason.isprintable() or len(reason) > REASON_MOST:
        raise RequestRefused("bad-request", f"reason: expected one line of at most {REASON_MOST} characters")
    return reason.strip()


class _VmsArgs(Struct):
    names: frozenset[VmName] | None = None
    node: NodeNumber | None = None
    after: VmName = VmName("")
    most: Annotated[int, Meta(ge=0, le=VMS_MOST)] = VMS_MOST
    explain: bool = False


def parse_vm_selection(args: Frame) -> Selection:
    vms = parse_args(args, _VmsArgs)
    return Selection(vms.names, vms.node, vms.after, vms.most, vms.explain)


class _PlanArgs(Struct):
    lose: frozenset[NodeNumber] | None = None
    drain: NodeNumber | None = None


def parse_plan_request(args: Frame) -> tuple[frozenset[NodeId], bool]:
    """Return the nodes of a `plan` request, and whether they are drained instead of lost."""
    match parse_args(args, _PlanArgs):
        case _PlanArgs(lose=None, drain=node) if node is not None:
            return frozenset((node,)), True
        case _PlanArgs(lose=nodes, drain=None) if nodes is not None:
            return nodes, False
    raise RequestRefused("bad-request", "plan: either lose or drain is required")
