"""Whether this node can isolate its VMs, and which timeout its watchdog should have for that reason (safety rule 46).

The short timeout is in force only while it costs nothing that the usual one would survive.

It is a setting of its own, so that a node that cannot isolate falls back to the usual timeout by itself. A planned restart of
the daemon has the usual timeout too, if the cluster can record that.
"""

from corolistener.core.fencing import offers
from corolistener.core.model import mirrors
from corolistener.core.model.config import IsolationConfig
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.vm import Vm
from corolistener.core.vms.scope import VmsScope


def choose_timeout_and_announce(s: VmsScope) -> None:
    """Choose the timeout, and announce what this node can do."""
    config = s.config.vms.isolation
    if config is None:
        return
    s.watchdog.wanted_ms = _wanted_timeout_ms(s, config)
    offer = offers.build_offer_fields(not why_cannot_isolate(s, config), config.shares, config.addresses, config.unwatched)
    if offer != s.watchdog.offer:
        s.watchdog.offer = offer
        s.out.hello = True


def _wanted_timeout_ms(s: VmsScope, config: IsolationConfig) -> int:
    if s.mode is Mode.LEAVING or s.arming.unwatched:
        return 0
    if s.isolation.resets:
        return config.short_ms
    if s.isolation.active or config.restarting or why_usual_timeout(s, config):
        return config.usual_ms
    return config.short_ms


def why_cannot_isolate(s: VmsScope, config: IsolationConfig) -> str:
    """Return why this node could not isolate all its VMs, or ''."""
    if config.obstacle:
        return config.obstacle
    shares = set(dict(config.shares))
    placed = (row.vm for row in s.replica.ledger.placements_on(s.me) if row.on)
    present = (each.vm for each in s.instances.vms.values() if each.may_exist and not each.foreign)
    outside = [vm.name for vm in (*placed, *present) if not vm.storages or not mirrors.non_mirror_storages(vm) <= shares]
    return f"{min(outside)} has a storage that cannot be blocked" if outside else ""


def why_usual_timeout(s: VmsScope, config: IsolationConfig) -> str:
    """Return the lasting reason for which this node keeps the usual timeout, or ''."""
    if why := why_cannot_isolate(s, config):
        return why
    if not s.has_disk:
        return "without a heartbeat disk, the timeout also limits an outage of the ring"
    if s.local_file.cluster.device and not s.local_file.cluster.arbiter:
        return "the timeout also limits an outage of the quorum device"
    stalled = [name for name, each in s.instances.vms.items() if each.foreign and _is_on_a_share(each.vm, config)]
    return f"an isolation would stall {min(stalled)}, which is not protected" if stalled else ""


def _is_on_a_share(vm: Vm, config: IsolationConfig) -> bool:
    return any(storage in vm.storages for storage, _ in config.shares)
