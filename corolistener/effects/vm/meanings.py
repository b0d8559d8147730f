"""The one meaning of each state, reason and job of libvirt. A test compares the tables with libvirt's own lists.

The keys are the names of libvirt's constants. The bindings of an older libvirt lack some of them.
"""

from dataclasses import dataclass
from enum import Enum

import libvirt

from corolistener.core.model.reports import Pause, VmState


@dataclass(frozen=True, slots=True)
class Meaning:
    """What a state with its reason says about a VM.

    - `state`: None without an instance. An instance counts as running unless it certainly executes no code.
    - `pause`: the cause of the pause. BUSY lasts as long as the job, if the instance `goes_on`.
    - `goes_on`: True if libvirt may resume the instance by itself.
    - `arrives`: True if the instance may be migrating to this node, and so may have no definition yet.
    - `ends`: True if the instance is exiting, and may have closed its devices.
    - `reverted`: True if a revert to a snapshot has led to this state.
    - `by_user`: whether the last instance was stopped on purpose; None if that is unknown.
    - `by_guest`: True if its guest has turned it off.
    - `migrated`: True if a migration has taken it away.
    """

    state: VmState | None
    pause: Pause = Pause.OTHER
    goes_on: bool = False
    arrives: bool = False
    ends: bool = False
    reverted: bool = False
    by_user: bool | None = None
    by_guest: bool = False
    migrated: bool = False


RUNS = Meaning(VmState.RUNNING)
ENDS = Meaning(VmState.RUNNING, ends=True)
CALLED = Meaning(VmState.SUSPENDED, Pause.CALL)
IN_JOB = Meaning(VmState.SUSPENDED, Pause.BUSY, goes_on=True)
PANICKED = Meaning(VmState.SUSPENDED, Pause.PANICKED)
STOPPED = Meaning(None, by_user=True)
FAILED = Meaning(None, by_user=False)
GONE = Meaning(None)

STATES = {
    "NOSTATE": {"UNKNOWN": RUNS},
    "RUNNING": {
        "UNKNOWN": RUNS,
        "BOOTED": RUNS,
        "MIGRATED": RUNS,
        "RESTORED": RUNS,
        "FROM_SNAPSHOT": Meaning(VmState.RUNNING, reverted=True),
        "UNPAUSED": RUNS,
        "MIGRATION_CANCELED": RUNS,
        "SAVE_CANCELED": RUNS,
        "WAKEUP": RUNS,
        "CRASHED": RUNS,
        "POSTCOPY": RUNS,
        "POSTCOPY_FAILED": RUNS,
    },
    "BLOCKED": {"UNKNOWN": RUNS},
    "PAUSED": {
        "UNKNOWN": CALLED,
        "USER": CALLED,
        "MIGRATION": Meaning(VmState.SUSPENDED, Pause.BUSY, goes_on=True, arrives=True),
        "SAVE": IN_JOB,
        "DUMP": IN_JOB,
        "IOERROR": Meaning(VmState.SUSPENDED, Pause.IO_ERROR),
        "WATCHDOG": Meaning(VmState.SUSPENDED, Pause.WATCHDOG),
        "FROM_SNAPSHOT": Meaning(VmState.SUSPENDED, Pause.CALL, reverted=True),
        "SHUTTING_DOWN": Meaning(VmState.SUSPENDED, Pause.BUSY),
        "SNAPSHOT": IN_JOB,
        "CRASHED": PANICKED,
        "STARTING_UP": Meaning(VmState.SUSPENDED, Pause.STARTING, goes_on=True, arrives=True),
        "POSTCOPY": IN_JOB,
        "POSTCOPY_FAILED": Meaning(VmState.SUSPENDED, Pause.BUSY),  # the target has run the VM, so this memory is outdated
        "API_ERROR": Meaning(VmState.SUSPENDED),  # libvirt could not resume the instance after a job
    },
    "SHUTDOWN": {"UNKNOWN": ENDS, "USER": ENDS},
    "SHUTOFF": {
        "UNKNOWN": GONE,  # libvirtd loses the reason when it restarts
        "SHUTDOWN": Meaning(None, by_user=True, by_guest=True),
        "DESTROYED": STOPPED,
        "CRASHED": FAILED,
        "MIGRATED": Meaning(None, by_user=False, migrated=True),
        "SAVED": STOPPED,
        "FAILED": FAILED,
        "FROM_SNAPSHOT": Meaning(None, reverted=True, by_user=True),
        "DAEMON": FAILED,
    },
    "CRASHED": {"UNKNOWN": PANICKED, "PANICKED": PANICKED},
    "PMSUSPENDED": {"UNKNOWN": Meaning(VmState.RUNNING, Pause.ASLEEP)},  # the guest may wake up by itself
}
"""VIR_DOMAIN_<state>_<reason>."""

STOPS = {
    "SHUTDOWN": True,
    "DESTROYED": True,
    "CRASHED": False,
    "MIGRATED": False,
    "SAVED": True,
    "FAILED": False,
    "FROM_SNAPSHOT": None,
}
"""VIR_DOMAIN_EVENT_STOPPED_<detail>: whether the VM was stopped on purpose. A revert shows that only at its end."""


class Job(Enum):
    """A long job. The value is its name in messages. A VM with a job cannot migrate."""

    MIGRATION = "migration"
    SAVE = "save"
    DUMP = "dump"
    SNAPSHOT = "snapshot"
    REVERT = "revert"
    BACKUP = "backup"


JOBS = {
    "UNKNOWN": None,
    "START": None,
    "RESTORE": None,
    "MIGRATION_IN": None,
    "MIGRATION_OUT": Job.MIGRATION,
    "SAVE": Job.SAVE,
    "DUMP": Job.DUMP,
    "SNAPSHOT": Job.SNAPSHOT,
    "SNAPSHOT_DELETE": Job.SNAPSHOT,
    "SNAPSHOT_REVERT": Job.REVERT,
    "BACKUP": Job.BACKUP,
}
"""VIR_DOMAIN_JOB_OPERATION_<name>. None: the state of the instance says all. Block jobs of all types have one meaning."""
LOCKING = ("RESTORE", "SAVE", "DUMP", "SNAPSHOT", "SNAPSHOT_REVERT")
"""The jobs during which libvirt 11 may answer no request for the VM's XML."""


def _libvirt_constant(name: str) -> int | None:
    return getattr(libvirt, f"VIR_DOMAIN_{name}", None)


_MEANINGS = {
    (_libvirt_constant(state), _libvirt_constant(f"{state}_{reason}")): meaning
    for state in STATES
    for reason, meaning in STATES[state].items()
}
_STOPS = {_libvirt_constant(f"EVENT_STOPPED_{detail}"): by_user for detail, by_user in STOPS.items()}
_OF_NEW_REASONS = {libvirt.VIR_DOMAIN_PAUSED: IN_JOB, libvirt.VIR_DOMAIN_SHUTOFF: GONE, libvirt.VIR_DOMAIN_CRASHED: PANICKED}


def meaning_of_state(state: int, reason: int) -> Meaning:
    """Return the meaning of a state. For a value of a later libvirt, assume that the instance runs or may run soon."""
    return _MEANINGS.get((state, reason)) or _OF_NEW_REASONS.get(state, RUNS)


def is_deliberate_stop(detail: int) -> bool | None:
    """Return the meaning of a STOPPED event. An unknown detail counts as a crash, so that the VM is not forgotten."""
    return _STOPS.get(detail, False)


def job_name_for_operation(operation: str) -> str:
    """Return our name for a job, or ''. A job of a later libvirt keeps its own name."""
    if operation not in JOBS:
        return operation.lower()
    job = JOBS[operation]
    return "" if job is None else job.value
