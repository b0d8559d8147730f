"""What operators want of the VMs on this node (safety rule 50). Beside an older member, only this process knows of a stop."""

from corolistener.core.ledger import wishes
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.vms import written
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant


def wish_for(s: VmsScope, row: Placed | None) -> Wish | None:
    """Return the wish that this node must fulfil."""
    if row is None or row.node != s.me:
        return None
    _, stop = s.instances.stops.get(row.vm.name, (0, None))
    return wishes.of(s, row) or stop


def follow(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Let a committed wish replace what the VM's user has done before it."""
    wish = wishes.of(s, row)
    if wish is None or row.node != s.me:
        return
    if instance.ended and not written.saved(s.instances, row, s.me):
        instance.ended = False
        s.instances.turn += 1
    if wish.goal is Goal.RUN and instance.pause.cause in (Pause.USER, Pause.ASLEEP) and not instance.pause.woken:
        s.instances.wake(row)


def settle_stops(s: VmsScope) -> None:
    """Forget the stops in memory that are outdated or fulfilled. A fulfilled stop is reported like a user's shutdown."""
    stops = s.instances.stops
    for name, (generation, _) in list(stops.items()):
        row = s.replica.ledger.placements.get(name)
        instance = s.instances.vms.get(name)
        if row is None or instance is None or row.generation != generation or _is_replaced(s, row):
            del stops[name]
        elif instance.state is None and not instance.risky and s.instances.known:
            del stops[name]
            instance.ended = row.on
            s.instances.turn += 1


def _is_replaced(s: VmsScope, row: Placed) -> bool:
    return wishes.are_kept(s) and wishes.of(s, row) is not None


def view_formed(s: VmsScope, fact: ViewFormed, now: Instant) -> None:
    """Keep the stops in progress when an older member joins, because the next term voids their wishes."""
    if wishes.are_kept(s) or s.me in fact.formed.left_behind:
        return
    for row in s.replica.ledger.on(s.me):
        wish = wishes.of(s, row)
        instance = s.instances.vms.get(row.vm.name)
        if wish is not None and wish.goal is Goal.STOP and instance is not None and instance.ending:
            s.instances.stop(row, wish.force)
