"""Sabotages of the rules about storage that fails."""

from typing import Any

from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.messages import Absent
from corolistener.core.recovery import stranded
from corolistener.core.vms import outages, self_fencing
from corolistener.core.vms.instance import Instance
from corolistener.sim.machine.hypervisor import Hypervisor


def _killed(s: Any) -> dict[Any, Any]:
    return {name: each.killed_at + self_fencing.STUCK_MS for name, each in s.instances.vms.items() if each.killed}


def _despite_suspend(s: Any, node: Any, obstacle: Any = self_fencing.obstacle) -> str:
    why: str = obstacle(s, node)
    return "" if "`suspend`" in why else why


def _goes(s: Any, since: Any, now: Any) -> None:
    s.standing.step_aside(True)
    if s.me in s.group.peers and s.storages.declared.changed(s.group.ring):
        s.out.do(Multicast(Absent(s.group.ring, s.me)))


def _vanishes(hypervisor: Any, name: Any, end: Any) -> None:
    hypervisor._halt(hypervisor.instances.pop(name))
    hypervisor._ended(name, False)


STORAGE: dict[str, list[tuple[Any, str, Any]]] = {
    "a failed storage moves nothing": [(stranded, "moves", lambda s, now: {})],
    "a failed storage hinders no start": [(outages, "affects", lambda s, vm: False)],
    "the limit of a storage counts from its failure": [
        (outages, "overdue", lambda s, vm, node, limit_ms, now: outages.reached_since(s, vm, node) is not None)
    ],
    "a node is fenced although no other reaches the storage": [(self_fencing, "_stuck", _killed)],
    "a node whose process hangs is never fenced": [(self_fencing, "proceed", lambda s, now: None)],
    "a node is fenced with its healthy VMs": [(self_fencing, "_drain", lambda s, now: None), (self_fencing, "_emptied", bool)],
    "a node is fenced although the quorum needs it": [
        (self_fencing, "obstacle", lambda s, node: ""),
        (self_fencing, "_stay_aside", _goes),
    ],
    "a node steps aside although `suspend` is a proof": [(self_fencing, "obstacle", _despite_suspend)],
    "a killed process is gone when the hypervisor says so": [
        (Instance, "there", property(lambda it: it.state is not None or it.doubt or it.risky or it.ended_at is not None))
    ],
    "a paused VM has no pending write": [(outages, "may_write", lambda s, instance: False)],
    "an instance ends before its writes": [(Hypervisor, "linger", _vanishes)],
}
