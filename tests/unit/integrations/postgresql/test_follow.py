"""No verb destroys the only copy of a commit. PostgreSQL's programs and servers are stand-ins; the lab has the real ones."""

import os
import pwd
import shutil
from pathlib import Path
from types import SimpleNamespace

import psycopg2
import pytest
from psycopg2.extensions import POLL_OK, parse_dsn

from corolistener.integrations.postgresql import demote, directory, follow, postmaster, replaced_data, resync, survey
from corolistener.integrations.postgresql.contract import Failure

PRIMARY = "192.0.2.2"
PROMOTED = ("# corolistener term 2 tag a\n1 0/10",)
PROGRAMS = {
    "pg_ctl": 'cd "$3" && rm -f postmaster.pid && setsid -f "${0%/*}/postgres" 2>/dev/null | head -1',
    "postgres": r'printf "$$\n\n\n\n\n\n\nready\n" >postmaster.pid; echo; exec "${0%/*}/../postgres" 120 >/dev/null',
    "pg_controldata": "echo wal_log_hints setting: on",
    "pg_waldump": "echo Transaction/COMMIT 3; echo Total 3",
    "pg_rewind": 'echo rewound >"${1#*=}/table"',
    "pg_basebackup": "echo error: the connection is lost >&2; exit 1",
}


class Connection:
    """Stands for psycopg2's connection and cursor. `history` has the lines of each promotion."""

    description = True

    def __init__(self, standby, end, history=()):
        timeline = len(history) + 1
        self.answers = {
            survey.RECOVERY: [(end, end, False, survey.IDLE, None, standby, "", "on")],
            "IDENTIFY_SYSTEM": [("7", timeline, end, "postgres")],
            f"TIMELINE_HISTORY {timeline}": [("file", "\n".join(history))],
        }

    def cursor(self):
        return self

    def execute(self, command, _):
        self.rows = self.answers.get(command, [])

    def fetchall(self):
        return self.rows

    def poll(self):
        return POLL_OK

    def close(self):
        pass


class Host:
    """The local server has gone on beyond the position at which the primary was promoted."""

    def __init__(self, root):
        self.programs = root / "15/bin"
        self.programs.mkdir(parents=True)
        (root / "15/postgres").symlink_to(shutil.which("sleep"))
        for name, text in PROGRAMS.items():
            self.program(name, text)
        self.path = root / "main"
        (self.path / "pg_wal").mkdir(parents=True)
        (self.path / "pg_wal/000000010000000000000000").write_bytes(bytes(1024))
        (self.path / "PG_VERSION").write_text("15\n")
        self.table = self.path / "table"
        self.table.write_text("commits")
        self.data = directory.Directory(str(self.path))
        self.data.owner = pwd.getpwuid(os.getuid())
        self.local = Connection(standby=True, end="0/20")
        self.primary = Connection(standby=False, end="0/30", history=PROMOTED)

    def program(self, name, text):
        (self.programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.programs / name).chmod(0o755)

    def connect(self, dsn, **_):
        return self.primary if parse_dsn(dsn)["host"] == PRIMARY else self.local

    def failure_to_follow(self):
        with pytest.raises(Failure) as caught:
            follow.follow(self.data)
        return str(caught.value)

    def rewind(self):
        """The stand-ins do not stream, so this is only the middle of `follow`."""
        me, primary = (
            survey.query_server(_link(each), survey.Server(address=PRIMARY)).server for each in (self.local, self.primary)
        )
        resync.rewind_or_copy(self.data, primary, me, "it has diverged")

    def kept_tables(self):
        return [Path(each.path, "data/table").read_text() for each in replaced_data.list_backups(self.data)]


def _link(connection):
    return SimpleNamespace(sql=True, execute=connection.answers.get)


@pytest.fixture
def host(tmp_path, monkeypatch):
    made = Host(tmp_path)
    monkeypatch.setattr(directory, "BINARIES", [(str(tmp_path), "")])
    monkeypatch.setattr(psycopg2, "connect", made.connect)
    monkeypatch.setenv("COROLISTENER_PRIMARY", PRIMARY)
    yield made
    made.data.unlock()
    postmaster.kill(made.data)


@pytest.mark.parametrize("promoted", [True, False], ids=["promoted", "promoting"])
def test_a_demoted_primary_is_a_standby(host, promoted):
    postmaster.start_as_standby(host.data)
    if promoted:
        (host.path / "standby.signal").unlink(missing_ok=True)
    else:
        host.data.write_marker("promoting")
    primary = postmaster.find_running_server(host.data)
    demote.demote(host.data)
    assert postmaster.find_running_server(host.data) not in (None, primary)
    assert (host.path / "standby.signal").exists()


@pytest.fixture
def former_upstream(host):
    """The server runs as a primary, and still names the server that it once followed. Return the file with that setting."""
    postmaster.start_as_standby(host.data)
    host.data.update_auto_conf(primary_conninfo="host=192.0.2.9")
    (host.path / "standby.signal").unlink()
    return host.path / "postgresql.auto.conf"


def test_a_demoted_primary_forgets_its_former_upstream(host, former_upstream):
    demote.demote(host.data)
    assert postmaster.find_running_server(host.data)
    assert "192.0.2.9" not in former_upstream.read_text()


def test_a_demotion_succeeds_if_the_upstream_cannot_be_cleared_and_the_server_stays_down(host, former_upstream):
    former_upstream.with_suffix(".conf.new").mkdir()  # the write fails, as on a full disk
    demote.demote(host.data)
    assert postmaster.find_running_server(host.data) is None
    assert host.data.has_marker("failed")


def test_a_follower_takes_no_writes_while_it_waits_for_a_primary(host):
    postmaster.start_as_standby(host.data)
    (host.path / "standby.signal").unlink(missing_ok=True)
    host.primary = Connection(standby=True, end="0/20")
    assert "not a primary yet" in host.failure_to_follow()
    assert not postmaster.accepts_writes(host.data)


def test_a_primary_that_has_missed_a_promotion_replaces_nothing(host):
    host.local = Connection(standby=True, end="0/20", history=PROMOTED)
    host.primary = Connection(standby=False, end="0/30")
    assert "has missed the last promotion" in host.failure_to_follow()
    assert host.table.read_text() == "commits"


def test_files_without_a_database_are_not_removed(host):
    (host.path / "PG_VERSION").unlink()
    assert "holds files but no database" in host.failure_to_follow()
    assert host.table.read_text() == "commits"


def test_another_database_is_not_replaced_unasked(host):
    (host.path / "global").mkdir()
    (host.path / "global/pg_control").write_bytes(b"another!")
    assert "contains another database" in host.failure_to_follow()
    assert host.table.read_text() == "commits"


def test_data_that_cannot_be_kept_is_not_replaced(host):
    os.mkfifo(host.path / "no-file")
    assert "cannot be kept" in host.failure_to_follow()
    assert host.table.read_text() == "commits"


def test_a_rewind_that_finds_nothing_to_do_is_followed_by_a_copy(host):
    host.program("pg_rewind", "echo no rewind required >&2")
    assert "the connection is lost" in host.failure_to_follow()


def test_two_timelines_with_one_number_need_a_copy(host):
    host.local = Connection(standby=True, end="0/20", history=["# corolistener term 1 tag b\n1 0/10"])
    host.primary = Connection(standby=False, end="0/30", history=[*PROMOTED, "# corolistener term 3 tag c\n2 0/18"])
    assert "the connection is lost" in host.failure_to_follow()


def test_a_new_copy_with_commits_of_its_own_is_kept(host):
    host.data.write_marker("copied")
    host.rewind()
    assert host.kept_tables() == ["commits"]


def test_a_failed_copy_leaves_the_kept_data_and_starts_no_server(host):
    host.program("pg_rewind", "exit 1")
    assert "the connection is lost" in host.failure_to_follow()
    assert host.kept_tables() == ["commits"]
    with pytest.raises(postmaster.Damaged):
        postmaster.start_as_standby(host.data)


@pytest.mark.parametrize(
    ("waldump", "tables"),
    [(PROGRAMS["pg_waldump"], ["commits"]), ("exit 1", ["commits"]), ("echo Total 0", [])],
    ids=["commits", "unknown", "no-commits"],
)
def test_a_rewind_keeps_the_data_unless_it_discards_no_commit(host, waldump, tables):
    host.program("pg_waldump", waldump)
    host.rewind()
    assert host.table.read_text() == "rewound\n"
    assert host.kept_tables() == tables


def test_the_kept_data_is_on_the_disk_before_the_rewind(host, monkeypatch):
    synced = set()

    def fsync(descriptor):
        if host.table.read_text() == "commits":
            synced.add(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(os, "fsync", fsync)
    host.rewind()
    [found] = replaced_data.list_backups(host.data)
    assert {Path(found.path, each).stat().st_ino for each in ("data/table", "data", "..")} <= synced
