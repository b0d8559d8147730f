"""The store of events, with real files, a real PostgreSQL, full disks and killed writers."""

import contextlib
import json
import os
import sqlite3
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from alembic import command
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.script import ScriptDirectory
from sqlalchemy import create_engine

from corolistener.core.model.view import RingId
from corolistener.effects.store import periods, recorder, schema
from corolistener.effects.store.database import Database
from corolistener.effects.store.intake import NOWHERE, Intake, Queued
from corolistener.effects.store.reader import Reader, Row, Wanted
from corolistener.effects.store.record import HEAD, Limits, Moment, Place, Record
from corolistener.effects.store.recorder import Origin, Recorder
from corolistener.effects.store.schema import EVENT, METADATA
from corolistener.effects.store.upgrade import alembic_config, upgrade_schema
from corolistener.errors import ConfigError, EffectError
from corolistener.ids import NodeId
from unit.effects.conftest import in_mounts_of_its_own, libc, root
from unit.effects.postgres import Server

LIMIT_S = 60.0
KILLS = 200
COMPARED = {"compare_type": True, "compare_server_default": True}
LIMITS = Limits(36_500, 100_000)
Said = list[tuple[str, dict[str, object]]]


def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < end, "it never became true"
        time.sleep(0.02)


def record(number: int, wall: float | None = None, **fields: str) -> Record:
    moment = Moment(time.time() if wall is None else wall, number, RingId(7, NodeId(1)))
    return Record(moment, "INFO", "vm-started", tuple(fields.items()), ("2", "3"))


def writer(place: Place, said: Said) -> Recorder:
    found = Recorder(place, LIMITS, Origin(1, "boot"), lambda code, **fields: said.append((code, fields)))
    found.start()
    return found


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="pg") as directory:  # keep the path short: socket paths have a length limit
        os.chmod(directory, 0o755)
        found = Server(Path(directory) / "server")
        yield found
        found.remove()


@pytest.fixture(params=["sqlite", "postgresql"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """An empty store of each kind."""
    if request.param == "sqlite":
        return str(tmp_path / "store.db")
    return emptied(request.getfixturevalue("server"))


def emptied(server: Server) -> str:
    server.start() if not (server.directory / "data/postmaster.pid").exists() else None
    server.query("DROP SCHEMA public CASCADE; CREATE SCHEMA public", "history")
    return server.url


def row(number: int, **columns: object) -> dict[str, object]:
    """Return an event row with a value for every column."""
    given = {"process": "p", "number": number, "time": datetime.fromtimestamp(number, UTC), "boot": "b", "boot_ms": number}
    given |= {"ring": "1.8", "node": 1, "severity": "INFO", "code": "role", "fields": {"a": "b"}, "vm": None, "nodes": None}
    return {**given, **columns}


def read(place: str | Path, wanted: Wanted | None = None) -> list[Row]:
    """Return all events at `place`, sorted by time. The result is empty if the store cannot be read."""
    try:
        with contextlib.closing(Reader(str(place))) as reader:
            return reader.read_page(wanted or Wanted(), None, 10_000)
    except EffectError:
        return []


def numbers(place: str | Path, wanted: Wanted | None = None) -> list[int]:
    return [each["number"] for each in read(place, wanted)]


def test_an_event_is_stored_once_and_read_as_it_was(place: str) -> None:
    database = Database(place, LIMITS)
    odd = {"vm": "Büro \udcfc\0 'x'", "z": "1", "a": "2"}
    database.insert_and_trim([row(1), row(2, fields=odd)])
    database.insert_and_trim([row(2), row(3)])
    found = read(place)
    assert [each["number"] for each in found] == [1, 2, 3]
    assert list(found[1]["fields"].items()) == list(odd.items())
    assert found[0]["time"] == datetime.fromtimestamp(1, UTC)
    assert found[0]["time"].utcoffset() == timedelta(0)
    database.close()


def test_filters_and_pages(place: str) -> None:
    database = Database(place, LIMITS)
    database.insert_and_trim([row(1, vm="web", nodes=",2,3,"), row(2, node=2), row(3, code="view"), row(4, nodes=",12,")])
    assert numbers(place, Wanted(node=2)) == [1, 2]
    assert numbers(place, Wanted(vm="web")) == [1]
    assert numbers(place, Wanted(codes=("view",))) == [3]
    assert numbers(place, Wanted(datetime.fromtimestamp(2, UTC), datetime.fromtimestamp(4, UTC))) == [2, 3]
    database.close()
    with contextlib.closing(Reader(place)) as reader:
        first = reader.read_page(Wanted(), None, 3)
        assert [each["number"] for each in reader.read_page(Wanted(), first[-1], 3)] == [4]
        assert [each["number"] for each in reader.newest_events(Wanted(), 2)] == [3, 4]
        assert [each["number"] for each in reader.events_after_id(Wanted(codes=("role",)), first[1]["id"])] == [4]


def test_the_file_stops_growing_at_its_size_limit(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    with contextlib.closing(Database(str(path), LIMITS._replace(mib=4))) as database:
        for first in range(0, 10_000, 100):
            database.insert_and_trim([row(number, fields={"why": "x" * 1000}) for number in range(first, first + 100)])
    assert 4 << 20 < path.stat().st_size < 5 << 20
    kept = numbers(str(path))
    assert kept == list(range(kept[0], 10_000))
    assert len(kept) > 1000


def test_what_is_too_old_or_too_much_is_deleted(place: str) -> None:
    now = datetime.now(UTC)
    database = Database(place, Limits(2, 3000))
    assert database.insert_and_trim([row(1, time=now - timedelta(days=3)), row(2, time=now - timedelta(days=1))]) == 1
    assert numbers(place) == [2]
    assert database.insert_and_trim([row(number, time=now) for number in range(3, 4002)]) == 1000
    database.close()
    smaller = Database(place, Limits(2, 10))
    smaller.insert_and_trim([row(4002, time=now)])
    assert numbers(place) == list(range(2002, 4003)), "a long deletion is done in steps"
    for number in (4003, 4004):
        smaller.insert_and_trim([row(number, time=now)])
    assert numbers(place) == list(range(3995, 4005))
    smaller.close()


def test_the_migrations_lead_to_the_tables_of_a_new_store(place: str) -> None:
    engine = create_engine(place if "://" in place else f"sqlite:///{place}")
    with engine.begin() as connection:
        upgrade_schema(connection)
        assert compare_metadata(MigrationContext.configure(connection, opts=COMPARED), METADATA) == []
    Path(place).chmod(0o600) if "://" not in place else None
    engine.dispose()
    assert ScriptDirectory.from_config(alembic_config()).get_heads() == [HEAD]
    Database(place, LIMITS).insert_and_trim([row(1)])
    assert numbers(place) == [1]


def test_a_new_file_has_the_tables_and_needs_no_sqlalchemy(tmp_path: Path) -> None:
    assert Path(schema.__file__).with_name("sqlite.sql").read_text() == schema.sqlite_schema_script(), (
        f"python -m {schema.__name__}"
    )
    assert set(METADATA.tables) == {*periods.TABLES, "event", "alembic_version"}
    program = f"from {Database.__module__} import *; Database('{tmp_path}/store.db', Limits(1, 1)).oldest_events(1); import sys"
    subprocess.run([sys.executable, "-c", f"{program}; assert 'sqlalchemy' not in sys.modules"], check=True)


def sql(place: str, query: str) -> list[tuple[object, ...]]:
    engine = create_engine(place if "://" in place else f"sqlite:///{place}")
    with engine.begin() as connection:
        found = [tuple(each) for each in connection.exec_driver_sql(query)]
    engine.dispose()
    return found


def test_a_store_with_the_first_schema_and_100_000_events_is_upgraded(place: str) -> None:
    engine, config = create_engine(place if "://" in place else f"sqlite:///{place}"), alembic_config()
    old = [row(n, code="vm-placed", vm="web", fields={"node": str(n), "generation": str(n)}) for n in range(1, 99)]
    old += [row(99, code="vm-forgotten", vm="web"), row(100, code="config-committed", fields={"version": "7", "sha": "ab"})]
    with engine.begin() as connection:
        config.attributes["connection"] = connection
        command.upgrade(config, "0001")
        connection.execute(EVENT.insert(), old)
        connection.exec_driver_sql(
            "WITH RECURSIVE c(n) AS (SELECT 101 UNION ALL SELECT n + 1 FROM c WHERE n < 100000)"
            " INSERT INTO event (process, number, time, boot, boot_ms, node, severity, code, fields)"
            " SELECT process, n, time, boot, n, node, severity, 'role', fields FROM c, event WHERE number = 100"
        )
    engine.dispose()
    Path(place).chmod(0o600) if "://" not in place else None
    with pytest.raises(ConfigError, match="the daemon upgrades it"):
        Reader(place)
    with contextlib.closing(Database(place, Limits(36_500, 200_000))) as database:
        database.insert_and_trim([row(100_001)])
    assert sql(place, "SELECT count(DISTINCT number), max(number) FROM event") == [(100_001, 100_001)]
    assert sql(place, "SELECT node, generation FROM placement WHERE until > since ORDER BY id") == [
        (n, n) for n in range(1, 99)
    ]
    assert sql(place, "SELECT version, sha256, until FROM configuration") == [(7, "ab", None)]


def vm_state(number: int, state: str, node: int, why: str = "") -> dict[str, object]:
    answer = {"state": state, "node": node, "generation": node, "owed": bool(why), "why": why}
    return row(number, code="vm-state", severity="DEBUG", vm="web", fields={"answer": json.dumps(answer)})


def test_periods_follow_from_the_events_once(place: str) -> None:
    cluster = {"quorate": True, "master": 1, "version": 3, "sha256": "ab"}
    events = [
        row(1, code="cluster-state", fields={"answer": json.dumps(cluster), "epoch": "8.0"}),
        *(vm_state(2, "running", 1), vm_state(3, "lost", 1, "no-proof"), vm_state(4, "running", 2)),
        row(5, code="hook-ran", fields={"hook": "h", "verb": "start", "status": "75", "ms": "20", "output": "x\0" * 9000}),
        row(6, code="hook-ran", fields={"of": "another version"}),
    ]
    with contextlib.closing(Database(place, LIMITS)) as database, contextlib.ExitStack() as stack:
        database.insert_and_trim(events[:3])
        database.insert_and_trim(events)
        database.insert_and_trim(events)
        assert sql(place, "SELECT node, generation, until IS NULL FROM placement ORDER BY id") == [(1, 1, False), (2, 2, True)]
        assert sql(place, "SELECT vm, why, until IS NULL FROM obligation") == [("web", "no-proof", False)]
        assert sql(place, "SELECT verb, status, length(output), since < until FROM hook_run") == [("start", "75", 4096, True)]
        reader = stack.enter_context(contextlib.closing(Reader(place)))
        (past,) = reader.cluster_states_at(datetime.fromtimestamp(3.5, UTC), "web")
        assert (past.cluster, past.alive, (past.vm or {})["state"]) == (cluster, True, "lost")
        assert [each["number"] for each in reader.events_in_range(reader.id_range_around(read(place)[0], 4), Wanted(), 10)] == [
            1,
            5,
        ]
    with contextlib.closing(Database(place, Limits(36_500, 1))) as database:
        database.insert_and_trim([row(7)])
        assert sql(place, "SELECT state FROM vm") == [("running",)], "what is still true outlives its event"
        database.insert_and_trim([row(8, code="stopped")])
        assert sql(place, "SELECT count(*) FROM vm WHERE until IS NULL") == [(0,)]


def test_the_intake_survives_half_a_line_and_is_bounded(request: pytest.FixtureRequest) -> None:
    directory = tempfile.TemporaryDirectory(dir="/dev/shm")
    request.addfinalizer(directory.cleanup)
    path, events = (
        Path(directory.name, "events"),
        [Queued(1, "p", n, record(n, why="\0\n\udcfc" + "x" * 10**6)) for n in range(7)],
    )
    intake = Intake(path)
    places = [intake.append_event(each) for each in events[:5]]
    assert places[4] == NOWHERE
    intake.erase_event(places[0])
    intake.erase_event(places[1])
    assert intake.append_event(events[5]).start == 0
    intake.erase_event(slice(places[2].start + 9, places[2].stop))
    del intake
    assert [each for each, _ in Intake(path).left] == [events[3], events[5]]


def test_a_newer_store_is_refused_and_not_changed(place: str) -> None:
    database = Database(place, LIMITS)
    database.insert_and_trim([row(1)])
    database.close()
    engine = create_engine(place if "://" in place else f"sqlite:///{place}")
    with engine.begin() as connection:
        connection.exec_driver_sql("UPDATE alembic_version SET version_num = '9999'")
    engine.dispose()
    for use in (Reader, lambda place: Database(place, LIMITS).insert_and_trim([row(2)])):
        with pytest.raises(ConfigError, match=r"a newer corolistener has written this store \(schema 9999, this one knows"):
            use(place)


def test_the_password_comes_from_a_file_or_the_environment(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url, access = emptied(server).replace("postgres@", "keeper@"), server.directory / "data/pg_hba.conf"
    server.query("CREATE ROLE keeper LOGIN SUPERUSER PASSWORD 'sesame'")
    access.write_text(f"local all keeper scram-sha-256\n{access.read_text()}")
    server.stop()
    server.start()
    with pytest.raises(EffectError, match="no password supplied"):
        Database(url, LIMITS).insert_and_trim([row(1)])
    (tmp_path / "pass").touch(0o600)
    (tmp_path / "pass").write_text("*:*:*:keeper:sesame\n")
    for number, place in enumerate((f"{url}&passfile={tmp_path}/pass", url)):
        with contextlib.closing(Database(place, LIMITS)) as database:
            database.insert_and_trim([row(number)])
        assert number in numbers(place)
        monkeypatch.setenv("PGPASSWORD", "sesame")


def test_reading_creates_nothing(tmp_path: Path) -> None:
    with pytest.raises(EffectError, match="no daemon has written to this store yet"):
        Reader(str(tmp_path / "store.db"))
    assert list(tmp_path.iterdir()) == []


def test_the_file_and_those_beside_it_are_only_for_their_owner(tmp_path: Path) -> None:
    database = Database(str(tmp_path / "store.db"), LIMITS)
    database.insert_and_trim([row(1)])
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in tmp_path.iterdir()}
    assert modes == {"store.db": 0o600, "store.db-wal": 0o600, "store.db-shm": 0o600}
    database.close()


@root
def test_a_file_of_another_user_is_refused(tmp_path: Path) -> None:
    (tmp_path / "store.db").touch()
    os.chown(tmp_path / "store.db", 65534, 65534)
    with pytest.raises(ConfigError, match=r"belongs to .*: chown root"):
        Database(str(tmp_path / "store.db"), LIMITS).insert_and_trim([row(1)])
    assert (tmp_path / "store.db").stat().st_size == 0


def test_neither_a_writer_nor_a_reader_maps_the_store_into_its_process(tmp_path):
    place = str(tmp_path / "store.db")
    with contextlib.closing(Database(place, LIMITS)) as database:
        database.insert_and_trim([row(1)])
        with contextlib.closing(Reader(place)) as reader:
            assert reader.last_event_id() == 1
            assert place not in Path("/proc/self/maps").read_text()


def test_a_killed_worker_is_replaced(tmp_path):
    place = str(tmp_path / "store.db")
    with contextlib.closing(Database(place, LIMITS)) as database:
        database.insert_and_trim([row(1)])
        database._connection._file._process.kill()
        with pytest.raises(EffectError, match="has ended"):
            database.insert_and_trim([row(2)])
        database.insert_and_trim([row(2)])
    assert len(read(place)) == 2


def test_events_from_before_the_start_are_stored_and_all_of_them_at_the_end(tmp_path: Path) -> None:
    said: Said = []
    found = Recorder(
        Place(str(tmp_path / "store.db")), LIMITS, Origin(4, "boot"), lambda code, **fields: said.append((code, fields))
    )
    found.queue_event(record(1, vm="web"))
    found.start()
    for number in range(2, 1500):
        found.queue_event(record(number))
    found.close(LIMIT_S)
    stored = read(tmp_path / "store.db")
    assert [each["boot_ms"] for each in stored] == list(range(1, 1500))
    assert read(tmp_path / "store.db", Wanted(vm="web", node=3)) == stored[:1]
    assert {key: stored[0][key] for key in ("node", "boot", "ring", "severity", "fields")} == {
        "node": 4,
        "boot": "boot",
        "ring": "1.7",
        "severity": "INFO",
        "fields": {"vm": "web"},
    }
    assert said == []


@root
def test_a_full_disk_stops_nothing_and_loses_nothing(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()

    def story() -> None:
        assert libc.mount(b"none", str(disk).encode(), b"tmpfs", 0, b"size=512k") == 0
        said: Said = []
        found = writer(Place(str(disk / "store.db")), said)
        found.queue_event(record(1))
        until(lambda: read(disk / "store.db"))
        (disk / "ballast").write_bytes(bytes(os.statvfs(disk).f_bavail * os.statvfs(disk).f_frsize))
        for number in range(2, 1000):
            found.queue_event(record(number))
        until(lambda: said)
        code, fields = said[0]
        assert code == "events-not-stored"
        assert "full" in str(fields["why"]) or "disk I/O error" in str(fields["why"])
        (disk / "ballast").unlink()
        until(lambda: len(said) > 1)
        assert said[1] == ("events-stored-again", {})
        found.close(LIMIT_S)
        assert [each["boot_ms"] for each in read(disk / "store.db")] == list(range(1, 1000))
        assert len(said) == 2

    in_mounts_of_its_own(story)


def test_more_events_than_may_wait_are_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recorder, "MOST", 10)
    said: Said = []
    found = Recorder(
        Place(str(tmp_path / "store.db")), LIMITS, Origin(1, "b"), lambda code, **fields: said.append((code, fields))
    )
    for number in range(15):
        found.queue_event(record(number))
    found.start()
    until(lambda: said)
    found.close(LIMIT_S)
    assert said == [("events-lost", {"events": 5, "why": "10 events waited for the disk"})]


def test_a_damaged_file_stops_nothing_and_can_be_removed_meanwhile(tmp_path: Path) -> None:
    path, said = tmp_path / "store.db", []
    path.write_bytes(b"damaged" * 1000)
    path.chmod(0o600)
    found = writer(Place(str(path)), said)
    for number in range(1, 1000):
        found.queue_event(record(number))
    until(lambda: said)
    assert said == [("events-not-stored", {"why": f"store: {path}: file is not a database"})]
    path.unlink()
    until(lambda: len(said) > 1)
    found.close(LIMIT_S)
    assert [each["boot_ms"] for each in read(path)] == list(range(1, 1000))
    assert said[1:] == [("events-stored-again", {})]


@pytest.mark.parametrize(("away", "back"), [(Server.stop, Server.start), (Server.pause, Server.resume)], ids=["dead", "hung"])
def test_events_wait_for_a_postgresql_that_is_away_and_arrive_once_and_in_order(
    server: Server, tmp_path: Path, away: Callable[[Server], None], back: Callable[[Server], None]
) -> None:
    url, path, said = emptied(server), str(tmp_path / "store.db"), []
    found = writer(Place(path, url), said)
    found.queue_event(record(1))
    until(lambda: numbers(url) == [1])
    # A pause stops only new connections, so the one that has moved this event must have ended.
    until(lambda: not server.query("SELECT pid FROM pg_stat_activity WHERE datname = 'history'"))
    away(server)
    try:
        for number in range(2, 1200):
            found.queue_event(record(number))
        until(lambda: said)
        assert said[0][0] == "events-not-stored"
        until(lambda: numbers(path) == list(range(2, 1200)))
    finally:
        back(server)
    until(lambda: ("events-stored-again", {}) in said)
    found.close(LIMIT_S)
    assert server.query("SELECT boot_ms FROM event ORDER BY id", "history") == [str(number) for number in range(1, 1200)]
    assert numbers(path) == []


def test_events_that_wait_for_postgresql_need_little_room_and_lost_ones_are_counted(server: Server, tmp_path: Path) -> None:
    """As in the daemon, each log entry about the store is itself stored as an event. This must not cause a feedback loop."""
    url, path, said = emptied(server), str(tmp_path / "store.db"), []

    def say(code: str, **fields: object) -> None:
        found.queue_event(record(0))
        said.append((code, fields))

    server.stop()
    found = Recorder(Place(path, url), Limits(36_500, 100), Origin(1, "boot"), say)
    found.start()
    for number in range(1, 1000):
        found.queue_event(record(number))
    until(lambda: said)
    until(lambda: len(numbers(path)) == 100)
    server.start()
    until(lambda: len(said) == 3 and numbers(path) == [])
    found.close(LIMIT_S)
    assert [code for code, _ in said] == ["events-not-stored", "events-stored-again", "events-lost"]
    arrived = int(server.query("SELECT max(id) FROM event", "history")[0])  # not count(*): old rows are trimmed here too
    assert arrived + int(str(said[2][1]["events"])) == 999 + len(said)


KILLED = """
import os, random, signal, sys, time
import corolistener.effects.store.postgresql, corolistener.effects.store.upgrade
from corolistener.effects.store.record import Limits, Moment, Place, Record
from corolistener.effects.store.recorder import Origin, Recorder
def write():
    recorder = Recorder(Place(*sys.argv[2:]), Limits(90, 100_000), Origin(1, "boot"), lambda code, **fields: None)
    recorder.start()
    for number in range(1, 4000):
        recorder.queue_event(Record(Moment(time.time(), number), "INFO", "role", ()))
        time.sleep(0.0005)
    time.sleep(60)
    os._exit(1)
def seen():
    return len(os.listdir(os.path.join(os.path.dirname(sys.argv[2]), "seen")))
dice = random.Random(1)
for turn in range(int(sys.argv[1])):
    before, end = seen(), time.monotonic() + 60
    child = os.fork()
    if not child:
        write()
    while turn % 8 == 0 and seen() == before and time.monotonic() < end:
        time.sleep(0.01)
    time.sleep(dice.uniform(0, 0.2))
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)
"""
"""Starts writers, and kills each of them after a random time. Every eighth time starts when the test has seen a new writer."""


@pytest.mark.long
def test_a_killed_writer_loses_nothing_that_was_in_the_store_and_repeats_nothing(server: Server, tmp_path: Path) -> None:
    """Writers are killed at random points: while creating the schema, committing, or moving events between the databases."""
    url, path = emptied(server), str(tmp_path / "store.db")
    seen: dict[str, int] = {}
    (tmp_path / "seen").mkdir()
    killed = subprocess.Popen([sys.executable, "-c", KILLED, str(KILLS), path, url])
    try:
        while killed.poll() is None:
            for place in (path, url):
                with contextlib.suppress(EffectError), contextlib.closing(Reader(place)) as reader:
                    for each in reader.newest_events(Wanted(), 1):
                        seen[each["process"]] = max(each["number"], seen.get(each["process"], 0))
                        (tmp_path / "seen" / each["process"]).touch()
            time.sleep(0.02)
    finally:
        killed.kill()
    assert killed.wait() == 0
    last = writer(Place(path, url), [])
    last.queue_event(record(1))
    until(lambda: Database(path, LIMITS).oldest_events(1) == [])
    last.close(LIMIT_S)
    found: dict[str, list[int]] = {}
    for line in server.query("SELECT process, number FROM event ORDER BY id", "history"):
        process, _, number = line.partition("|")
        found.setdefault(process, []).append(int(number))
    for process, stored in found.items():
        assert stored == list(range(1, len(stored) + 1))
        assert len(stored) >= seen.get(process, 0)
    assert seen.keys() <= found.keys()
    assert len(seen) > KILLS / 10, "the kills came too early to prove anything"
    assert sqlite3.connect(path).execute("PRAGMA integrity_check").fetchone() == ("ok",)


def first_schema(path: Path) -> str:
    engine, config = create_engine(f"sqlite:///{path}"), alembic_config()
    with engine.begin() as connection:
        config.attributes["connection"] = connection
        command.upgrade(config, "0001")
    engine.dispose()
    path.chmod(0o600)
    return str(path)


def test_the_upgrade_of_a_file_leaves_no_library_in_the_process(tmp_path: Path) -> None:
    script = "import sys; from corolistener.effects.store.database import Database, Limits\n"
    script += "Database(sys.argv[1], Limits(1, 1)).oldest_events(1); print(*sys.modules)"
    file = first_schema(tmp_path / "events.db")
    done = subprocess.run([sys.executable, "-c", script, file], capture_output=True, text=True, timeout=60, check=True)
    assert sql(file, "SELECT version_num FROM alembic_version") == [(HEAD,)]
    assert not {"sqlalchemy", "alembic"} & set(done.stdout.split())


def test_a_failed_upgrade_of_a_file_is_one_line_and_changes_nothing(tmp_path: Path) -> None:
    file = first_schema(tmp_path / "events.db")
    with contextlib.closing(sqlite3.connect(file)) as connection:
        connection.execute("CREATE TABLE placement (foreign_column)")
    with pytest.raises(EffectError, match=r"the upgrade of the schema failed: table placement already exists$"):
        Database(file, Limits(1, 1)).insert_and_trim([row(1)])
    assert sql(file, "SELECT version_num FROM alembic_version") == [("0001",)]


@root
def test_an_idle_store_is_closed_and_still_works_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("corolistener.effects.store.recorder.IDLE_S", 0.05)
    disk = tmp_path / "disk"
    disk.mkdir()

    def story() -> None:
        assert libc.mount(b"none", str(disk).encode(), b"tmpfs", 0, b"size=4m") == 0
        said: Said = []
        found = writer(Place(str(disk / "store.db")), said)
        for number in range(1, 11):  # the WAL grows, and is then used again from its start
            found.queue_event(record(number))
            until(lambda number=number: len(read(disk / "store.db")) == number)

        def is_closed() -> bool:
            return not Path(f"/proc/self/task/{found._writer.native_id}/children").read_text()

        until(is_closed)
        (disk / "ballast").write_bytes(bytes(os.statvfs(disk).f_bavail * os.statvfs(disk).f_frsize))
        assert len(read(disk / "store.db")) == 10
        for number in range(11, 14):  # the database would have to grow, so no checkpoint succeeds
            found.queue_event(record(number, **{f"why{each}": "x" * 900 for each in range(6)}))
            until(lambda number=number: len(read(disk / "store.db")) == number)
            until(is_closed)
        found.close(LIMIT_S)
        assert [each["boot_ms"] for each in read(disk / "store.db")] == list(range(1, 14))
        assert said == []

    in_mounts_of_its_own(story)
