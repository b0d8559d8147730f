"""Why an instance is paused, and how often failures have paused it. core/vms/pauses has the rules."""

from dataclasses import dataclass

from corolistener.core.model.reports import Pause
from corolistener.ids import Instant

HOLD_MS = 60_000
"""How long (ms) a VM must run after a pause before it counts as recovered."""


@dataclass(slots=True)
class PauseState:
    """The pause of one instance.

    - `cause`: why the instance is suspended. `unlogged` is True until a new pause is logged.
    - `labelled`: True if the instance has the label "paused by its user".
    - `ours`: True if this node requested the suspension.
    - `woken`: True if an operator asked to resume the VM after its user had paused it, or to wake its guest.
    - `unseen`: True if this node resumed the VM and has had no hypervisor report since. The next report may be stale.
    - `from_birth`: True if this process has seen the instance appear paused, and has neither seen it run nor resumed it.
    - `migrated`: True if a migration has brought the instance.
    - `troubles`: the number of consecutive pauses caused by failures. The last such pause began at `troubled_at`.
    - `elsewhere`: the generation in which this node asks for the VM to be tried on another node.
    """

    cause: Pause = Pause.OTHER
    unlogged: bool = False
    labelled: bool = False
    ours: bool = False
    woken: bool = False
    unseen: bool = False
    from_birth: bool = False
    migrated: bool = False
    troubles: int = 0
    troubled_at: Instant = Instant(0)
    elsewhere: int = 0

    # -- operations and requests

    def mark_as_ours(self) -> None:
        self.ours = True

    def clear_from_birth(self) -> None:
        self.from_birth = False

    def on_resumed(self) -> None:
        self.cause = Pause.OTHER
        self.unseen = True

    def on_label_written(self) -> None:
        self.labelled = self.cause is Pause.USER

    def request_wakeup(self) -> None:
        self.woken = True
        if self.cause is Pause.USER:
            self.cause = Pause.CALL

    def cancel_wakeup(self) -> None:
        self.woken = False

    # -- reports of the hypervisor

    def on_instance_appeared(self, migrated: bool, suspending: bool) -> None:
        self.from_birth = True
        self.migrated = migrated
        self.ours = suspending

    def mark_as_migrated(self) -> None:
        self.migrated = True

    def on_report(self, labelled: bool) -> None:
        self.labelled = labelled
        self.unseen = False

    def on_seen_running(self, asleep: bool, suspending: bool) -> None:
        self.cause = Pause.ASLEEP if asleep else Pause.OTHER
        self.woken = False
        self.ours = suspending
        self.from_birth = False

    def set_cause(self, cause: Pause) -> None:
        self.cause = cause

    def set_unlogged(self, unlogged: bool) -> None:
        self.unlogged = unlogged

    def pop_unlogged_pause(self) -> bool:
        """Return whether a pause must be logged now."""
        unlogged = self.unlogged
        self.unlogged = False
        return unlogged

    def on_instance_gone(self) -> None:
        """Forget the pause of an instance that no longer exists."""
        self.cause = Pause.OTHER
        self.unlogged = False
        self.labelled = False
        self.ours = False
        self.woken = False
        self.unseen = False
        self.from_birth = False
        self.clear_troubles()

    # -- pauses that a failure has caused

    def count_trouble(self, now: Instant) -> None:
        if now >= self.troubled_at + HOLD_MS:
            self.troubles = 0
        self.troubles += 1
        self.troubled_at = now

    def set_trouble_count(self, troubles: int) -> None:
        self.troubles = troubles

    def ask_for_other_node(self, generation: int) -> None:
        """Ask for another node in this generation; 0 withdraws that."""
        self.elsewhere = generation

    def clear_troubles(self) -> None:
        self.troubles = 0
        self.elsewhere = 0
