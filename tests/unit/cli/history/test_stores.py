"""One history from the stores of three nodes, with real stores and real pull servers."""

import json
import logging
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.effects.store.record import Limits, Moment, Place, Record
from corolistener.effects.store.recorder import Origin, Recorder
from corolistener.logs.catalogue import severity_of
from corolistener.logs.line import mentioned_nodes
from unit.cli.conftest import Type
from unit.daemon.served_stores import ServedStores, served_stores

START = 1769880600


@pytest.fixture
def stores(root: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedStores]:
    monkeypatch.setattr("corolistener.cli.history.stores.QUICK_S", 60)
    monkeypatch.setattr("corolistener.cli.history.stores.LIMIT_S", 60)
    with served_stores(root) as made:
        for node in (1, 2, 3):
            log(made, node, (0, "phase phase=idle"))
        yield made


def log(stores: ServedStores, node: int, *lines: tuple[float, str], boot: str = "first") -> None:
    """Store the entries `code key=value ...` of a node, each with its seconds after START."""
    recorder = Recorder(Place(str(stores.store(node))), Limits(36_500, 10**6), Origin(node, boot), lambda code, **_: None)
    for seconds, line in lines:
        code, *words = line.split()
        fields = tuple((name, value) for name, _, value in (word.partition("=") for word in words))
        moment = Moment(START + seconds, int(seconds * 1000))
        recorder.queue_event(
            Record(moment, logging.getLevelName(severity_of(code)), code, fields, mentioned_nodes(code, fields))
        )
    recorder.close(60)


def sentences(typed: Type, *options: str) -> list[str]:
    done = typed("events", *options)
    assert (done.status, done.err) == (0, "")
    return [line.split("  ", 1)[-1] for line in done.out.splitlines()]


def test_a_migration_and_a_stop_read_as_such(typed: Type, stores: ServedStores) -> None:
    log(stores, 3, (1, "request verb=vm-move uid=0 user=alice vm=web to=2"), (9, "request verb=vm-stop uid=0 vm=web"))
    log(stores, 1, (2, "vm-moves vm=web node=1 to=2"), (4, "vm-moved vm=web node=2 was=1 live=True"), (5, "vm-stopped vm=web"))
    log(stores, 2, (3, "vm-resumed vm=web"), (10, "vm-ended vm=web how=shutdown"))
    log(stores, 2, (20, "vm-began vm=web how=booted"), (21, "vm-started vm=web"), (22, "vm-resumed vm=web"))
    log(
        stores,
        2,
        (30, "vm-suspended vm=web"),
        (31, "vm-resumed vm=web"),
        (40, "vm-crashed vm=web"),
        (41, "vm-suspended vm=web"),
    )
    told = [
        "alice at n3 asked to migrate web to n2",
        "web moved from n1 to n2",
        "root at n3 asked to stop web",
        "web stopped on n2: its guest shut down",
        "web started on n2",
        "the cluster paused web on n2",
        "web was resumed on n2",
        "warning: web crashed on n2",
    ]
    assert sentences(typed) == sentences(typed, "--vm", "web") == told
    assert sentences(typed, "--last", "3") == told[-3:]
    assert sentences(typed, "--local") == ["web moved from n1 to n2"]
    assert sentences(typed, "--vm", "other") == ["no such event is recorded"]
    assert " n1 INFO vm-moves vm=web node=n1 to=n2\n" in typed("events", "--details").out


def test_each_fact_comes_once_and_programs_get_each_entry(typed: Type, stores: ServedStores) -> None:
    for node in (1, 2):
        log(stores, node, (1, "master node=1"), (10, "left node=3"), (11, "vm-left-behind vm=old node=3 why=local"))
        log(stores, node, (30, "left node=3"))
    log(stores, 3, (9000, "vm-left-behind vm=old node=3 why=other"), (9001, "master node=1"), (9002, "master node=3"))
    assert sentences(typed) == [
        "n1 is master",
        "warning: contact with n3 is lost",
        "warning: old went down with n3, and is not protected: local",
        "warning: contact with n3 is lost",
        "n3 is master",
    ]
    entries = map(json.loads, typed("events", "--json", "--code", "left").out.splitlines())
    assert [(each["node"], each["fields"]) for each in entries] == [(node, {"node": "3"}) for node in (1, 2, 1, 2)]


@pytest.mark.long
def test_a_long_history_comes_whole_and_from_an_older_node_in_part(typed: Type, stores: ServedStores) -> None:
    for node in (1, 2, 3):
        log(stores, node, *((1 + n // 2, f"vm-crashed vm=web{n} crashes={node}") for n in range(4500)))
    done = typed("events", "--json", "--all", "--code", "vm-crashed")
    entries = [json.loads(line) for line in done.out.splitlines()]
    assert (done.status, done.err) == (0, "")
    assert len({(each["node"], each["fields"]["vm"]) for each in entries}) == len(entries) == 13_500
    assert [each["time"] for each in entries] == sorted(each["time"] for each in entries)
    whole = stores.answers[2]
    stores.answers[2] = lambda asked: b"" if b"Page" in asked else whole(asked)
    done = typed("events", "--all", "--node", "2")
    assert (done.status, done.out.splitlines()[-1].endswith("web4499 crashed on n2")) == (1, True)
    assert "the older records of n2 are left out" in done.err


def test_a_node_that_hangs_is_named(typed: Type, stores: ServedStores, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("corolistener.cli.history.stores.QUICK_S", 0.5)
    log(stores, 1, (1, "master node=1"))
    ended = threading.Event()
    stores.answers[3] = lambda asked: bytes(ended.wait())
    note = "the records of n3 are out of reach: no answer in time"
    try:
        for words, status, out in (
            ("events", 0, "n1 is master"),
            ("events --json", 0, '"master"'),
            ("events --all", 1, "n1 is master"),
            ("events --vm web", 0, "no such event is recorded on the hosts that answer"),
            ("incident last", 1, ""),
        ):
            done = typed(*words.split())
            assert (done.status, out in done.out, note in done.err) == (status, True, True), words
            assert "no incident is recorded" not in done.err
        listed = typed("incident", "list").out
        assert note in listed
        assert "no incident is recorded" not in listed
    finally:
        ended.set()


def test_follow_shows_what_comes_on_any_node(stores: ServedStores) -> None:
    log(stores, 2, *((n, f"vm-crashed vm=old{n}") for n in range(1, 100)))
    script = "import sys; from corolistener.cli import main; from corolistener.cli.history import stores\n"
    script += "stores.QUICK_S = 60; main(sys.argv[1:])"
    command = ["timeout", "120", sys.executable, "-c", script, "--config", str(stores.settings), "events", "--follow"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert [process.stdout.readline().split()[2] for _ in range(10)] == [f"old{n}" for n in range(90, 100)]
            now = time.time() - START
            for node in (2, 3):
                log(stores, node, *((now + n / 1000, f"vm-crashed vm=new{n}") for n in range(120)))
                assert [process.stdout.readline().split()[2] for _ in range(120)] == [f"new{n}" for n in range(120)]
        finally:
            process.terminate()


def loss(incident: str, seconds: int) -> list[tuple[float, str]]:
    return [
        (seconds, f"incident-loss incident={incident} first={incident} leased=True lost=3 silent_ms=2000 ms=2000 duties="),
        (seconds + 1, f"incident-over incident={incident} certain=True epoch=99.0 master=1 ms=3000"),
    ]


@pytest.mark.long
def test_an_incident_names_each_unprotected_vm_once(typed: Type, stores: ServedStores) -> None:
    for node in (1, 2):
        log(stores, node, *loss("4.0", 100), *loss("8.0", 200), (205, "vm-left-behind vm=old node=3 why=local"))
        log(stores, node, (9000, "vm-left-behind vm=switched-off node=3 why=local"))
    log(stores, 3, (50, "vm-began vm=old how=booted"))
    report = typed("incident", "last").out
    assert "loss of n3 (with the unprotected VM old)" in report
    assert "but old is still down" in report
    assert "no VM is known to have stopped" not in report
    assert [line.split() for line in report.splitlines() if line.startswith("  old")] == [
        ["old", "n3", "still", "down", "not", "protected:", "local"]
    ]
    log(stores, 3, (290, "vm-left-behind vm=old node=3 why=local"), (298, "vm-began vm=old how=booted"), boot="second")
    report = typed("incident", "last").out
    assert "still down" not in report
    assert "at most 100.0 s  runs on n3" in report
    assert [each["left_behind"] for each in json.loads(typed("incident", "list", "--json").out)["incidents"]] == [[], ["old"]]
