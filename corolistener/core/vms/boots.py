"""Lets the start order wait for guests that boot (placement.md#waiting-for-a-guest).

The node that starts a VM with a boot wait reports it as `booting`, until its guest agent connects or the time is over. A node
whose VMs wait for that report also counts the time, because the report can outlast a daemon that hangs, and a restart renews
it. Both read the boot wait from the VM's row each time, so a new value applies at once. Nothing is stored: if the instance or
the daemon goes, the wait ends early.

The waits of several start orders add up. A booting VM takes none of the `parallel_starts`.
"""

from collections.abc import Iterable

from corolistener.core.ledger import wishes
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model import boot_wait
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.vms.instance import GuestBoot, Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, VmName


def _end_of_wait(s: LedgerScope, name: VmName, since: Instant) -> Instant:
    """Return when a wait for this VM's guest ends, if it has begun at `since`."""
    row = s.replica.ledger.placements.get(name)
    if row is None:
        return since
    return Instant(since + boot_wait.seconds_of(row.vm) * 1000)


# -- the node of the guest


def on_operation_finished(s: VmsScope, instance: Instance, outcome: Outcome) -> None:
    """Begin the boot of a VM that this node has started. The instance is still suspended, so no report shows it running."""
    if instance.operation is not Operation.START or outcome.result is not Result.DONE:
        return
    row = s.replica.ledger.row_of(instance.vm)
    if row is not None and boot_wait.seconds_of(row.vm):
        instance.boot = GuestBoot()


def track_boot(s: VmsScope, instance: Instance, now: Instant) -> None:
    """Count the time of a boot from when the guest runs, and end the boot."""
    boot = instance.boot
    if boot is None:
        return
    if boot.since is None and instance.state is VmState.RUNNING:
        boot.since = now
    if instance.has_agent or any(now >= at for at in recheck_times(s, instance)):
        instance.boot = None


def recheck_times(s: VmsScope, instance: Instance) -> list[Instant]:
    """Return when the instance's boot ends without an agent."""
    if instance.boot is None or instance.boot.since is None:
        return []
    return [_end_of_wait(s, instance.vm.name, instance.boot.since)]


# -- the nodes that wait


def booting_vms(s: LedgerScope) -> list[Vm]:
    """Return the VMs for which later VMs wait, sorted by name."""
    found = []
    for node in s.group.present:
        for name in s.group.peers[node].inventory.booting:
            row = s.replica.ledger.placements.get(name)
            if row is not None and row.node == node and _is_worth_waiting_for(s, row):
                found.append(row.vm)
    return sorted(found, key=lambda vm: vm.name)


def _is_worth_waiting_for(s: LedgerScope, row: Placed) -> bool:
    return row.on and bool(boot_wait.seconds_of(row.vm)) and not wishes.wants_instance_ended(s, row)


def track_awaited_order(s: VmsScope, waiting: Iterable[Vm], now: Instant) -> int | None:
    """Return the lowest start order of a guest for which this node's `waiting` VMs still wait, or None.

    An expired time is kept for as long as a later VM waits here, so that a second boot does not renew it.
    """
    awaited = s.instances.awaited_guests
    rows = s.replica.ledger.placements
    last = max((vm.start_order for vm in waiting), default=None)
    for name in list(awaited):
        if last is None or name not in rows or rows[name].vm.start_order >= last:
            del awaited[name]
    if last is None:
        return None
    earlier = [vm for vm in booting_vms(s) if vm.start_order < last]
    for vm in earlier:
        awaited.setdefault(vm.name, now)
    return min((vm.start_order for vm in earlier if now < _end_of_wait(s, vm.name, awaited[vm.name])), default=None)


def wait_deadlines(s: VmsScope) -> list[Instant]:
    """Return when this node's waits for guests end."""
    return [_end_of_wait(s, name, since) for name, since in s.instances.awaited_guests.items()]
