"""Which cluster stack a pool uses, and whether an SR may be attached: xapi's rules and API errors as pure functions.

Attached SRs decide before clusters, and clusters before the default. No result depends on the order of the input.

Of several possible stacks, an installed one is preferred, then that of a cluster, the default, and the first by name. xapi
itself takes the first alternative that the SR's driver lists.

| error | parameters | when |
|---|---|---|
| UNKNOWN_CLUSTER_STACK | the name | the stack is no directory under the root, or its name has `/` or `..` |
| CLUSTER_STACK_CONSTRAINT | the SR or cluster, its stacks | another stack was asked for |
| INCOMPATIBLE_STATEFILE_SR | the required SR types | a heartbeat SR's type is not in `ha_supported_srs` |
| INCOMPATIBLE_CLUSTER_STACK_ACTIVE | the required stacks | the SR needs another stack than the one with which HA is on |
| CONFLICTING_CLUSTER_STACKS | the SRs or clusters | no stack suits all of them |
| UNKNOWN_SR_TYPE, UNKNOWN_SR | the SR, and its type | the description of the pool lacks it |

The last two rows are not errors of xapi's API. For INCOMPATIBLE_STATEFILE_SR, xapi itself reports the type of the given SR.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from corolistener.errors import RequestRefused

XHAD = "xhad"
Installed = Mapping[str, Collection[str] | None]
"""The stacks under `cluster-stack-root`, each with the SR types that can hold its state file; None if all types can."""


class StackError(RequestRefused):
    """An API error with its parameters."""

    def __init__(self, code: str, parameters: tuple[str, ...], why: str) -> None:
        super().__init__(code, f"{code}: {why}")
        self.parameters = parameters


@dataclass(frozen=True, slots=True)
class Pool:
    """What the choice depends on.

    - `types`: every known SR type, with the stacks of which it needs one; empty if it needs no stack.
    - `srs`: the attached SRs with their types.
    - `clusters`: the clusters that exist, with their stacks.
    - `active`: `pool.ha_cluster_stack` while HA is on, else None. It is '' in a pool from before that field, which uses xhad.
    """

    types: Mapping[str, Collection[str]] = field(default_factory=dict)
    srs: Mapping[str, str] = field(default_factory=dict)
    clusters: Mapping[str, str] = field(default_factory=dict)
    default: str = XHAD
    active: str | None = None


class Demand(NamedTuple):
    """The SR or cluster `name` needs one of `stacks`."""

    kind: str
    name: str
    stacks: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.kind} {self.name} requires {' or '.join(self.stacks)}"


def choose_stack(
    pool: Pool, installed: Installed, wanted: str = "", heartbeat_srs: Iterable[str] = ()
) -> tuple[str, list[Demand]]:
    """Return the stack for `pool.enable_ha`, and the demands that decide it. Raises StackError.

    `wanted` is the parameter `cluster_stack`; '' lets the pool choose. Of several possible stacks, an installed one is
    preferred, then that of a cluster, then the default, then the first by name.
    """
    if wanted:
        _require_installed(wanted, installed)
    demands = _stack_demands(pool)
    possible = _stacks_meeting_all(demands) if demands else {wanted or pool.default}
    if against := next((each for each in demands if wanted and wanted not in each.stacks), None):
        raise StackError("CLUSTER_STACK_CONSTRAINT", (against.name, ",".join(against.stacks)), f"{against}, not {wanted}")
    running = pool.clusters.values()
    stack = wanted or min(possible, key=lambda each: (each not in installed, each not in running, each != pool.default, each))
    _require_installed(stack, installed)
    for sr in sorted(heartbeat_srs):
        _require_state_file(pool, sr, stack, installed[stack])
    return stack, demands


def require_sr_attachable(pool: Pool, sr: str, kind: str) -> None:
    """Raise StackError if `PBD.plug` must refuse to attach this SR of the type `kind`."""
    new = _demand_of_sr(pool, sr, kind)
    active = pool.active or XHAD
    if pool.active is not None and new.stacks and active not in new.stacks:
        why = f"{new}, but HA is on with {active}: disable HA first"
        raise StackError("INCOMPATIBLE_CLUSTER_STACK_ACTIVE", (",".join(new.stacks),), why)
    if new.stacks:
        _stacks_meeting_all(_stack_demands(replace(pool, srs={**pool.srs, sr: kind})))


def _stack_demands(pool: Pool) -> list[Demand]:
    srs = [_demand_of_sr(pool, sr, kind) for sr, kind in sorted(pool.srs.items())]
    clusters = [Demand("cluster", name, (stack,)) for name, stack in sorted(pool.clusters.items())]
    return [each for each in srs if each.stacks] or clusters


def _demand_of_sr(pool: Pool, sr: str, kind: str) -> Demand:
    if kind not in pool.types:
        known = ", ".join(sorted(pool.types)) or "none"
        raise StackError("UNKNOWN_SR_TYPE", (sr, kind), f"SR {sr} has the type {kind}; the known types are: {known}")
    return Demand("SR", sr, tuple(sorted(set(pool.types[kind]))))


def _stacks_meeting_all(demands: list[Demand]) -> set[str]:
    """Return the stacks that meet all demands. The error names only the demands that narrow the choice."""
    possible = set(demands[0].stacks)
    sides = demands[:1]
    for each in demands:
        if not possible.issubset(each.stacks):
            possible = possible.intersection(each.stacks)
            sides = [*sides, each]
        if not possible:
            why = f"{', '.join(map(str, sides[:-1]))}, but {each}"
            raise StackError("CONFLICTING_CLUSTER_STACKS", tuple(side.name for side in sides), why)
    return possible


def _require_installed(stack: str, installed: Installed) -> None:
    if "/" in stack or ".." in stack or stack not in installed:
        there = ", ".join(sorted(installed)) or "none"
        raise StackError("UNKNOWN_CLUSTER_STACK", (stack,), f"{stack} is not installed; the installed stacks are: {there}")


def _require_state_file(pool: Pool, sr: str, stack: str, supported: Collection[str] | None) -> None:
    if sr not in pool.srs:
        raise StackError("UNKNOWN_SR", (sr,), f"the heartbeat SR {sr} is not among the attached SRs")
    if supported is not None and pool.srs[sr] not in supported:
        types = sorted(set(supported))
        why = (
            f"SR {sr} has the type {pool.srs[sr]}, but the state file of {stack} needs {' or '.join(types) or 'a listed type'}"
        )
        raise StackError("INCOMPATIBLE_STATEFILE_SR", (",".join(types),), why)
