"""The path of one simulated machine to the shared storage, and the test that reports its failures to the daemon."""

from collections.abc import Callable
from dataclasses import dataclass, field

from corolistener.core.model.health import StorageFailure
from corolistener.core.protocol.events import StoragesChanged
from corolistener.sim.heap import Heap
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.world.options import STORAGE

FAILURES = {
    "hangs": StorageFailure(STORAGE, "it hangs", hangs=True),
    "fails": StorageFailure(STORAGE, "Input/output error"),
    "unmounted": StorageFailure(STORAGE, "it is not mounted"),
}
"""The ways in which the path can fail. After an unmount, the running VMs still have their open files. Their migration works
here, as on a share that has become read-only; `vm-migrate-fails` gives what QEMU does after a real unmount."""
RECONNECT_MS = 2000
NOTICE_MS = 11_000
"""The longest time that the test needs to notice a change."""


@dataclass(slots=True)
class Path:
    """`state`: a key of FAILURES, or '' while the path works. `noticed`: the state that the last test has found.

    `changes` lists each state with the time at which it began. While an isolation has `blocked` the path, it hangs,
    whatever state its `wire` has. A block that `leaks` has no effect.
    """

    heap: Heap
    hypervisor: Hypervisor
    tell: Callable[[StoragesChanged], None]
    state: str = ""
    noticed: str = ""
    changes: list[tuple[int, str]] = field(default_factory=list)
    wire: str = ""
    blocked: bool = False
    leaks: bool = False
    local: tuple[StorageFailure, ...] = ()
    """What the test has found on the machine's own disks."""

    @property
    def troubled(self) -> bool:
        """True while the path has failed, or the daemon still believes that."""
        return bool(self.state or self.noticed)

    @property
    def sealed(self) -> bool:
        """True if no pending write can leave this machine, even when the wire works."""
        return self.blocked and not self.leaks and self.heap.now >= self.hypervisor.drained_at

    def set_leaking(self, leaks: bool) -> None:
        self.leaks = leaks
        self.set_state(self.wire, NOTICE_MS)

    def set_blocked(self, blocked: bool) -> None:
        self.blocked = blocked
        self.set_state(self.wire, NOTICE_MS if blocked else RECONNECT_MS)

    def set_state(self, state: str, late_ms: int) -> None:
        """Change the state. The daemon notices that after `late_ms`."""
        self.wire = state
        if self.blocked and not self.leaks:
            state = "hangs"
        if state == self.state:
            return
        self.state = state
        self.changes.append((self.heap.now, state))
        self.hypervisor.set_storage_state(STORAGE, state)
        turn = len(self.changes)

        def report_if_still_current() -> None:
            if turn == len(self.changes):
                self.noticed = state
                self.tell(self.storages_changed_event())

        self.heap.after(late_ms, report_if_still_current)

    def report_known_failure(self) -> None:
        """Tell a new daemon of a known failure."""
        if self.noticed or self.local:
            self.tell(self.storages_changed_event())

    def storages_changed_event(self) -> StoragesChanged:
        return StoragesChanged((FAILURES[self.noticed], *self.local) if self.noticed else self.local)

    def worked_throughout(self, since: int, until: int) -> bool:
        """Return whether the path worked for all of this time."""
        before = [state for at, state in self.changes if at <= since][-1:]
        return not any(before) and not any(state for at, state in self.changes if since < at <= until)
