"""What operators want of the VMs on this node.

Safety rule 50, the last command wins: The master writes each accepted start, stop or restart into the VM's row as a wish, which
replaces the previous one. The command is answered, and the node acts, only after the commit.

- The wish is not the fact. The row stays `on`, so the VM keeps its memory and needs a proof. A move deletes the wish.
- The master drops a wish if an instance without a label runs in place of a labelled one, because a user has then started the VM
  again. A wish for an absent node stays: its order with a start by hand is unknown.
- A start gives no new generation to a VM that may run unseen, because its node would destroy that instance.
- The master drops a queued request when its command has timed out, and a queued start when it grants a later request.
"""

from corolistener.core.ledger import wishes
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Placed, Relocation
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.vms import definition_reports
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope


def wish_to_fulfil(s: VmsScope, row: Placed | None) -> Wish | None:
    """Return the wish that this node must fulfil."""
    if row is None or row.node != s.me:
        return None
    return wishes.wish_of(s, row)


def order_to_end_instance(s: VmsScope, row: Placed | None) -> Wish | Relocation | None:
    """Return the operator's stop, restart or relocation for which this node must end its instance."""
    if row is None or row.node != s.me:
        return None
    wish = wishes.wish_of(s, row)
    return wish if wish is not None and wish.ends else moves.relocation_of(row)


def apply_committed_wish(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Let a committed wish replace what the VM's user has done before it."""
    wish = wishes.wish_of(s, row)
    if wish is None or row.node != s.me:
        return
    if instance.ended and not definition_reports.has_current_saved_memory(s.instances, row, s.me):
        instance.ended = False
        if wish.goal is Goal.STOP:  # the master may be dropping the wish just now, and the VM must stay off then too
            s.instances.stopped_in[row.vm.name] = row.vm.uuid, row.generation
    if wish.goal is Goal.RUN and instance.pause.cause in (Pause.USER, Pause.ASLEEP) and not instance.pause.woken:
        s.instances.request_wakeup(row)
