"""A virtual cluster whose daemons have real chronicles, and share one real store. Their wall clocks can be wrong."""

import json
import logging
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from corolistener.core.model.view import RingId
from corolistener.core.protocol.log_codes import Note
from corolistener.effects.store.record import Limits, Moment, Place, Record
from corolistener.effects.store.recorder import Origin, Recorder
from corolistener.engine.journal import Entry
from corolistener.history import memory
from corolistener.history.chronicle import Chronicle
from corolistener.logs.catalogue import severity_of
from corolistener.sim.runs.script import Teller

START = datetime(2026, 1, 31, 17, 30, tzinfo=UTC)
AFTER_MS = 100


class Chronicled:
    """Runs the scenario commands `begin`, then starts recording. The wall clock of node N is N times `skew_s` seconds
    behind."""

    def __init__(self, store: Path, *begin: str, skew_s: int = 0) -> None:
        self.store, self.skew_s, self.teller = store, skew_s, Teller()
        self.scribes: list[Scribe] = []
        self.files: dict[int, tuple[object, float]] = {}
        """The tracker's memory on each node's disk, with its modification time."""
        self.teller.play(list(begin))
        self._attach()
        self.teller.play(["advance 2s"])

    @property
    def time(self) -> datetime:
        return START + timedelta(milliseconds=self.teller.w.heap.now)

    def play(self, *commands: str) -> None:
        """Run more of the scenario, and write the events to the store."""
        self.teller.play(list(commands))
        for scribe in self.scribes:
            scribe.recorder.close(60)
            scribe.open()

    def _attach(self) -> None:
        known = [scribe.daemon for scribe in self.scribes]
        self.scribes += [Scribe(self, each) for each in self.teller.w.daemons.values() if each not in known]
        for scribe in self.scribes:
            scribe.remember()
        self.teller.w.heap.after(AFTER_MS, self._attach)


class Scribe:
    """Records the history of a simulated daemon, as daemon/node/history does for a real daemon."""

    def __init__(self, cluster: Chronicled, daemon: Any) -> None:
        self.cluster, self.daemon, self.core, self.due = cluster, daemon, daemon.pump.core, False
        self.ended = False
        config = daemon.config
        self.open()
        self.memory = memory.load_memory(*cluster.files.get(config.me, ({}, 0)), config.boot, self.wall(0), daemon.now())
        self.waiting: dict[str, int] = {}
        self.findings = memory.Findings(self.memory)
        self.chronicle = Chronicle(self.core, self.status, daemon.now, self.write, self.memory, self.findings, self.waiting)
        self.write("started", daemon.now(), self.core.state.group.ring)
        self.following = daemon.pump.journal.stream_steps_to(self.stepped)
        self.following.__enter__()
        self.survey()

    def status(self) -> Any:
        return self.core.status(self.daemon.now())

    def open(self) -> None:
        place, origin = Place(str(self.cluster.store)), Origin(self.daemon.config.me, self.daemon.config.boot)
        self.recorder = Recorder(place, Limits(36_500, 10**6), origin, lambda code, **why: print(code, why))

    def wall(self, instant: int) -> float:
        skew_s = self.daemon.config.me * self.cluster.skew_s
        return float(self.cluster.time.timestamp() - (self.daemon.now() - instant) / 1000 - skew_s)

    def write(self, code: str, instant: int, ring: RingId, /, **fields: object) -> None:
        texts = tuple((name, str(value)) for name, value in fields.items())
        self.recorder.queue_event(
            Record(Moment(self.wall(instant), instant, ring), logging.getLevelName(severity_of(code)), code, texts)
        )

    def stepped(self, step: Entry) -> None:
        for note in step.actions:
            if isinstance(note, Note):
                self.write(note.code.value, step.now, self.core.state.group.ring, **dict(note.fields))
        if self.chronicle.on_core_step(step) and not self.due:
            self.due = True
            self.cluster.teller.w.heap.after(AFTER_MS, self.survey)

    def survey(self) -> None:
        self.due = False
        if self.daemon.alive:
            list(self.chronicle.record_state_changes())

    def remember(self) -> None:
        config = self.daemon.config
        if (self.daemon.alive or self.memory.left) and not self.ended and self.memory.down_at is None and self.memory.epoch[0]:
            data = json.loads(json.dumps(memory.dump_memory(self.memory, config.boot, self.wall(0))))
            self.cluster.files[config.me] = data, self.wall(self.daemon.now())
        self.ended = not self.daemon.alive
