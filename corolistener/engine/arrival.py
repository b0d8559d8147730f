"""Decides what libvirt's hook waits for on the target of a migration, and what it answers (safety rule 53).

An answer is a generator. It yields steps, and returns a refusal or ''. The daemon and the simulator carry out each step, and
send back why it has failed, or ''.
"""

from collections.abc import Callable, Generator
from dataclasses import dataclass
from functools import partial

from corolistener.core.model.migration import moves
from corolistener.core.model.reports import OutgoingJob
from corolistener.core.model.vm import Vm
from corolistener.core.protocol import commands
from corolistener.core.protocol.events import InstanceChanged
from corolistener.core.protocol.requests import MoveRequest
from corolistener.core.vms.user_moves import Incoming
from corolistener.ids import NodeId

FRESH_MS = 1500
"""The time in which the source notices a new job."""
READY_MS = 5000
"""The time in which the end of a move is committed, and its source reports that."""
ATTEMPTS = 3
REPORT_MS = 20_000
CONSENT_MS = 40_000
"""The source waits up to 30 s for the volumes and mirrors of the target."""


@dataclass(frozen=True, slots=True)
class Wait:
    """Wait until the condition is true, or the time is over. Neither is a failure."""

    most_ms: int
    until: Callable[[], bool] = lambda: False


@dataclass(frozen=True, slots=True)
class AskMaster:
    """Send the request, and wait for its answer."""

    move: MoveRequest


@dataclass(frozen=True, slots=True)
class CheckStart:
    """Ask whether the VM may start here. That is enough for a migration of the cluster's own."""


@dataclass(frozen=True, slots=True)
class Define:
    """Define the VM in libvirt."""

    vm: Vm
    transient: bool


@dataclass(frozen=True, slots=True)
class Announce:
    """Report the new instance to the core. No other event may come between the last check and this one."""

    created: InstanceChanged


Step = Wait | AskMaster | CheckStart | Define | Announce
Steps = Generator[Step, str, str]


class Arrival:
    """The hook's questions about one VM on the node `me`. `reason` returns why the VM must not arrive now, or ''."""

    def __init__(self, me: NodeId, incoming: Incoming, reason: Callable[[], str]) -> None:
        self._me = me
        self._incoming = incoming
        self._reason = reason

    def answer_migrate(self) -> Steps:
        """Answer the operation `answer_migrate`. A migration of the cluster's looks like a user's until its row is here."""
        incoming = self._incoming
        why = ""
        for _ in range(ATTEMPTS):
            # The source cannot restart a VM that has crashed until this hook has answered.
            yield Wait(REPORT_MS, lambda: not incoming.why_must_wait() or incoming.source_has_no_instance())
            if incoming.is_user_migration():
                yield Wait(READY_MS, incoming.source_is_ready)
            if not incoming.is_user_migration():
                return (yield from self._admit_cluster_migration())
            job = incoming.job
            why = yield from self._admit_user_migration()
            if not why or job is None:
                return why
            yield Wait(FRESH_MS, partial(self._is_job_outdated, job))
            if not self._is_job_outdated(job):
                break
        return why

    def _is_job_outdated(self, job: OutgoingJob) -> bool:
        """Return whether the source had reported the job of an earlier attempt."""
        return not self._incoming.is_user_migration() or self._incoming.job not in (None, job)

    def _admit_cluster_migration(self) -> Steps:
        incoming = self._incoming
        if why := (yield CheckStart()):
            return why
        if incoming.has_former_name():
            return (yield from self._define_vm(transient=False))
        return ""

    def answer_prepare(self) -> Steps:
        """Answer the operation `answer_prepare` of a user's move."""
        yield Wait(FRESH_MS, lambda: not self._reason())
        if why := self._reason():
            return why
        if not self._incoming.is_followed_user_move():
            return "its move has ended; try again"
        return (yield Announce(self._incoming.creation_event()))

    def _admit_user_migration(self) -> Steps:
        incoming = self._incoming
        row = incoming.row
        job = incoming.job
        assert row is not None
        if why := incoming.why_refused():
            return f"{why}; {commands.advice_to_migrate(row.vm.name)}"
        if job is None or incoming.why_must_wait():
            return f"{incoming.why_must_wait()}; try again"
        if why := (yield AskMaster(MoveRequest(incoming.name, self._me, job=job.id))):
            return why
        yield Wait(CONSENT_MS, lambda: not self._reason() or incoming.has_failed(job.id))
        if moves.user_job_of(incoming.row) != job.id:
            return "the cluster has not recorded this migration; try again"
        if why := self._reason():
            return why
        return (yield from self._define_vm(job.transient))

    def _define_vm(self, transient: bool) -> Steps:
        row = self._incoming.row
        if row is None:
            return ""
        return (yield Define(row.vm, transient))
