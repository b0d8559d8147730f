"""What operators want of the VMs on this node (safety rule 50)."""

from corolistener.core.ledger import wishes
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.vms import written
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope


def wish_to_fulfil(s: VmsScope, row: Placed | None) -> Wish | None:
    """Return the wish that this node must fulfil."""
    if row is None or row.node != s.me:
        return None
    return wishes.wish_of(s, row)


def apply_committed_wish(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Let a committed wish replace what the VM's user has done before it."""
    wish = wishes.wish_of(s, row)
    if wish is None or row.node != s.me:
        return
    if instance.ended and not written.has_current_saved_memory(s.instances, row, s.me):
        instance.ended = False
        s.instances.turn += 1
    if wish.goal is Goal.RUN and instance.pause.cause in (Pause.USER, Pause.ASLEEP) and not instance.pause.woken:
        s.instances.request_wakeup(row)
