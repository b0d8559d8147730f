"""Measures what the VMs of a silent node would wait for: the proof, and the end of its locks.

The locks of Ceph and NFSv3 are not tested. If the node boots before its proof is due, the drill shows only when that would have
been.
"""

import contextlib
import subprocess
import time
from collections.abc import Iterator, Sequence

from corolistener.answers.drill import Trial
from corolistener.answers.status import Status
from corolistener.answers.vms import Endurance
from corolistener.cli.drill.link import Link
from corolistener.core.fencing.drill_results import LOCKS
from corolistener.effects.vm.volumes import RELEASE_S
from corolistener.host.programs import ENVIRONMENT
from corolistener.host.share_lock import ShareLock
from corolistener.text.failover_time import format_seconds

SLACK_MS = 10_000
"""How much later than promised a lock may be free. A server may need a second lease to notice that the first has ended."""


def _lock_duration_ms(figures: Endurance) -> int | None:
    """Return how long the locks of a dead node last if the proof comes sooner; None if they last until it boots."""
    return 0 if figures["reports_restart"] or figures["releases"] else figures["lock_ms"]


def promised_failover_ms(figures: Endurance | None) -> int | None:
    if figures is None or figures["failover_ms"] is None or (lease_ms := _lock_duration_ms(figures)) is None:
        return None
    return max(figures["failover_ms"], lease_ms)


class Failover:
    """One loss of the node. `locks` try to take what it holds. All times count from `silent_at`, a time.monotonic()."""

    def __init__(self, link: Link, figures: Endurance, locks: Sequence[ShareLock], hook: str, silent_at: float) -> None:
        self._link = link
        self._figures = figures
        self._lease_ms = _lock_duration_ms(figures)
        self._locks = locks
        self._hook = hook
        self._silent_at = silent_at
        self._proof_ms: int | None = None
        self._due_ms: int | None = None
        self.took_ms: int | None = None
        self.of_locks: Trial | None = None

    def measure_proof_and_locks(self) -> None:
        """Wait until both have come, or the node is back, or waiting is of no use."""
        proof_ms = self._figures["failover_ms"] or 0
        lease_ms = self._lease_ms or 0
        self._link.poll_until_done(self._poll_proof_and_locks, (proof_ms + 2 * lease_ms + SLACK_MS) / 1000)

    def unmeasured_remarks(self) -> Iterator[str]:
        """Yield what is known of the times that were not measured."""
        if self._proof_ms is None and self._due_ms is not None:
            yield (
                f"{self._link.name} was back before its proof, which was due after {format_seconds(self._due_ms)} at the latest"
            )
        elif self._proof_ms is None:
            yield "no proof came while it was down"
        if not self._locks:
            yield "no lock could be tried on a share"
        elif self.of_locks is None and all(each.held_at for each in self._locks):
            yield f"its locks were free after {format_seconds(self._locks_free_after_ms())}, perhaps only because it has booted"

    def _locks_free_after_ms(self) -> int:
        return max(self._ms_since_silence(each.held_at or 0) for each in self._locks)

    def _ms_since_silence(self, instant: float) -> int:
        return max(0, round((instant - self._silent_at) * 1000))

    def _poll_proof_and_locks(self) -> str:
        link = self._link
        if link.fetch_prospect()["boot"]:
            return ""
        if self._proof_ms is not None:
            return self._poll_locks(self._proof_ms)
        status = link.daemon.status()
        if status["ledger"]["committed"] and any(each["node"] == link.node for each in status["proven"]):
            self._proof_ms = self._ms_since_silence(time.monotonic())
            self._run_release_hook(status)
        elif status["verdict"]["why"] == "no-proof":
            return ""
        elif status["verdict"]["why"] == "proof" and status["verdict"].get("limited"):
            self._due_ms = self._ms_since_silence(time.monotonic()) + status["verdict"]["wait_ms"]
        return f"{link.name} is silent; waiting for the proof that it runs nothing"

    def _run_release_hook(self, status: Status) -> None:
        """Run the storage hook, as the new node of a VM would. The locks show whether it works."""
        if self._figures["releases"] and self._locks:
            node = next(each for each in status["nodes"] if each["id"] == self._link.node)
            words = [self._hook, "release", node["name"] or node["ip"], node["ip"], *(each.path for each in self._locks)]
            with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                subprocess.run(words, env=ENVIRONMENT, input=b"", stdout=subprocess.DEVNULL, timeout=RELEASE_S, check=False)

    def _poll_locks(self, proof_ms: int) -> str:
        if not self._locks:
            self.took_ms = proof_ms
        if not self._locks or self._lease_ms is None:
            return ""
        promised = max(proof_ms, self._lease_ms)
        busy = [each.directory for each in self._locks if each.held_at is None]
        waited_ms = self._ms_since_silence(time.monotonic())
        if not busy:
            free_ms = self._locks_free_after_ms()
            self.took_ms = max(proof_ms, free_ms)
            text = f"they were free after {format_seconds(free_ms)}; the proof came after {format_seconds(proof_ms)}"
            self.of_locks = Trial(means=LOCKS, passed=True, measured_ms=free_ms, promised_ms=promised, text=text)
            return ""
        if waited_ms > promised + self._lease_ms + SLACK_MS:
            text = f"its lock in {busy[0]} was not free after {format_seconds(waited_ms)}; promised: {format_seconds(promised)}"
            self.of_locks = Trial(means=LOCKS, passed=False, measured_ms=None, promised_ms=promised, text=text)
            return ""
        return f"{self._link.name} is proven off after {format_seconds(proof_ms)}; waiting for its locks"
