"""Withdraws the watchdog as a proof, and offers it again."""

from corolistener.core.fencing import drill_results, endurance, kinds
from corolistener.core.ledger import replication
from corolistener.core.membership import admission, waiver
from corolistener.core.membership.waiver import Waiver
from corolistener.core.model.lifecycle import Mode
from corolistener.core.vms.scope import VmsScope


def advance_waiver(s: VmsScope) -> None:
    """Withdraw the watchdog as a proof while this node accepts no timeout about itself (safety rule 43).

    The settings of the other nodes may differ, or change while this node is cut off. So only this node's row binds them. Each
    step waits until the one before is committed, and is on this node's disk for the next process.
    """
    dog = s.watchdog
    vms = s.config.vms
    accepted = drill_results.trusted_proof_kinds(s.replica.ledger, s.me, kinds.valid_proof_kinds(vms, vms.weak))
    timeout = endurance.proof_timeout_ms(endurance.Means(s.config.timing, admission.armed_announcement(s), accepted))
    goal = Waiver.GRANTED if timeout is None and dog.timeout_ms and s.config.xapi is None else Waiver.NONE
    if dog.waiver is goal or s.mode is not Mode.RUNNING or dog.declared_off:
        return
    if admission.is_announcement_committed(s, replication.committed_index(s)) and replication.is_stored(s, 0):
        dog.waiver = goal if dog.waiver is Waiver.PENDING else Waiver.PENDING
        s.out.hello = True


def restore_waiver_step(s: VmsScope) -> None:
    """Continue at the step of the waiver that the former process has stored."""
    row = s.replica.ledger.known.get(s.me)
    if row is not None and not s.replica.doubt and s.config.xapi is None:
        s.watchdog.waiver = waiver.waiver_step_of(row)
