"""Once a minute, the master logs the VMs that should be running but are not, with the reasons.

Safety rule 12, no silent wait: No VM waits without a log entry. Every minute, the master logs `proof-missing` for each unproven
node, and `vms-wait` for each other reason.
"""

from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.status import vm_states
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant

EVERY_MS = 60_000
NAMES_MOST = 10
"""Maximum number of names in a log line. If 10 000 VMs wait for the same reason, the log gets one line."""
TOLD = ("disks", "frozen", "given-up", "manager", "may-have-left", "mirror", "no-room", "storage", "unkept", "unplaced")
"""This module logs the VMs that cannot run for one of these reasons. Two other reasons are logged elsewhere. A missing proof
that a lost node is off is logged per node (core/fencing/proofs). A panic is logged for the whole cluster."""


def log_waiting_vms_if_due(s: StatusScope, now: Instant) -> None:
    """Every minute, log the VMs that cannot run, one line per reason. Begin one minute after this node became master."""
    if not s.role.acting or not s.replica.open:
        s.remind_at = None
        return
    if s.remind_at is None:
        s.remind_at = Instant(now + EVERY_MS)
    if now < s.remind_at:
        return
    s.remind_at = Instant(now + EVERY_MS)
    found = vm_states.waiting_vms_by_reason(s)
    for why in TOLD:
        if names := found.get(why):
            more = f" and {len(names) - NAMES_MOST} more" if len(names) > NAMES_MOST else ""
            s.out.log(NoteCode.VM_WAITS, why=why, vms=len(names), names=", ".join(names[:NAMES_MOST]) + more)


def next_deadlines(s: StatusScope) -> list[Instant]:
    """Return when the next reminder is due."""
    return [s.remind_at] if s.role.acting and s.remind_at is not None else []
