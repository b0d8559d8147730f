"""The shutdown of one instance's guest."""

from dataclasses import dataclass

from corolistener.core.model.rows import Version
from corolistener.core.model.wish import Goal
from corolistener.ids import Instant


@dataclass(slots=True)
class Shutdown:
    """A shutdown that this node has asked of a guest (core/vms/shutdowns).

    - `since`: since when the guest's time runs. None if the shutdown is called off or interrupted; the guest may go on with it.
    - `pressed_at`: when the power button was last pressed. `presses` counts the presses that have succeeded.
    - `lapsed`: True if the guest has had its time since then, so that no command waits for its end.
    - `ignored`: True if the press can explain no end any more, and must be removed from the instance's label.
    - `goal`: the operator's last wish that this node has seen during the shutdown; None if it has another reason.
    - `extra_ms`: by how much the guest's time exceeds the setting.
    - `unheeded`: why this node has given the shutdown up, or ''. `unheeded_at`: the ledger's version at that time.
    """

    since: Instant | None = None
    pressed_at: Instant | None = None
    presses: int = 0
    lapsed: bool = False
    ignored: bool = False
    goal: Goal | None = None
    extra_ms: int = 0
    unheeded: str = ""
    unheeded_at: Version = Version()

    @property
    def is_late_for_stop(self) -> bool:
        """True if the guest has outlasted the time of a stop. If it still ends, it must stay off."""
        return bool(self.unheeded) and self.pressed_at is not None and self.goal is Goal.STOP
