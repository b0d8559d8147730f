"""Shows a revert to a snapshot as one job of a VM that stays on (safety rule 14).

libvirt ends the instance, and starts another one from the snapshot. That instance has the label of the snapshot's time, perhaps
from another node. The label does not count: the memory fits the disks, because the disks are reverted too.
"""

from dataclasses import replace

from corolistener.core.model.reports import Pause, VmState
from corolistener.effects.vm import jobs
from corolistener.effects.vm.inspection import Inspection
from corolistener.effects.vm.meanings import Job


def adjust_for_revert(now: Inspection, was: Inspection | None, announced: bool) -> Inspection:
    """Return what to report after the read `now`. `announced`: an event says that a revert has ended the instance of `was`."""
    if now.observed is None or now.labelled or not _is_reverted(now, was, announced):
        return now
    observed = replace(now.observed, generation=0, ending=False, reverted=True)
    if observed.state is VmState.SUSPENDED and now.meaning.reverted:
        observed = replace(observed, pause=Pause.USER)
    elif observed.pause in (Pause.USER, Pause.NODE):
        observed = replace(observed, pause=now.meaning.pause)
    if not _is_revert_in_progress(now, was):
        return replace(now, observed=observed)
    observed = replace(observed, pause=Pause.BUSY, immovable=jobs.why_job_blocks_migration(now.name, Job.REVERT.value))
    if was is not None and was.observed is not None and was.uuid == now.uuid:
        # libvirt stores the snapshot's definition only at the end, and the VM's rules cannot be restored before that.
        observed = replace(observed, vm=was.observed.vm, unmanaged=was.observed.unmanaged, let_go=was.observed.let_go)
        now = replace(now, text=was.text, why=was.why)
    return replace(now, observed=observed, reverting=True)


def _is_reverted(now: Inspection, was: Inspection | None, announced: bool) -> bool:
    """Return whether a revert has made the instance. Only the event shows that for a snapshot without memory."""
    if now.meaning.reverted or now.job == Job.REVERT.value:
        return True
    if was is not None and was.observed is not None and was.id == now.id:
        return was.observed.reverted
    return announced


def _is_revert_in_progress(now: Inspection, was: Inspection | None) -> bool:
    """Return whether the revert is still in progress. Near its end, libvirt 11 shows only a pause and a snapshot's job."""
    if now.meaning.state is not VmState.SUSPENDED or now.meaning.reverted:
        return False
    if now.job == Job.SNAPSHOT.value and was is not None:
        return was.reverting or was.id != now.id
    return now.meaning.pause is Pause.STARTING or now.job == Job.REVERT.value
