"""How long the VMs of a dead node wait, for `check`, `plan` and `init` (docs/guide/storage.md#the-time-of-a-failover)."""

from corolistener.answers.vms import Endurance


def describe_restart_time(figures: Endurance, brief: bool = False) -> str:
    """Return when the VMs fail over. `brief` omits locks that cost no time."""
    failover_ms = figures["failover_ms"]
    agents = figures["agents"]
    lock_ms = figures["lock_ms"]
    proven = _describe_proof_time(failover_ms, agents)
    if lock_ms is None:
        return f"{proven}, but NFSv3 may keep its locks, and its VMs down, until it has booted again"
    if not lock_ms or (not agents and failover_ms is not None and lock_ms <= failover_ms):
        return proven
    if brief and figures["reports_restart"]:
        return proven
    if figures["reports_restart"]:
        return f"{proven}; a survivor then ends its locks on the NFS server"
    if figures["releases"]:
        return f"{proven}; the storage hook then ends its locks, which would last {format_seconds(lock_ms)}"
    return (
        f"after {format_seconds(lock_ms)} at the earliest, "
        f"because the storage keeps its locks that long; the proof comes {proven}"
    )


def _describe_proof_time(failover_ms: int | None, agents: bool) -> str:
    if failover_ms is None:
        return "when its fence agent has switched it off" if agents else "after its fence agent or an operator confirms"
    after = f"after {format_seconds(failover_ms)}"
    return f"when its fence agent has switched it off, or else {after}" if agents else after


def format_seconds(ms: int) -> str:
    return f"{ms // 100 / 10:g} s"
