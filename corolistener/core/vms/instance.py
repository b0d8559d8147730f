"""One VM's instance on this node: its observed state, its target, and the next operation toward the target."""

from dataclasses import dataclass
from enum import Enum
from typing import assert_never

from corolistener.core.model.config import Timing
from corolistener.core.model.migration.transfer import Latch, Transfer
from corolistener.core.model.reports import OutgoingJob, Pause, VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import TPM_KEPT, Outcome, Result
from corolistener.ids import Instant, NodeId, Ticket


class Target(Enum):
    """The desired state of an instance."""

    KEEP = "keep"
    """Leave the instance unchanged until its desired state can be determined."""
    RUN = "run"
    SUSPEND = "suspend"
    DESTROY = "destroy"
    MOVE = "move"
    """Migrate the instance live to another node."""
    END = "end"
    """Let the guest shut down. core/vms/shutdowns replaces this target if the guest cannot, or takes too long."""


class Operation(Enum):
    """An operation on an instance."""

    START = "start"
    RESUME = "resume"
    SUSPEND = "suspend"
    DESTROY = "destroy"
    MARK = "mark"
    MIGRATE = "migrate"
    SHUT_DOWN = "shut-down"


CRASHES_MOST, STARTS_MOST = 3, 3
"""A node stops restarting a VM after `CRASHES_MOST` crashes within `CRASHES_MS`, or after `STARTS_MOST` failed starts."""
CRASHES_MS = 600_000
LOCKED_MOST, LOCKED_MS = 40, 5000
"""This number of starts that fail on the lock of an image do not count toward `STARTS_MOST`, and are at most `LOCKED_MS` apart.
Every other node would fail on the same lock, and the VM's former node may release it at any moment."""
PRESS_MS = 10_000
"""The time between two presses of the power button. A guest misses it while it boots or wakes up."""
CAUSE_MS = 3000
"""How long to wait for the hypervisor to report why an instance stopped (ms). After this time, a crash is assumed."""


@dataclass(slots=True)
class Shutdown:
    """A shutdown that this node has asked of a guest (core/vms/shutdowns).

    - `since`: since when the guest's time runs. None if the shutdown is called off or interrupted; the guest may go on with it.
    - `pressed_at`: when the power button was last pressed. `presses` counts the presses that have succeeded.
    - `lapsed`: True if the guest has had its time since then, so that no command waits for its end.
    - `ignored`: True if the press can explain no end any more, and must be removed from the instance's label.
    """

    since: Instant | None = None
    pressed_at: Instant | None = None
    presses: int = 0
    lapsed: bool = False
    ignored: bool = False


@dataclass(slots=True)
class Instance:
    """One VM's instance on this node, and everything that decides the next operation on it.

    - `state`: the state that the hypervisor reported; None if there is no instance.
    - `doubt`: True if `state` may be outdated.
    - `generation`: the generation in which the instance was started; 0 if unknown.
    - `rogue`: True if a user started the instance although the VM belongs on another node.
    - `ended`: True if the user shut the VM down, and the ledger does not record that yet.
    - `started`: the generation that the current operation assigns to the instance.
    - `definition`: the VM's last definition that every member has received.
    - `arriving`: True if the instance seems to be paused for an incoming migration, after which it may run by itself.
    - `unsure`: True if an earlier process or connection may have left a call to resume the instance in the hypervisor.

    Terminations and failures:
    - `ended_at`: when the instance disappeared, while the cause is unknown. `ended_running` is True if it was running then.
    - `assumed`: True if the last termination was counted as a crash only because no cause was reported in time.
    - `crashes`: the number of crashes since `crashed_at`.
    - `crash_unreported`, `pause_unreported`: True if the last crash, or the last pause, is not logged yet.
    - `why`: why the last operation failed.
    - `locked`: how many of the `failures` were starts that found an image locked, up to `LOCKED_MOST`.
    - `exhausted`: the generation in which this node gave up starting the VM. The master may then place the VM elsewhere.

    Pauses:
    - `pause`: why the instance is suspended.
    - `labelled`: True if the instance has the label "paused by its user".
    - `ours`: True if this node requested the suspension.
    - `woken`: True if an operator asked to resume the VM after its user had paused it, or to wake its guest.
    - `unseen`: True if this node resumed the VM and has had no hypervisor report since. The next report may be stale.
    - `pauses`: the number of consecutive pauses caused by failures. The last such pause began at `paused_at`.
    - `again_at`: the earliest time for the next resume or start.
    - `elsewhere`: the generation in which this node asks for the VM to be tried on another node.
    - `marks`: the number of consecutive label writes that the hypervisor's reports have not confirmed.

    Shutdown and migration:
    - `shutdown`: the shutdown that this process or the previous one has asked of the guest.
    - `tried`: the generation and the destination of the last attempted move.
    - `migrated`: True if the migration of that move has succeeded.
    - `tpm_kept`: True if that migration has left the TPM state on this node.
    - `expected`: True if this node has watched the instance arrive for the current move, without losing its lease.
    - `stuck`: why the current move failed. `unmoved` keeps that reason during a maintenance, until the next move.
    - `immovable`: why the hypervisor would refuse to migrate the instance.
    - `migrating`: True if the hypervisor reports a job that migrates the instance away. `transfer` watches our migration.
    - `job`: that job. `consent`: the id of the user's job that this node has consented to.
    - `latch`: None if the instance has no latch.
    - `has_run`: True if this node has seen the instance run at the end of its migration to here.
    - `killed_at`: when this node began to kill the instance because its storage had failed. Until that has succeeded, the
      process may exist and write, whatever the hypervisor reports.
    - `grace_until`: after a failed migration, the incoming instance is destroyed at this time if it is still not running.

    Adoption:
    - `unheard`: True if the VM was unknown to all other nodes when this node suspended it.
    - `fresh`: the generation for which the instance's memory is up to date, although it has no label (rogues.up_to_date).
    - `unmanaged`: why the settings or the VM's metadata forbid adoption. `let_go` is True if the metadata forbids it.
    - `foreign`: True if the VM is not in the ledger, and either must not be adopted or has the name of a VM in the ledger. This
      node touches a foreign instance only to undo its own earlier changes (rogues.amends).
    """

    vm: Vm
    state: VmState | None = None
    doubt: bool = False
    generation: int = 0
    rogue: bool = False
    ended: bool = False
    ticket: Ticket | None = None
    operation: Operation | None = None
    started: int = 0
    failures: int = 0
    retry_at: Instant = Instant(0)
    definition: str = ""
    arriving: bool = False
    unsure: bool = False
    why: str = ""
    crashes: int = 0
    crashed_at: Instant = Instant(0)
    exhausted: int = 0
    shutdown: Shutdown | None = None
    tried: tuple[int, NodeId] | None = None
    migrated: bool = False
    tpm_kept: bool = False
    expected: bool = False
    stuck: str = ""
    unmoved: str = ""
    immovable: str = ""
    migrating: bool = False
    job: OutgoingJob | None = None
    consent: str = ""
    has_run: bool = False
    transfer: Transfer | None = None
    latch: Latch | None = None
    grace_until: Instant | None = None
    unmanaged: str = ""
    let_go: bool = False
    foreign: bool = False
    ended_at: Instant | None = None
    ended_running: bool = False
    assumed: bool = False
    crash_unreported: bool = False
    pause: Pause = Pause.OTHER
    labelled: bool = False
    ours: bool = False
    woken: bool = False
    unseen: bool = False
    pauses: int = 0
    paused_at: Instant = Instant(0)
    again_at: Instant = Instant(0)
    elsewhere: int = 0
    pause_unreported: bool = False
    marks: int = 0
    unheard: bool = False
    fresh: int = 0
    locked: int = 0
    killed_at: Instant | None = None

    @property
    def reported(self) -> tuple[object, ...]:
        """Return the fields that a report of the hypervisor may change."""
        ends, pauses = (self.ended, self.ended_at), (self.pause, self.labelled, self.pauses)
        seen = (self.vm, self.state, self.generation, self.unmanaged, self.let_go, self.immovable, self.migrating)
        return (*seen, self.job, self.has_run, self.doubt, self.arriving, self.unsure, self.definition, ends, pauses)

    @property
    def risky(self) -> bool:
        """Return True if an operation in flight may make the VM run, here or on another node."""
        return self.ticket is not None and self.operation in (Operation.START, Operation.RESUME, Operation.MIGRATE)

    @property
    def sending(self) -> bool:
        """Return True if a migration of the instance is in flight, whichever process has begun it."""
        return self.migrating or (self.ticket is not None and self.operation is Operation.MIGRATE)

    @property
    def there(self) -> bool:
        """Return True if the instance belongs in the inventory: it exists, may exist, or has stopped for an unknown reason."""
        return self.state is not None or self.doubt or self.risky or self.ended_at is not None or self.killed

    @property
    def killed(self) -> bool:
        return self.killed_at is not None

    @property
    def suspending(self) -> bool:
        """Return True if a suspend is in flight. QEMU reports the pause first, and then waits for the pending writes."""
        return self.ticket is not None and self.operation is Operation.SUSPEND

    @property
    def asked_at(self) -> Instant | None:
        """Return since when the guest's time to shut down runs."""
        return None if self.shutdown is None else self.shutdown.since

    @property
    def press_at(self) -> Instant:
        """Return the earliest time for the next press of the power button."""
        if self.shutdown is None or self.shutdown.pressed_at is None:
            return Instant(0)
        return Instant(self.shutdown.pressed_at + PRESS_MS)

    @property
    def pressed(self) -> bool:
        """Return True if a press of the power button may still explain the guest's end."""
        return self.shutdown is not None and not self.shutdown.ignored

    @property
    def ending(self) -> bool:
        """Return True if the guest may be shutting down because this node has asked for that."""
        return self.shutdown is not None and not self.shutdown.lapsed

    @property
    def ends_by_us(self) -> bool:
        """Return True if a stop is expected, because this node has requested a shutdown or a destroy."""
        destroying = self.killed or (self.ticket is not None and self.operation is Operation.DESTROY)
        return self.asked_at is not None or destroying

    @property
    def resumable(self) -> bool:
        """True if the cluster has suspended the instance, so that it runs again when its placement is confirmed."""
        return self.state is VmState.SUSPENDED and self.pause in (Pause.OTHER, Pause.CALL, Pause.NODE) and not self.rogue

    @property
    def ran(self) -> bool:
        """True if the instance is running, or this node has just started or resumed it. An unexpected stop is then a crash."""
        if self.shutdown is not None:
            return False  # the guest may obey an earlier press of its power button
        return self.state is VmState.RUNNING or (
            self.state is not None and self.operation in (Operation.START, Operation.RESUME)
        )

    @property
    def quiet(self) -> bool:
        """Return True if the instance is foreign or certainly not running, and no operation in flight can make it run."""
        if self.foreign or self.killed:
            return not (self.risky or self.killed)
        return self.state is not VmState.RUNNING and not (self.risky or self.doubt or self.arriving or self.unsure or self.busy)

    @property
    def busy(self) -> bool:
        """Return True if a hypervisor job (a dump or a start) has suspended the instance and may resume it automatically."""
        return self.state is VmState.SUSPENDED and self.pause in (Pause.BUSY, Pause.STARTING)

    @property
    def notes(self) -> bool:
        """Return True if the instance must be labelled "suspended by this node", to inform the next daemon process."""
        return self.unheard and self.state is VmState.SUSPENDED and self.pause is Pause.CALL and self.quiet

    @property
    def failing(self) -> bool:
        """Return True if this node cannot keep the VM running: the node is retrying after a failure, or has given up."""
        return bool(self.exhausted or self.crashes or self.pauses) or (
            bool(self.failures) and self.operation in (Operation.START, Operation.RESUME)
        )

    @property
    def idle(self) -> bool:
        """Return True if this record can be deleted: it tracks no instance, operation, stop or failure."""
        tracked = self.doubt or self.ended or self.failures or self.crashes or self.exhausted or self.migrated or self.killed
        return self.state is None and self.ticket is None and self.ended_at is None and not tracked

    def has_job(self, job: str) -> bool:
        return self.job is not None and self.job.id == job

    def begin(self, ticket: Ticket, operation: Operation, generation: int) -> None:
        self.doubt = self.doubt or self.risky
        if operation is not self.operation:
            self.failures = self.locked = 0
        if operation is Operation.START:
            self.ended_at, self.assumed = None, False
        self.ours = self.ours or operation is Operation.SUSPEND
        self.unheard = self.unheard and operation is not Operation.RESUME
        self.ticket, self.operation, self.started = ticket, operation, generation

    def end(self, outcome: Outcome, now: Instant, timing: Timing) -> None:
        """Record the outcome of the operation in flight.

        A start or resume that is reported as failed may still have taken effect, so the state is then in doubt. A failed
        suspend is retried with the shortest back-off, because the VM must not keep running.
        """
        self.ticket = None
        match outcome.result:
            case Result.SUPERSEDED:
                self.retry_at = now
                if self.operation is Operation.MIGRATE:
                    self.tried = None  # the migration did not begin
            case Result.DONE:
                self.failures, self.locked, self.retry_at, self.doubt = 0, 0, now, False
                self._done()
                self.tpm_kept = TPM_KEPT in outcome.facts
                if self.operation is Operation.MARK:
                    self.marks += 1  # the counter is reset when the hypervisor reports the label
                    self.retry_at = Instant(now + timing.pause_ms(self.marks + 1))
            case _ if self.operation is Operation.MIGRATE:
                # Later hypervisor reports will show where the VM is. After a timeout, the migration may still be running.
                aborted = self.transfer.why if self.transfer is not None else ""
                self.stuck, self.retry_at = aborted or outcome.why or outcome.result.value, now
                self.doubt, self.migrating = self.doubt or outcome.result is Result.TIMED_OUT, False
            case _:
                self._failed(outcome, now, timing)

    def refused(self, why: str, now: Instant, timing: Timing) -> None:
        """Count a start that has failed before the hypervisor was asked."""
        self.failures = self.failures + 1 if self.operation is Operation.START else 1
        self.operation, self.why, self.retry_at = Operation.START, why, Instant(now + timing.pause_ms(self.failures))

    def _failed(self, outcome: Outcome, now: Instant, timing: Timing) -> None:
        self.why = outcome.why or outcome.result.value
        self.doubt = self.doubt or self.operation in (Operation.START, Operation.RESUME)
        self.failures = max(self.failures + 1, self.locked + STARTS_MOST if outcome.result is Result.REFUSED else 0)
        if outcome.result is Result.LATER and self.locked < LOCKED_MOST:
            self.locked += 1
            pause_ms = min(timing.pause_ms(self.locked), LOCKED_MS)
        else:
            pause_ms = timing.pause_ms(1 if self.operation is Operation.SUSPEND else self.failures - self.locked)
        self.retry_at = Instant(now + pause_ms)

    def _done(self) -> None:
        self.unsure = self.unsure and self.operation is Operation.MARK
        self.migrated = self.operation is Operation.MIGRATE
        match self.operation:
            case Operation.START:
                self.state, self.generation, self.pause = VmState.SUSPENDED, self.started, Pause.CALL
            case Operation.RESUME:
                self.state, self.pause, self.unseen, self.arriving = VmState.RUNNING, Pause.OTHER, True, False
            case Operation.SUSPEND if self.state is not None:
                was_paused = self.state is VmState.SUSPENDED and not self.busy
                self.state, self.arriving, self.pause = VmState.SUSPENDED, False, self.pause if was_paused else Pause.CALL
            case Operation.DESTROY | Operation.MIGRATE:
                self.ended_at = self.killed_at = None
                self.gone()
            case Operation.MARK:
                self.labelled = self.pause is Pause.USER  # the generation counts when the hypervisor reports it
                if not self.pressed:
                    self.shutdown = None
            case Operation.SHUT_DOWN if self.shutdown is not None:
                self.shutdown.presses += 1
            case Operation.SUSPEND | Operation.SHUT_DOWN | None:
                pass

    def gone(self) -> None:
        """Reset the fields that describe the instance, because it no longer exists."""
        self.migrated |= self.has_job(self.consent) and not (self.stuck or self.doubt)
        self.job = None
        self.latch = None
        self.has_run = False
        self.state, self.generation, self.rogue, self.doubt, self.arriving = None, 0, False, False, False
        self.pause, self.labelled, self.ours, self.woken, self.elsewhere = Pause.OTHER, False, False, False, 0
        self.unseen = self.unheard = self.unsure = self.expected = self.migrating = False
        self.fresh = 0
        self.pauses = 0  # the pause count applied only to the old instance
        self.unmanaged, self.let_go, self.foreign, self.immovable = "", False, False, ""
        self.shutdown = None

    def becomes(self, vm: Vm) -> None:
        """Reuse this record for a different VM with the same name. Clear the previous VM's shutdown state and failures."""
        self.vm, self.ended, self.ended_at, self.assumed = vm, False, None, False
        self.definition = ""
        self.killed_at = None
        self.asked_again()

    def vanished(self, own: bool, now: Instant) -> None:
        """Record that the instance is gone. If this node did not stop it (`own` is False), a restart must wait for the
        cause."""
        if not own and self.state is not None and not self.arriving:
            leaves = self.migrating or (self.operation is Operation.MIGRATE and self.tried is not None)
            self.ended_at, self.ended_running = now, self.ran and not leaves
        self.gone()

    def explain(self, now: Instant, timing: Timing) -> bool:
        """Stop waiting for the cause of the instance's stop after `CAUSE_MS`. If the VM was running, assume a crash.

        Return True if the wait timed out in this call.
        """
        if self.ended_at is None or now < self.ended_at + CAUSE_MS:
            return False
        self.ended_at = None
        if self.ended_running:
            self.crashed(now, timing)
            self.assumed = True
        return True

    def crashed(self, now: Instant, timing: Timing) -> None:
        """Count a crash. The first restart is immediate; later restarts have a back-off."""
        if not self.crashes or now >= self.crashed_at + CRASHES_MS:
            self.crashes, self.crashed_at = 0, now
        self.crashes += 1
        self.why, self.crash_unreported = "it crashed", True
        self.retry_at = self.again_at = Instant(now + (timing.pause_ms(self.crashes + 1) if self.crashes > 1 else 0))
        self.failures, self.operation = max(self.failures, 1), Operation.START

    def asked_again(self) -> None:
        """Forget earlier failures and back-offs, because a new placement starts a new attempt."""
        self.exhausted = self.crashes = self.failures = self.locked = self.pauses = self.elsewhere = 0
        self.why, self.retry_at, self.again_at = "", Instant(0), Instant(0)

    def next(self, target: Target, generation: int, now: Instant) -> Operation | None:
        """Return the next operation toward `target`; None if nothing is due. `generation`: the placement's generation."""
        operation = self._toward(target, generation)
        if self.ticket is not None:
            # Suspend and destroy do not wait for the operation in flight, because the VM must not run. Other operations wait.
            return (
                operation
                if operation in (Operation.SUSPEND, Operation.DESTROY) and self.operation not in (operation, Operation.DESTROY)
                else None
            )
        if operation is Operation.SHUT_DOWN and now < self.press_at:
            return None
        if target is Target.RUN and operation is not Operation.MARK and now < self.again_at:
            return None
        return operation if operation is not None and (now >= self.retry_at or operation is not self.operation) else None

    def _toward(self, target: Target, generation: int) -> Operation | None:
        match target:
            case Target.KEEP:
                if self.doubt and self.state in (None, VmState.SUSPENDED):
                    return Operation.SUSPEND  # a successful suspend confirms that the instance is not running
                return Operation.MARK if self.notes else None
            case Target.RUN:
                return self._toward_run(generation)
            case Target.SUSPEND:
                if self.notes:
                    return Operation.MARK
                return None if self.quiet else Operation.SUSPEND
            case Target.DESTROY:
                return self._toward_destroy()
            case Target.MOVE:
                return Operation.MIGRATE if self.state is VmState.RUNNING and not self.migrating else None
            case Target.END:
                return self._toward_end()
            case _:
                assert_never(target)

    def _toward_destroy(self) -> Operation | None:
        """Return DESTROY if the instance exists or may exist."""
        return Operation.DESTROY if self.state is not None or self.doubt or self.risky or self.killed else None

    def _toward_end(self) -> Operation | None:
        """Return the next operation to end the instance, by a shutdown of the guest if possible."""
        if self.state is VmState.RUNNING and not self.rogue:
            return Operation.SHUT_DOWN
        if self.busy:
            return None  # wait: the VM resumes automatically when the hypervisor's job finishes
        return Operation.RESUME if self.state is VmState.SUSPENDED else self._toward_destroy()

    def _toward_run(self, generation: int) -> Operation | None:
        """Return the next operation to make the instance run with the label `generation`."""
        match self.state:
            case None:
                return Operation.START
            case VmState.SUSPENDED:
                return self._unpaused()
            case VmState.RUNNING if self.doubt:
                return Operation.RESUME  # harmless if the instance runs; success removes the doubt about its state
            case VmState.RUNNING if self.woken and self.pause is Pause.ASLEEP:
                return Operation.RESUME
            case VmState.RUNNING if self.generation != generation or self.labelled:
                return Operation.MARK
            case VmState.RUNNING if self.shutdown is not None and self.shutdown.ignored:
                return Operation.MARK
            case _:
                return None  # the instance runs with the right labels, or has a state that this version does not know

    def _unpaused(self) -> Operation | None:
        """Return the next operation to make a suspended instance run. The operation depends on the cause of the pause."""
        match self.pause:
            case Pause.BUSY | Pause.STARTING:
                return None
            case Pause.USER:
                return None if self.labelled else Operation.MARK
            case Pause.PANICKED | Pause.WATCHDOG:
                return Operation.DESTROY  # a guest that has panicked or hangs cannot be resumed, only restarted
            case Pause.OTHER | Pause.CALL | Pause.NODE | Pause.IO_ERROR | Pause.NO_SPACE | Pause.ASLEEP:
                return Operation.RESUME
            case _:
                assert_never(self.pause)
