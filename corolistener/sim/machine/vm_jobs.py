"""The VM jobs of a simulated hypervisor, and their durations."""

from collections.abc import Callable
from dataclasses import dataclass

from corolistener.core.protocol.actions import EditVm, MarkVm, MigrateVm, ResumeVm, ShutDownVm, StartVm, StopVm, SuspendVm
from corolistener.core.protocol.events import Outcome
from corolistener.ids import VmName

VmAction = StartVm | ResumeVm | SuspendVm | StopVm | MarkVm | MigrateVm | ShutDownVm | EditVm
Answer = Callable[[Outcome], None]

LATENCY_MS: dict[type[VmAction], tuple[int, int, int]] = {
    StartVm: (400, 100, 900),
    ResumeVm: (5, 1, 20),
    SuspendVm: (5, 1, 20),
    StopVm: (200, 20, 400),
    MarkVm: (3, 1, 10),
    MigrateVm: (1500, 100, 8000),
    ShutDownVm: (5, 1, 20),
    EditVm: (5, 1, 20),
}


@dataclass(slots=True, eq=False)
class Job:
    """A requested action on a VM.

    - `orphan`: True if the daemon that requested the action is gone.
    - `begun`: True if the action is in progress.
    - `arrives`: True if the action is a migration that is transferring the VM's memory.
    """

    action: VmAction
    answer: Answer
    orphan: bool = False
    begun: bool = False
    arrives: bool = False


GUEST_ENDS_MS = (2000, 300, 20_000)
"""How long a guest takes to shut down."""
SLOW_MS = (0, 200, 3000)
SLOW_SHARE = 0.05
PREPARE_MS = (0, 0, 2000)
"""The time from the start of a migration until the target is ready to receive the VM."""
NOTICE_MS = (0, 0, 30_000)
"""How long a migration target takes to notice that the source has lost power. The source sends no notification."""
LATE_SHARE, CAUSE_MS = 0.3, (20, 1, 2000)
"""Sometimes a stopped VM disappears from the hypervisor's list before an event reports why it stopped. LATE_SHARE is the
probability of this case, and CAUSE_MS is the delay of the event."""
CONNECT_MS = (10, 1, 300)
STUMBLES_MS = (10, 1, 50)
STARTS_MS = 40
"""How long a manually started VM appears as suspended before it begins to run."""


def name_of(action: VmAction) -> VmName:
    return action.vm.name if isinstance(action, StartVm) else action.name


def kind_of(action: VmAction) -> str:
    """Return the name of the fault that affects this action, for example vm-start, vm-suspend or vm-migrate."""
    return f"vm-{type(action).__name__.removesuffix('Vm').lower()}"
