"""What may still run on this node, and whether other nodes rely on its watchdog to end that.

Safety rule 2, a blind node is not empty: A node that cannot see its VMs never assumes that they are suspended. It does not feed
the watchdog without a lease, and sends a farewell only after a complete inventory.
"""

from corolistener.core.membership.waiver import Waiver
from corolistener.core.vms import lease_exemption, outages
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant


def is_founding_node(s: VmsScope) -> bool:
    """Return True if no other node can rely on this watchdog, as during `init` (safety rule 13).

    A node whose disk has lost the ledger looks new too. But a watchdog that other nodes rely on was running before.
    """
    return s.watchdog.private and s.replica.blank and not lease_exemption.may_have_managed_instance(s)


def may_lose_vms_by_timeout(s: VmsScope) -> bool:
    """Return True if another node may start this node's VMs after a timeout, so that they must stop or be reset.

    With two_node, no timeout is a proof: this node would run its VMs for as long as its corosync runs.
    """
    return s.config.xapi is not None or (s.quorum.exclusive and s.watchdog.waiver is not Waiver.GRANTED)


def may_service_outrun_lease(s: VmsScope, now: Instant) -> bool:
    """Return True if the service may run here without a lease.

    A service that cannot be killed gets the time for its stop, because a reset would only interrupt that stop. The other nodes
    wait for that time too.
    """
    stopping = not s.config.serving.killable and s.role.kill_at is not None and now < s.role.kill_at
    return not s.lease.is_valid(now) and not s.duties.service_stopped and not stopping


def are_vms_harmless(s: VmsScope, now: Instant) -> bool:
    """Return True if no VM that other nodes may start can execute or write here."""
    if not s.isolation.active:
        return is_no_vm_running(s) or are_all_suspended_or_exempt(s, now)
    isolated = s.isolation.uuids
    newer = (each for each in s.instances.vms.values() if each.state is not None and each.vm.uuid not in isolated)
    return s.isolation.confirmed and all(each.quiet for each in newer)


def is_no_vm_running(s: VmsScope) -> bool:
    """Return True if it is certain that no VM runs on this node.

    On a node without a hypervisor, that is certain only if the ledger places no VM on the node.
    """
    if not s.config.vms.hypervisor:
        return not s.replica.ledger.at.get(s.me)
    return s.instances.quiet and not any(outages.may_have_pending_write(s, each) for each in s.instances.vms.values())


def are_all_suspended_or_exempt(s: VmsScope, now: Instant) -> bool:
    """Return True if every instance here is either suspended, or exempt from suspension because it was never in a ledger."""
    instances = s.instances
    others = (each for name, each in instances.vms.items() if not lease_exemption.is_exempt_from_suspension(s, name, now))
    return instances.known and all(each.quiet and not outages.may_have_pending_write(s, each) for each in others)
