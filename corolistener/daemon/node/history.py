"""Copies every log entry of the daemon, and the core's actions and state changes, to the event store."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from corolistener.answers.status import Status
from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import FeedWatchdog
from corolistener.daemon.node.last_words import LastWords
from corolistener.daemon.node.resets import Resets
from corolistener.daemon.process.clock import boot_id, now
from corolistener.daemon.process.log import Log
from corolistener.effects.store.last_words import WordsFile, read_words_file
from corolistener.effects.store.record import Limits, Moment, Record
from corolistener.effects.store.recorder import Origin, Recorder
from corolistener.engine.journal import Entry
from corolistener.engine.pump import Pump
from corolistener.history import memory
from corolistener.history.chronicle import Chronicle
from corolistener.history.crashes import Crashes
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings
from corolistener.wire.unprotected import CRASH, Domain

CLOSE_S = 1.0
"""Seconds that a stopping daemon waits for pending disk writes. Short, because a restart must take less than restart_ms."""
AFTER_S = 0.1
"""Delay in seconds before the history of a core step is written. The delay lets a new master take the cloud IP first."""
REST = 20
"""Ratio of sleep time to work time while recording history. This limits recording to 5 % of the event loop's time."""
INTAKE = "events"
"""Name of the file in the run directory that buffers events for the store (effects/store/intake)."""
MEMORY = "incidents"
"""Name of the file in the state directory that has the open incidents and the last sign of life (history/memory)."""
ALIVE_S = 10.0
"""Interval in seconds at which that file gets a new modification time. It dates a loss of all power."""


class History:
    """Records the events of this daemon. The events are queued in memory until `start` is called."""

    def __init__(self, settings: Settings, me: NodeId, log: Log) -> None:
        place = settings.event_store_location()
        store = settings.store
        limits = Limits(store.retention_days, store.retention_events, store.retention_mib)
        intake = Path(settings.paths.run, INTAKE)
        boot = boot_id()
        self._recorder = Recorder(place, limits, Origin(me, boot), log.say, intake) if place is not None else None
        self._log = log
        self._words = LastWords(settings.paths.state, boot, log)
        self.resets = Resets(settings.paths.run, settings.paths.state, log)
        self.waiting: dict[str, int] = {}
        """Since when each VM that should run has not run (history/chronicle)."""
        log.keep = self._on_log_record
        self._words.log_stored_reason()  # log the stored reason for the last node reset before a new reason overwrites it
        self._boot = boot
        self._booted = time.time() - now() / 1000
        self._memory = memory.load_memory(*read_words_file(settings.paths.state, MEMORY), boot, self._booted, now())
        self._crashes: Crashes | None = None
        self.findings = memory.Findings(self._memory)
        self._file = WordsFile(settings.paths.state, lambda why: log.say("last-words-not-written", why=why), MEMORY)

    def start(self) -> None:
        if self._recorder is not None:
            self._recorder.start()

    async def record_core_steps(self, pump: Pump, status: Callable[[], Status]) -> None:
        """Record the core's actions and state changes until cancelled. The callback `status` returns the daemon's status."""
        chronicle = Chronicle(pump.core, status, now, self._write_history_entry, self._memory, self.findings, self.waiting)
        self._crashes = chronicle.crashes
        news = asyncio.Event()

        def on_step(step: Entry) -> None:
            if any(isinstance(action, FeedWatchdog) and action.until is not None for action in step.actions):
                self._words.clear_stored_reason()
            try:
                self.resets.on_step(pump.core, step.now)
                if self._has_consumer() and chronicle.on_core_step(step):
                    news.set()
            except Exception as error:  # noqa: BLE001 - an exception here would reach the pump and stop the core
                self._log.say("bug", action="chronicle", why=repr(error))

        try:
            with pump.journal.stream_steps_to(on_step):
                while True:
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(ALIVE_S):
                            await news.wait()
                    if news.is_set():
                        await asyncio.sleep(AFTER_S)
                        news.clear()
                        await _exhaust_with_pauses(chronicle.record_state_changes())
                    self._save_incident_memory()
        finally:
            chronicle.flush()
            self._save_incident_memory()

    def on_unprotected_vms(self, vms: Sequence[Domain]) -> None:
        """Take this node's list of unprotected VMs, which has changed."""
        crashed = [each.name for each in vms if each.down == CRASH]
        if self._crashes is not None and self._has_consumer() and (crashed or self._memory.crashes):
            self._crashes.observe_unprotected_vms(crashed, [each.name for each in vms if each.is_active])
            self._save_incident_memory()

    def _has_consumer(self) -> bool:
        """Return whether the event store or the notifications need the history."""
        return self._recorder is not None or self.findings.wanted

    def _save_incident_memory(self) -> None:
        """Save the tracker's memory. The memory of a boot that went down is kept until this daemon has joined a view."""
        if abs((booted := time.time() - now() / 1000) - self._booted) > 1:  # the wall clock was set
            self._booted = booted
        if self._has_consumer() and self._memory.down_at is None and self._memory.epoch[0]:
            self._file.write_in_background(memory.dump_memory(self._memory, self._boot, self._booted))

    def close(self) -> None:
        """Write the queued events. Blocks for at most CLOSE_S."""
        end = time.monotonic() + CLOSE_S
        if self._recorder is not None:
            self._recorder.close(CLOSE_S)
        for file in (self._words, self._file):
            file.close(max(0.0, end - time.monotonic()))

    def _on_log_record(self, record: Record) -> None:
        self._words.on_log_record(record)
        if self._recorder is not None:
            self._recorder.queue_event(record)

    def _write_history_entry(self, code: str, instant: int, ring: RingId, /, **fields: object) -> None:
        moment = Moment(time.time() - (now() - instant) / 1000, instant, ring)
        self._log.write(code, tuple((name, str(value)) for name, value in fields.items()), moment)


async def _exhaust_with_pauses(pieces: Iterator[None]) -> None:
    """Run the iterator to its end. Sleep after each item, to leave the event loop free for other work."""
    done = False
    while not done:
        began = time.thread_time()
        done = bool(next(pieces, True))
        await asyncio.sleep((time.thread_time() - began) * REST)
