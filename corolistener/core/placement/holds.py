"""VMs that wait because their newest data is not where they would start, and how an operator overrules that."""

from dataclasses import replace

from corolistener.core.model import needs, origin
from corolistener.core.model.vm import Vm
from corolistener.core.protocol import commands


def advice(vm: Vm, node: str) -> str:
    """Return which data of the VM only its node has, and what an operator can type; '' if the VM has no such data.

    `node` is the name of the VM's node.
    """
    force = f"`{commands.about_vm('start --force', vm.name)}`"
    if last := needs.own(vm, needs.LAST_DISKS):
        mend = f"correct the disks with `{commands.virsh('edit', vm.name)}` on {node}, or {force} starts it as defined"
        return f"its definition does not have {', '.join(last)}: {mend}"
    if needs.own(vm, needs.SAVED):
        use = commands.virsh("start", vm.name)
        return f"only {node} has {needs.SAVED}: there, `{use}` continues with it; {force} discards it and boots the VM"
    if data := needs.own(vm):
        instead = "from its last stored definition, whose disks may be outdated"
        return f"only {node} has {', '.join(data)}: bring {node} back, or {force} starts it {instead}"
    return ""


def overruled(vm: Vm) -> Vm:
    """Return the VM without the needs that only its node meets. The next node that reports the VM sets all needs anew."""
    nodes = None if needs.own(vm, needs.LOCAL_DISK) else vm.nodes
    return replace(origin.with_any_disks(needs.migrating(vm)), nodes=nodes)
