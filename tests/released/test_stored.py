"""What each release has stored opens whole, and what is stored today has the same names."""

import asyncio
import json
import os
import shutil
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from released.growth import lost, releases_with
from released.trees import HERE

from corolistener.cli import main
from corolistener.core.model.rows import Rows, Version
from corolistener.core.protocol.actions import Record
from corolistener.daemon.node import kept_uri
from corolistener.effects.ledger import rollback
from corolistener.effects.ledger.definitions import Definitions
from corolistener.effects.ledger.sqlite import LedgerFile
from corolistener.effects.service import held, lockfiles
from corolistener.effects.state import state_format
from corolistener.effects.store import last_words
from corolistener.effects.store.intake import Intake
from corolistener.effects.store.reader import Reader, Wanted
from corolistener.effects.store.upgrade import upgrade_file
from corolistener.host.corosync_conf import Undone, Versions
from corolistener.settings import last_good

RESERVE_BYTES = 4 << 20
"""The releases wrote this many zeros. The recorded files are empty, and only show which releases had a reserve."""


@pytest.fixture
def copy(recorded, tmp_path):
    """The recorded file or directory, where the test may change it."""
    (shutil.copytree if recorded.is_dir() else shutil.copy)(recorded, tmp_path / recorded.name)
    (tmp_path / recorded.name).chmod(0o700)
    for reserve in tmp_path.glob("state/ledger.reserve"):
        reserve.write_bytes(bytes(RESERVE_BYTES))
    return tmp_path / recorded.name


def recalled(directory):
    with closing(LedgerFile(directory)) as file:
        found = file.load_ledger()
    assert file.aside == []
    return found


def table(directory):
    with closing(sqlite3.connect(directory / "ledger.sqlite")) as db:
        return {f"{kind} {key}": json.loads(row) for kind, key, row in db.execute("SELECT kind, key, row FROM ledger")}


@releases_with("node/state")
def test_the_ledger_opens_whole(copy):
    state_format.check_and_record_format(str(copy))
    found = recalled(copy)
    assert str(found.version) == "17.2.1"
    assert [(row.vm.name, row.node, row.generation) for row in found.rows.placed] == [("db", 1, 2), ("web", 1, 1)]
    assert [row.node for row in found.rows.known] == [1, 2, 3]
    assert [(row.node, row.kind.value) for row in found.rows.proven] == [(3, "agent")]
    assert [(row.node, row.by) for row in found.rows.maintenance] in (
        [(2, "root (uid 0) at node 1")],
        [(2, "root (uid 0) at n1")],
    )
    assert found.rows.panic.reason == "a drill"


@releases_with("node/state")
def test_the_ledger_is_written_with_the_same_names(copy):
    """The first release gets its ledger from the ring after a downgrade, so its two other names are not written."""
    before = json.dumps(table(copy)).replace('"chapter"', '"term"').replace('"excused ', '"maintenance ')
    found = recalled(copy)
    with closing(LedgerFile(copy)) as file:
        file.write_ledger(Record(1, found.version, found.rows, True, found.heard))
    assert list(lost(json.loads(before), table(copy))) == []
    assert recalled(copy).heard == found.heard


@releases_with("node/state")
@pytest.mark.parametrize("ended", [(), (2,)])
def test_a_change_applies_to_the_rows_of_a_release(copy, ended):
    with closing(LedgerFile(copy)) as file:
        file.load_ledger()
        file.write_ledger(Record(1, Version(18), Rows(recalled=ended), False))
    assert [row.node for row in recalled(copy).rows.maintenance] == ([] if ended else [2])


@releases_with("node/state")
def test_every_placed_vm_has_its_definition(copy):
    store = Definitions(copy / "definitions")
    placed = [(row.vm.name, row.vm.definition) for row in recalled(copy).rows.placed]
    assert sorted(asyncio.run(store.list_intact()).definitions) == placed
    assert all(f"<name>{name}</name>".encode() in store.read_definition(name, definition) for name, definition in placed)


@releases_with("node/state")
def test_a_journal_is_shown(copy, capsys):
    (journal,) = copy.glob("journal-*")
    main(["replay", str(journal)])
    shown = capsys.readouterr()
    steps = [json.loads(line) for line in journal.read_text().splitlines()[2:]]
    acted = {action["!"] for _, _, actions in steps for action in actions} - {"Note"}
    assert acted
    assert not [name for name in acted if name not in shown.out], shown.err


@releases_with("node/state/store.db")
def test_the_events_can_be_read(copy):
    upgrade_file(copy)
    with closing(Reader(str(copy))) as reader:
        events = reader.newest_events(Wanted(details=True), 10_000)
        (past,) = reader.cluster_states_at(events[-1]["time"], "db")
    assert {"started", "master", "proven", "vm-placed"} <= {each["code"] for each in events}
    assert (past.cluster["master"], past.vm["node"]) == (1, 1)


@releases_with("node/state.mark")
def test_the_counter_beside_the_ledger(copy):
    before, counter = copy.read_bytes(), rollback.Counter(copy)
    serial, version = counter.read()
    assert str(version) == "17.2.1"
    counter.write(version, serial)
    assert copy.read_bytes() == before


@releases_with("node/state/uri")
def test_the_last_uri(copy):
    assert kept_uri._read_saved_uri(copy) == "qemu:///system"


@releases_with("node/state/last-good-settings.json")
def test_the_last_good_settings(copy, tmp_path):
    settings, stored = tmp_path / "corolistener.toml", json.loads(copy.read_text())
    settings.write_text(f'[paths]\nstate = "{tmp_path}"\n[broken')
    copy.write_text(json.dumps({**stored, "from": str(settings)}))
    assert list(lost(stored["settings"], json.loads(msgspec.json.encode(last_good._load_saved_settings(str(settings)))))) == []


@releases_with("node/run/held.json")
def test_what_a_dead_daemon_held(copy):
    before, claim = json.loads(copy.read_text()), held.Claim(str(copy.parent))
    claim.write_and_lock(held.read_if_abandoned(str(copy.parent)))
    claim.close()
    assert list(lost(before, json.loads(copy.read_text()))) == []


@releases_with("node/locks")
def test_a_lock_file_is_still_ours(copy):
    (path,) = copy.iterdir()
    said = json.loads(path.read_text())
    locks = lockfiles.LockFiles(str(copy), said["node"], said["boot"])
    assert asyncio.run(locks.clear_stale()) == ()
    assert os.listdir(copy) == [path.name]


def test_the_files_after_a_crash_a_reset_or_a_rollback():
    rare = json.loads((HERE / "8fce17c4/rare.json").read_text())
    with tempfile.TemporaryDirectory(dir="/dev/shm") as work:
        for name, text in rare.items():
            Path(work, name).write_text(text)
        assert last_words.read_last_words(work) == {"boot": "b", "why": "the lease has ended"}
        versions = Versions(Path(work, "corosync.conf"))
        assert versions.read_rollbacks() == [Undone(version=6, to=5, lost=(2,), at=1.5)]
        versions.record(versions.read_rollbacks()[0])
        name = "corosync.conf.6.undone"
        assert list(lost(json.loads(rare[name]), json.loads(Path(work, name).read_text()))) == []
        ((event, _),) = Intake(Path(work, "events")).left
        Intake(Path(work, "again")).append_event(event)
        assert list(lost(json.loads(rare["events"]), json.loads(Path(work, "again").read_text().rstrip("\0")))) == []
