"""`corolistener events`, with a real store and no daemon."""

import json
import os
import subprocess
import sys
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from corolistener.core.model.view import RingId
from corolistener.effects.store.record import Limits, Moment, Record
from corolistener.effects.store.recorder import Origin, Recorder
from corolistener.ids import NodeId
from corolistener.settings.schema import load
from unit.cli.conftest import Type
from unit.cli.setup.test_config import CONF

START = datetime(2026, 1, 31, 17, 30, tzinfo=UTC)
EVENTS = (
    ("role", {"role": "master"}, ()),
    ("vm-placed", {"vm": "My VM", "node": "4", "was": "2"}, ("4", "2")),
    ("left", {"node": "4"}, ("4",)),
)


@pytest.fixture
def store(root: Path) -> Path:
    """A store with three events of node 2, one a minute."""
    with (root / "corolistener.toml").open("a") as file:
        file.write(f'[store]\nurl = "sqlite:///{root}/store.db"\n')
    (root / "corosync.conf").write_text(CONF % (3, 99))
    append(root, *EVENTS)
    return root / "store.db"


def append(root: Path, *events: tuple[str, dict[str, str], tuple[str, ...]]) -> None:
    place = load(str(root / "corolistener.toml")).event_store_location()
    assert place is not None
    recorder = Recorder(place, Limits(36_500, 1000), Origin(2, "boot"), lambda code, **fields: pytest.fail(f"{code} {fields}"))
    for number, (code, fields, nodes) in enumerate(events):
        wall = (START + timedelta(minutes=number)).timestamp()
        recorder.queue_event(Record(Moment(wall, number, RingId(8, NodeId(2))), "INFO", code, tuple(fields.items()), nodes))
    recorder.close(60)


@pytest.mark.parametrize(
    ("options", "codes"),
    [
        ("", "role vm-placed left"),
        ("--since 2026-01-31T17:31", "vm-placed left"),
        ("--since 2026-01-31T18:31+01:00 --until 2026-01-31T17:32", "vm-placed"),
        ("--since 10s", ""),
        ("--node 2", "role vm-placed left"),
        ("--node n4", "vm-placed left"),
        ("--node 9", ""),
        ("--code left", "left"),
    ],
)
def test_filters(typed: Type, store: Path, options: str, codes: str) -> None:
    done = typed("events", "--local", "--details", *options.split())
    assert (done.status, done.err) == (0, "")
    assert [line.split()[3] for line in done.out.splitlines()] == codes.split()


def test_a_line_is_the_line_of_the_log_with_its_node(typed: Type, store: Path) -> None:
    done = typed("events", "--vm", "My VM", "--details")
    assert done.out == '2026-01-31T17:31:00.000000+00:00 a INFO vm-placed vm="My VM" node="node 4" was=a\n'
    (line,) = typed("events", "--vm", "My VM", "--json").out.splitlines()
    assert json.loads(line) == {
        "time": "2026-01-31T17:31:00.000000+00:00",
        "node": 2,
        "severity": "INFO",
        "code": "vm-placed",
        "fields": {"vm": "My VM", "node": "4", "was": "2"},
        "ring": "2.8",
        "boot": "boot",
        "boot_ms": 1,
    }


def test_follow_shows_what_comes(root: Path, store: Path) -> None:
    script = "import sys; from corolistener.cli import main; main(sys.argv[1:])"
    command = [sys.executable, "-c", script, "--config", str(root / "corolistener.toml"), "events", "--follow"]
    command += ["--local", "--details"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        assert [process.stdout.readline().split()[3] for _ in range(3)] == ["role", "vm-placed", "left"]
        append(root, ("view", {}, ()), ("phase", {}, ()))
        assert [process.stdout.readline().split()[3] for _ in range(2)] == ["view", "phase"]
    finally:
        process.kill()
        process.communicate()


@pytest.mark.parametrize(
    ("words", "status", "why"),
    [
        ("--since lately", 2, "expected a time such as 2026-01-31T17:30, 17:30, today (all in UTC), 1h30m or"),
        ("--last 0", 2, "expected a whole number from 1 to 1000"),
        ("--code vm-place", 2, "unknown code 'vm-place'; did you mean 'vm-placed'?"),
        ("--node nowhere", 1, "there is no node 'nowhere'; there are"),
    ],
)
def test_a_mistake_is_one_line(typed: Type, store: Path, words: str, status: int, why: str) -> None:
    done = typed("events", *words.split())
    assert (done.status, done.out, done.err.count("\n")) == (status, "", 1)
    assert why in done.err


def test_without_a_store_it_says_so(typed: Type, root: Path) -> None:
    settings = root / "corolistener.toml"
    before = settings.read_text()
    settings.write_text(f'{before}[store]\nurl = "sqlite:///{root}/store.db"\n')
    done = typed("events")
    assert (done.status, done.err) == (1, f"corolistener: store: {root}/store.db: no daemon has written to this store yet\n")
    settings.write_text(f'{before}[store]\nurl = "off"\n')
    done = typed("events")
    assert (done.status, done.err) == (78, f'corolistener: {settings}:9: the store is switched off: [store] url = "off"\n')


def test_while_the_server_is_away_the_events_that_wait_for_it_are_shown(
    typed: Type, root: Path, store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = root / "corolistener.toml"
    text = settings.read_text().replace("[paths]", f'[paths]\nstate = "{root}"')
    url = f"postgresql://nobody@/none?host={root}"
    settings.write_text(text.replace(f"sqlite:///{store}", url))
    done = typed("events", "--local", "--details")
    assert (done.status, done.out.count("\n"), done.err.count("\n")) == (1, 3, 1)
    assert "the records of this host are out of reach: postgresql://" in done.err
    monkeypatch.setitem(sys.modules, "psycopg2", None)  # simulate that psycopg2 is not installed
    assert "install python3-psycopg2" in typed("events").err


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to be another user")
def test_another_user_is_refused_in_one_line(tmp_path: Path) -> None:
    """The script first runs as root to import all modules, because the unprivileged user may be unable to read them."""
    script = "import os, sys; from corolistener.cli import main\nmain(sys.argv[1:])\nos.setgroups([]); os.setgid(65534)\n"
    script += "os.setuid(65534); sys.exit(main(sys.argv[1:]))"
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        settings, state = Path(directory, "settings.toml"), Path(directory, "state")
        settings.write_text(f'[paths]\nstate = "{state}"\n[cluster]\ncorosync_conf = "{directory}/none"\n')
        state.mkdir(mode=0o700)
        command = [sys.executable, "-c", script, "--config", str(settings), "events"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    missing, refused = done.stderr.splitlines()
    assert missing.endswith("store.db: no daemon has written to this store yet")
    assert refused == f"corolistener: store: {state}/store.db: Permission denied"
    assert done.returncode == 1
