"""What a client computes from the answer to `layout`."""

from corolistener.answers.typed import Annotated, NotRequired, TypedDict
from corolistener.answers.vms import FromNode, Gap, LocalNetwork, Loss, Refusal, Unplaced, Unprotected


class Shortfall(TypedDict):
    """A node whose VMs would not all fit on the others."""

    node: Annotated[int, "Id of the node."]
    vms: Annotated[int, "Number of VMs that would not fit."]


class Tolerance(TypedDict):
    """How many nodes can be lost."""

    any: Annotated[int, "The largest N for which `plan --any N` says yes."]
    tolerate: Annotated[int, "The setting `[vms] tolerate` of this node."]
    load_percent: Annotated[int | None, "How full the memory would be without the biggest node. Null if no node would be left."]
    pinned: Annotated[list[str], "VMs that cannot fail over, and so are not covered."]
    covered: Annotated[int, "Number of the other VMs that should run."]
    short: Annotated[list[Shortfall], "The single losses after which VMs would not fit, the worst first."]
    blocked: Annotated[
        list[Loss], "A single loss after which the VMs might not start although they fit. Empty if none is known."
    ]
    one_more: NotRequired[
        Annotated[
            str,
            "What `plan --any` says about one node more than `any`: no, not-known-yet or not-proven. "
            "Missing if `any` is at least 1 and at least `tolerate`.",
        ]
    ]


class Stage(TypedDict):
    """One stage of a course of losses."""

    lose: Annotated[list[int], "Ids of the nodes that are lost next."]
    proven: Annotated[list[int], "Ids of the lost nodes whose proofs come then, so that their VMs are placed."]


class Pinned(FromNode):
    """A VM that cannot fail over."""

    refusals: Annotated[list[Refusal], "Why no other node could run the VM. Empty if the VM is in conflict."]


class AnyLosses(TypedDict):
    """Whether any N nodes can be lost."""

    any: Annotated[int, "N."]
    possible: Annotated[bool, "True if it is certain that all VMs fail over, except the pinned VMs."]
    exhaustive: Annotated[bool, "Whether every case was tried. If not, `possible` may be false without a known bad case."]
    fits: Annotated[bool, "True if it is certain that the VMs find nodes, apart from votes and proofs."]
    lose: Annotated[list[int], "Ids of nodes whose loss has `gaps`."]
    gaps: Annotated[list[Gap], "What would keep the other nodes from taking over after that loss."]
    worst: Annotated[list[Stage], "The worst case for the placement, among those that were tried."]
    owed: Annotated[list[Unplaced], "VMs that no node could take in the worst case."]
    free_mib: Annotated[int, "Free memory of the remaining nodes in the worst case, in MiB."]
    waiting: Annotated[list[str], "VMs whose node is lost already."]
    pinned: Annotated[list[Pinned], "VMs that cannot fail over. They only count as load on their nodes."]
    local_networks: Annotated[list[LocalNetwork], "The networks of VMs that end at the host. They do not change `possible`."]
    unprotected_by_node: Annotated[list[Unprotected], "The members' running unmanaged VMs. They do not change `possible`."]
