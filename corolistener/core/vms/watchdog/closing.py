"""Gives the watchdog up when the daemon leaves the cluster.

A daemon that ends without a leave keeps the watchdog armed, also after `prepare-restart` and a stop. Unless the node is held,
only a daemon that works again in time prevents the reset. Stopping or removing the units does not.
"""

from corolistener.core.ledger import member_reports, replication
from corolistener.core.membership import admission
from corolistener.core.protocol.actions import DisarmWatchdog
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import exposure
from corolistener.core.vms.watchdog_state import Closing


def disarm_before_farewell(s: VmsScope) -> bool:
    """Disarm the watchdog before `Farewell` is sent. Return True if nothing is left to do.

    Normally the node first announces that it has no watchdog, and waits until the ledger has committed that announcement.

    The watchdog stays armed if a VM may be migrating to this node. No daemon would control that VM, so in this case `Farewell`
    does not prove that the node runs nothing (proofs.on_farewell).

    A quarantined (`disallowed`) node does not wait for readmission. Readmission requires the node to destroy its outdated
    instances, and a leaving node skips that cleanup.
    """
    if s.isolation.active:
        return False  # only the reset discards the pending writes
    if not s.watchdog.timeout_ms or s.watchdog.closed or (s.replica.open and member_reports.has_incoming_vm(s, s.me)):
        return True
    if s.arming.unwatched or (s.replica.blank and s.instances.any and not s.lease.ever_held):
        _close_device(s)  # no other node relies on it: this node has stood down, or no ledger contains its VMs
        return True
    if (_cannot_record_announcement(s) or _leaves_vms_behind(s)) and exposure.is_no_vm_running(s) and not s.instances.any:
        # Without quorum, the ledger cannot record the disarming. No VM is here, so it is safe to disarm anyway. Otherwise the
        # watchdog would reset the node during its shutdown.
        _close_device(s)
        return True
    if not s.watchdog.declared_off:
        s.watchdog.closing = Closing.ANNOUNCED
        s.out.hello = True
    elif admission.is_announcement_committed(s, replication.committed_index(s)):
        _close_device(s)
        return True
    return not s.quorate or replication.is_quorate_but_cannot_commit(s)


def _close_device(s: VmsScope) -> None:
    if s.watchdog.closing is Closing.ANNOUNCED:
        s.watchdog.closing = Closing.CLOSED
    else:
        s.watchdog.closing = Closing.CLOSED_UNANNOUNCED
    s.out.emit(DisarmWatchdog(s.out.new_ticket()))


def _leaves_vms_behind(s: VmsScope) -> bool:
    """Return True if the host is shut down with VMs that no node has taken. The timeout then stays a proof, as after a power
    loss, because the other nodes may stop before they have stored the farewell."""
    return s.departure.host_stops and any(row.on for row in s.replica.ledger.placements_on(s.me))


def _cannot_record_announcement(s: VmsScope) -> bool:
    """Return True if the members are too few to record an announcement."""
    return bool(s.quorum.needed) and (
        not s.quorum.is_reached_by(s.group.present) or replication.is_quorate_but_cannot_commit(s)
    )
