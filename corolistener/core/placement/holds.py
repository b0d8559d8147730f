"""VMs that wait because their newest data is not where they would start, and how an operator overrules that."""

from dataclasses import replace

from corolistener.core.model import need_texts, needs, origin
from corolistener.core.model.migration import outside
from corolistener.core.model.migration.belongings import copy_of, with_copy
from corolistener.core.model.migration.outside import Mark
from corolistener.core.model.ties import Tie
from corolistener.core.model.vm import Vm
from corolistener.core.protocol import commands


def advice_for_tied_vm(vm: Vm, node: str, is_up: bool = False) -> str:
    """Return which data of the VM only its node has, and what an operator can type; '' if the VM has no such data.

    `node` is the name of the VM's node. `is_up`: that node is a member, so it would keep the VM after a mere `--force`.
    """
    force = f"`{commands.vm_command('start --force', vm.name)}`"
    if (mark := outside.mark_of(vm)) is not None:
        return advice_for_departed_vm(vm, mark)
    if last := needs.ties_of(vm, needs.LAST_DISKS):
        mend = f"correct the disks with `{commands.virsh_command('edit', vm.name)}` on {node}, or {force} starts it as defined"
        return f"its definition does not have {need_texts.join_needs(last)}: {mend}"
    if needs.ties_of(vm, needs.SAVED):
        use = commands.virsh_command("start", vm.name)
        saved = need_texts.format_need(Tie(needs.SAVED))
        return f"only {node} has {saved}: there, `{use}` continues with it; {force} discards it and boots the VM"
    if not (data := needs.ties_of(vm)):
        return ""
    if is_up and needs.ties_of(vm, needs.LOCAL_DISK):  # a forced start would miss the disk on every other node too
        edit = commands.advice_for_missing_disk(vm.name, node)
        start = f"`{commands.vm_command('start', vm.name)}` starts it"
        return f"it needs {need_texts.join_needs(data)} on {node}: {edit}; then {start}"
    if is_up:
        start = f"restore there what is missing, and `{commands.vm_command('start', vm.name)}` starts it on {node}"
        return f"it needs {need_texts.join_needs(data)} on {node}: {start}; {_forced_start_advice(vm, ' --on NODE')}"
    return f"only {node} has {need_texts.join_needs(data)}: bring {node} back, or {_forced_start_advice(vm)}"


def advice_for_departed_vm(vm: Vm, mark: Mark) -> str:
    """Return the advice for a VM that has no instance here, and may have one outside the cluster."""
    force = f"if it runs nowhere, `{commands.vm_command('start --force', vm.name)}` boots it from its old definition"
    force += ", which lacks the writes after any later snapshot"
    if mark is Mark.LEFT:
        forget = f"run `{commands.vm_command('forget', vm.name)}` and start it only on its new host"
        return f"it has left the cluster by a migration: migrate it back, or {forget}; {force}"
    stop = f"if it runs there, `{commands.vm_command('stop', vm.name)}` records that"
    return f"it may have left the cluster, so look at the target of its migration: {stop}; {force}"


def _forced_start_advice(vm: Vm, target: str = "") -> str:
    if blank := blank_state_warning(vm):
        return f"`{commands.vm_command(f'start --blank-state{target}', vm.name)}` starts it {blank}"
    force = f"`{commands.vm_command(f'start --force{target}', vm.name)}`"
    if needs.has_drifted(vm):
        return f"{force} starts it as it was defined before the hold, perhaps from outdated disks or state"
    if all(each.kind in needs.STATE for each in needs.ties_of(vm)):
        return f"{force} starts it from the last copy, which may be outdated"
    return f"{force} starts it from its last stored definition, whose disks may be outdated"


def blank_state_warning(vm: Vm) -> str:
    """Return what a start on another node means for a VM whose state has no copy, or ''."""
    if copy_of(vm) is not None or not needs.state_kinds_of(vm):
        return ""
    state = need_texts.join_needs(map(Tie, needs.state_kinds_of(vm)), " and ")
    return f"with blank state in place of {state}; an encrypted disk may stay locked"


def without_local_needs(vm: Vm, blank: bool = False) -> Vm:
    """Return the VM without the needs that only its node meets. The next node that reports the VM sets all needs anew."""
    nodes = None if needs.ties_of(vm, needs.LOCAL_DISK) else vm.nodes
    if blank:
        vm = with_copy(vm, None)
    freed = needs.for_live_migration(vm)
    if copy_of(vm) is not None and needs.is_state_copied(vm):
        freed = needs.with_copied_state(freed, needs.state_kinds_of(vm))
    if needs.has_drifted(vm):
        freed = needs.with_overruled_tie(freed, needs.DRIFTED)
    return replace(origin.with_any_disks(freed), nodes=nodes)
