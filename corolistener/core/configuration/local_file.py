"""This node's corosync.conf: the current file, the target file, and how to fetch the target. Every member runs this code.

Members request the text over the ring, store it, and acknowledge it (Behaviour, "corosync.conf"). The version decreases only if
an offer is withdrawn before it comes into force.

corosync rejects a file whose version is lower than a version it has already loaded. So if corosync runs with a higher version
than the file on disk, the file's version is raised above the running version.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from corolistener.core.model.config import Cluster, ConfigId, Timing
from corolistener.core.model.edits import BumpVersion, RevertTo
from corolistener.core.protocol.actions import InstallConfig, Multicast, PrepareConfig, ReadConfig, ReloadConfig, WithdrawConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import ConfigContent, ConfigRequest, Stored, Unstored
from corolistener.core.protocol.outbox import Out, Owner
from corolistener.ids import Instant, NodeId, Ticket

ASK_AGAIN_MS = 2000
BUMP_AGAIN_MS = 30_000


class Meaning(Enum):
    """How the corosync.conf on the master's disk compares with the other members' files. This determines the next step."""

    IN_FORCE = "nothing"
    """The master's file is in force. No member has a newer file, or a different file with the same version."""
    NEXT = "offer it"
    """The master's file is newer than the file in force, so the master distributes it to all members."""
    DIVERGED = "offer it anew"
    """The master distributes its file to all members with a new version number. This happens if the versions do not show which
    file is newer, or if the master cannot fetch the newer file.
    """
    OUTDATED = "wait"
    """The master's file must be replaced first: the master fetches a newer file, or undoes a withdrawn change."""


def classify_masters_file(
    file: ConfigId, in_force: ConfigId, files: Collection[ConfigId], withdrawn: ConfigId | None, failed: bool
) -> Meaning:
    """Return the next step for the master's own `file`. tests/unit/tables/files.txt shows all cases.

    - `files`: the files of all members.
    - `withdrawn`: a withdrawn file, which must not be offered again.
    - `failed`: True if this node could not store a newer file.
    """
    newest = max(files, default=in_force)
    if file.version > in_force.version:
        return Meaning.NEXT if file != withdrawn and (file.version == newest.version or failed) else Meaning.OUTDATED
    if newest.version > in_force.version:
        return Meaning.DIVERGED if file == in_force and (failed or newest == withdrawn) else Meaning.OUTDATED
    if file == in_force:
        others = any(each.version == in_force.version and each != in_force for each in files)
        return Meaning.DIVERGED if others else Meaning.IN_FORCE
    edited = file.version == in_force.version or in_force not in files
    return Meaning.DIVERGED if edited else Meaning.OUTDATED


@dataclass(slots=True)
class LocalFile:
    """This node's corosync.conf.

    - `file`: the id of the file on disk.
    - `cluster`: the parsed content of that file.
    - `replaced`: the version that was on disk before that file; 0 if this process does not know it.
    - `target`: the file that should replace the file on disk.
    - `running`: the version that corosync has loaded; 0 if unknown.
    - `told`: the last report about the file that was sent to the other members.
    - `writing`: the file that is being written.
    - `serving`: the file whose text this node is sending to other members.
    - `alone`: the ticket of the action that prepares a local change, made without a master.
    - `reload_alone`: True if corosync must reload after that local change.
    """

    me: NodeId
    file: ConfigId
    cluster: Cluster
    replaced: int = 0
    running: int = 0
    told: Stored = Stored(ConfigId())
    target: ConfigId | None = None
    ask_at: Instant = Instant(0)
    failures: int = 0
    writing: ConfigId | None = None
    install: Ticket | None = None
    withdraw: Ticket | None = None
    back: tuple[ConfigId, ConfigId] | None = None
    """The file that is being withdrawn, and the previous file that must be restored."""
    serve: Ticket | None = None
    serving: ConfigId | None = None
    alone: Ticket | None = None
    reload_alone: bool = False
    bump_at: Instant = Instant(0)
    seen: Cluster | None = None
    why: str = ""
    """Why the last write failed."""

    @property
    def busy(self) -> bool:
        """True while corosync.conf is being written. The file's content is unknown until the write ends."""
        return self.install is not None or self.withdraw is not None

    def record_running_version(self, version: int) -> None:
        """Record the version that corosync runs with."""
        self.running = version

    def mark_reported(self) -> None:
        """Record that this node's file has been reported to the other members in a Hello."""
        self.told = Stored(self.file, self.running)

    def take_unsent_report(self) -> Stored | None:
        """Return a report about this node's corosync.conf for the other members; None if they already have that report."""
        now = Stored(self.file, self.running)
        if self.busy or now == self.told:
            return None
        self.told = now
        return now

    def accept_external_change(self, cluster: Cluster) -> bool:
        """Record a corosync.conf that was changed outside the daemon. Return True if this node accepts the changed file.

        A write in flight may overwrite the changed file. In that case the result is False, and the changed file is accepted
        later only if the write fails.
        """
        self.seen = cluster if self.busy else None
        if self.busy or cluster.id == self.file:
            return False
        self._set_current_file(cluster)
        return True

    def _set_current_file(self, cluster: Cluster) -> None:
        if cluster.id.version != self.file.version:
            self.replaced = self.file.version
        self.file = cluster.id
        self.cluster = cluster

    def set_target(self, target: ConfigId | None, now: Instant) -> None:
        """Set the corosync.conf that this node should fetch; None keeps the current file."""
        if target != self.target:
            self.target = target
            self.failures = 0
            self.ask_at = now

    def request_target_file(self, holders: Iterable[NodeId], now: Instant, out: Out) -> None:
        """Request the target file from a node that has the file. The request is repeated until the file arrives."""
        source = min(holders, default=None)
        if self.target is not None and source is not None and not self.busy and now >= self.ask_at:
            self.ask_at = Instant(now + ASK_AGAIN_MS)
            out.emit(Multicast(ConfigRequest(self.target, source)))

    def retry_deadlines(self) -> list[Instant]:
        """Return the times of the next retries: requesting the target file, and raising the local file's version."""
        asks = self.target is not None and not self.busy
        stale = self.running > self.file.version
        return [self.ask_at] * asks + [self.bump_at] * stale

    def on_file_requested(self, message: ConfigRequest, out: Out) -> None:
        """Send corosync.conf in reply to a member's request. Further requests are ignored while that multicast is in flight."""
        if message.of == self.me and message.config == self.file and self.serving != self.file:
            self.serving = self.file
            self.serve = out.new_ticket(Owner.LOCAL_FILE)
            out.emit(ReadConfig(self.serve, self.file))

    def on_content_delivered(self, message: ConfigContent, sender: NodeId, out: Out) -> None:
        if sender == self.me:
            self.serving = None
        elif message.config == self.target and not self.busy:
            self.start_install(message.config, message.text, out)

    def start_install(self, config: ConfigId, text: bytes, out: Out) -> None:
        """Write `text` to the local corosync.conf. No other write may be in flight."""
        self.writing = config
        self.install = out.new_ticket(Owner.LOCAL_FILE)
        out.emit(InstallConfig(self.install, config, text))

    def on_offer_withdrawn(self, config: ConfigId, base: ConfigId, out: Out) -> None:
        """Restore the file that this node had before the withdrawn offer.

        This is safe even while the offered file is still being written, because the write and the restore run in order.
        """
        if self.withdraw is None and (self.file == config or self.writing == config):
            self._start_restore(config, base, out)

    def _start_restore(self, config: ConfigId, base: ConfigId, out: Out) -> None:
        self.withdraw = out.new_ticket(Owner.LOCAL_FILE)
        self.back = (config, base)
        out.emit(WithdrawConfig(self.withdraw, config, base))

    def roll_back_alone(self, base: ConfigId, members: tuple[NodeId, ...], out: Out) -> None:
        """Undo an administrator's change after a loss of quorum. There is no master, so each node restores its own file."""
        out.log(NoteCode.ROLLBACK, version=self.file.version, to=base.version, reason="quorum-lost")
        self.reload_alone = True
        self.alone = out.new_ticket(Owner.LOCAL_FILE)
        out.emit(PrepareConfig(self.alone, self.file, self.file.version + 1, RevertTo(base.version), members))

    def bump_version_if_behind(self, version: int, members: tuple[NodeId, ...], now: Instant, out: Out) -> None:
        """Raise the file's version if corosync has loaded a higher version. `version` must be a new, unused number."""
        if self.running > self.file.version and not self.busy and self.alone is None and now >= self.bump_at:
            self.bump_at = Instant(now + BUMP_AGAIN_MS)
            self.reload_alone = False
            self.alone = out.new_ticket(Owner.LOCAL_FILE)
            out.emit(PrepareConfig(self.alone, self.file, version, BumpVersion(), members))

    def on_action_finished(self, ticket: Ticket, outcome: Outcome, now: Instant, timing: Timing, out: Out) -> bool:
        """Process the outcome of an action. Return False if this object did not start the action."""
        done = outcome.result is Result.DONE
        if ticket == self.serve:
            self.serve = None
            if done and self.serving is not None:
                out.emit(Multicast(ConfigContent(self.serving, outcome.text)))
            else:
                self.serving = None
        elif ticket == self.install:
            config, self.install, self.writing = self.writing, None, None
            self._on_install_finished(outcome, done, now, timing, out)
            if outcome.result is Result.TIMED_OUT and self.withdraw is None and config is not None:
                # The write timed out but may still complete. Undo the write, so that the content on disk is certain again.
                self._start_restore(config, self.file, out)
        elif ticket == self.withdraw:
            self.withdraw = None
            self._record_file_after_write(outcome)
            if outcome.result is Result.TIMED_OUT and self.back is not None:
                self._start_restore(*self.back, out)
        elif ticket == self.alone:
            self.alone = None
            self._on_local_change_prepared(outcome, done, out)
        else:
            return False
        return True

    def _record_file_after_write(self, outcome: Outcome) -> None:
        cluster = outcome.cluster if outcome.result is Result.DONE else self.seen
        self.seen = None
        if cluster is not None:
            self._set_current_file(cluster)

    def _on_install_finished(self, outcome: Outcome, done: bool, now: Instant, timing: Timing, out: Out) -> None:
        self._record_file_after_write(outcome)
        reload, self.reload_alone, self.why = self.reload_alone, False, outcome.why or outcome.result.value
        if done:
            out.log(NoteCode.STORED, version=self.file.version, sha=self.file.sha256[:8])
            if reload:
                out.emit(ReloadConfig(out.new_ticket(), self.file))
        elif self.target is not None:
            self.failures += 1
            self.ask_at = Instant(now + timing.retry_delay_ms(self.failures, ASK_AGAIN_MS))
            out.log(NoteCode.UNSTORED, version=self.target.version, why=outcome.why)
            out.emit(Multicast(Unstored(self.target, outcome.why, outcome.result is Result.REFUSED)))

    def _on_local_change_prepared(self, outcome: Outcome, done: bool, out: Out) -> None:
        if done and outcome.cluster is not None and not self.busy:
            self.start_install(outcome.cluster.id, outcome.text, out)
        else:
            self.reload_alone = False
            out.log(NoteCode.EFFECT_FAILED, action="change-alone", why=outcome.why)

    def on_corosync_lost(self) -> None:
        """Stop tracking the file that is being sent: the connection to corosync is lost, so the file will not be delivered."""
        self.serving = None
