"""Measures the store of events: how fast it takes them, what that costs the event loop, and how long `events` needs."""

import asyncio
import contextlib
import json
import os
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from lab.node import daemon_argv
from unit.daemon.chronicled import Chronicled
from unit.daemon.served_stores import served_stores

from bench.figures import Figure
from corolistener.daemon.main import SWITCH_S
from corolistener.effects.store.database import Database
from corolistener.effects.store.reader import Reader, Wanted
from corolistener.effects.store.record import Limits, Moment, Place, Record
from corolistener.effects.store.recorder import Origin, Recorder
from corolistener.errors import EffectError
from corolistener.host import realtime

RATE, BUSY_S, QUICK_BUSY_S = 5000, 20.0, 1.0
EVENTS, QUICK_EVENTS, DAYS = 1_000_000, 10_000, 30
DAY_EVENTS = 100_000
LIMIT_S = 60.0
STOPWATCH = Path(__file__).with_name("stopwatch.py")
FILL = """
WITH RECURSIVE count(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM count WHERE n < :events)
INSERT INTO event (process, number, time, boot, boot_ms, ring, node, severity, code, fields, vm, nodes)
SELECT 'filled' || :node, n, strftime('%Y-%m-%d %H:%M:%f000', 'now', ((n - :events) * 86400.0 * :days / :events) || ' seconds'),
       :boot, :ms + n, '1.8', :node, 'INFO', 'vm-started', printf('{"vm": "web%d", "node": "2"}', n % 100),
       printf('web%d', n % 100), ',2,'
FROM count
"""
RATE_NOTE = (
    f"An event loop gives the store {RATE} events a second, like the daemon, and also measures how late its own timer is."
)
INCIDENT_NOTE = (
    "`incident show`: the whole process, with the events of five nodes in one store. A dead node adds 2 s of waiting."
)
MERGED_NOTE = (
    "`events --last 50`, the whole process. Real pull servers on loopback serve the other two stores, on the same cores."
)
EVENTS_NOTE = f"`corolistener events --since 1h`: the whole process, spawn to exit; the events are spread over {DAYS} days."


def figures(rounds: int, quick: bool) -> list[Figure]:
    """Return the figures. `rounds`: how many times the command runs."""
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory(dir="/dev/shm") as run:
        written = busy(Path(directory, "written.db"), Path(run, "events"), QUICK_BUSY_S if quick else BUSY_S)
        return [
            *written,
            asked(Path(directory, "filled.db"), rounds, QUICK_EVENTS if quick else EVENTS),
            incident(Path(directory, "day.db"), rounds, QUICK_EVENTS if quick else DAY_EVENTS),
            *merged(Path(directory), rounds, QUICK_EVENTS if quick else DAY_EVENTS),
        ]


def recorder(path: Path, intake: Path) -> Recorder:
    def say(code: str, **fields: object) -> None:
        raise AssertionError(f"{code} {fields}")

    return Recorder(Place(str(path)), Limits(365, 10_000_000), Origin(1, "boot"), say, intake)


def opened(path: Path) -> Reader:
    """Wait until the daemon's thread has made the store."""
    end = time.monotonic() + LIMIT_S
    while True:
        try:
            return Reader(str(path))
        except EffectError:
            assert time.monotonic() < end, "there is no store"
            time.sleep(0.05)


def busy(path: Path, intake: Path, seconds: float) -> list[Figure]:
    """Write RATE events a second. The loop has the priority that it has in the daemon."""
    store, late, total = recorder(path, intake), [], int(RATE * seconds)
    store.start()
    store.queue_event(Record(Moment(time.time(), 0), "INFO", "started", ()))
    reader = opened(path)

    async def feed() -> float:
        loop, given = asyncio.get_running_loop(), 0
        begin = due = loop.time()
        while given < total:
            due = max(due + 0.001, loop.time())
            await asyncio.sleep(due - loop.time())
            late.append((loop.time() - due) * 1000)
            for _ in range(given, min(total, int((loop.time() - begin) * RATE))):
                store.queue_event(
                    Record(
                        Moment(time.time(), given), "INFO", "vm-started", (("vm", f"web{given % 100}"), ("node", "2")), ("2",)
                    )
                )
                given += 1
        return begin

    normal = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_S)
    with contextlib.suppress(PermissionError):
        realtime.raise_thread_priority()
    try:
        begin = asyncio.run(feed())
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        sys.setswitchinterval(normal)
    end = time.monotonic() + LIMIT_S
    while reader.newest_events(Wanted(), 1)[0]["boot_ms"] < total - 1:
        assert time.monotonic() < end, "events are missing"
        time.sleep(0.01)
    took = time.monotonic() - begin
    reader.close()
    store.close(LIMIT_S)
    worst = statistics.quantiles(late, n=100)[-1]
    return [
        Figure(f"{total} events, {RATE} a second: all are in SQLite after", "s", (took,), most=seconds * 1.05, note=RATE_NOTE),
        Figure("  meanwhile, delay of the event loop, 99th percentile", "ms", (worst,), most=5, note=RATE_NOTE),
    ]


def asked(path: Path, count: int, events: int) -> Figure:
    """Ask for the events of one hour among many."""
    Database(str(path), Limits(DAYS, events)).oldest_events(1)  # creates it
    took = timed(path, count, events, DAYS, "events", "--since", "1h")
    return Figure(f"events --since 1h, of {events} events", "ms", took, median=300, note=EVENTS_NOTE)


def incident(path: Path, count: int, events: int) -> Figure:
    """Ask for an incident that has no end, so that all later events belong to it."""
    cluster = Chronicled(
        path, "nodes 5", "vms boots=never watchdog=off agents", "boot", "settle", "vm create db nodes=n5 on n5", "settle"
    )
    cluster.play("kill n4 n5", "advance 20s")
    with contextlib.closing(Reader(str(path))) as reader:
        loss = next(each for each in reader.events_after_id(Wanted(codes=("incident-loss",)), 0) if each["node"] == 1)
    took = timed(path, count, events, 1, "incident", "show", loss["fields"]["incident"], boot=loss["boot"], ms=loss["boot_ms"])
    return Figure(f"incident show, a day with {events} events", "ms", took, median=500, note=INCIDENT_NOTE)


def merged(root: Path, count: int, events: int) -> list[Figure]:
    """Compare the newest events of three nodes with those of one."""
    with served_stores(root) as stores:
        for node in (1, 2, 3):
            Database(str(stores.store(node)), Limits(DAYS, events)).oldest_events(1)  # creates it
            fill(stores.store(node), events, DAYS, node)
        command = [daemon_argv()[0], "--config", str(stores.settings), "events", "--last", "50"]
        stopwatch = [sys.executable, "-I", str(STOPWATCH), str(count), *command, "--local", "--", *command, "--all"]
        one, three = json.loads(subprocess.run(stopwatch, stdout=subprocess.PIPE, check=True).stdout)
    limit = round(2 * statistics.median(one))
    return [
        Figure(f"last 50 of {events} events, one node", "ms", tuple(one), note=MERGED_NOTE),
        Figure("  merged from three such nodes: at most twice that", "ms", tuple(three), median=limit, note=MERGED_NOTE),
    ]


def fill(path: Path, events: int, days: int, node: int = 1, boot: str = "boot", ms: int = 0) -> None:
    with contextlib.closing(sqlite3.connect(path)) as connection, connection:
        connection.execute(FILL, {"events": events, "days": days, "node": node, "boot": boot, "ms": ms})


def timed(path: Path, count: int, events: int, days: int, *words: str, boot: str = "boot", ms: int = 0) -> tuple[float, ...]:
    """Add events of node 1 to the store, from `ms` after this boot on. Return the milliseconds of `count` runs of a command."""
    fill(path, events, days, 1, boot, ms)
    settings = path.with_name("corolistener.toml")
    settings.write_text(f'[store]\nurl = "sqlite:///{path}"\n')
    command = [daemon_argv()[0], "--config", str(settings), *words, "--local"]
    done = subprocess.run([sys.executable, "-I", str(STOPWATCH), str(count), *command], stdout=subprocess.PIPE, check=True)
    (took,) = json.loads(done.stdout)
    return tuple(took)
