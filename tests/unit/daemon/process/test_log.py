"""Each log entry is one line, whatever text a peer or a file supplies. Logging never blocks the daemon."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from corolistener.core.model.config import NodeEntry
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.daemon.process.log import Log
from corolistener.effects.store.record import Moment
from corolistener.ids import NodeId
from corolistener.logs.catalogue import CATALOGUE
from corolistener.logs.line import format_code_and_fields


@given(st.text(), st.text())
def test_a_note_is_one_line(one: str, other: str) -> None:
    text = format_code_and_fields("master", (("node", one), ("why", other)))
    assert len(text.splitlines()) == 1
    assert text.isprintable()


@given(st.text(min_size=1))
def test_a_quoted_value_is_the_same_in_json(value: str) -> None:
    text = format_code_and_fields("master", (("why", value),)).removeprefix("master why=")
    assert (json.loads(text) if text.startswith('"') else text) == value


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ("2.9", "2.9"),
        ("a b", '"a b"'),
        ("x=y", '"x=y"'),
        ('say "no"', '"say \\"no\\""'),
        ("a\nb", '"a\\nb"'),
        ("Büro", '"Büro"'),
        ("日本語の名前" * 6, f'"{"日本語の名前" * 6}"'),
        ("a\x1b[2J\x9b\x7f", '"a\\u001b[2J\\u009b\\u007f"'),
        ("a\u2028b\x85", '"a\\u2028b\\u0085"'),
        ("ab\u202ecd\u2066", '"ab\\u202ecd\\u2066"'),
        (b"B\xfcro".decode("utf-8", "surrogateescape"), '"B\\udcfcro"'),
    ],
)
def test_only_plain_words_stand_bare(value: str, shown: str) -> None:
    assert format_code_and_fields("view", (("members", value),)) == f"view members={shown}"


def test_empty_fields_are_not_told() -> None:
    assert format_code_and_fields("address-held", (("kept", ""),)) == "address-held"


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines()


def test_a_line_carries_the_time_of_its_event(tmp_path: Path) -> None:
    log = Log(str(tmp_path / "new" / "log"))
    log.stamp = Moment(1_700_000_000.25, 1)
    log.write_note(Note(NoteCode.MASTER, (("node", "4"),)))
    log.close()
    assert lines(tmp_path / "new" / "log") == ["2023-11-14T22:13:20.250000+00:00 INFO master node=4"]


def test_the_journal_has_its_own_times_and_gets_priorities_names_and_sentences(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    look = os.fstat(2)
    monkeypatch.setenv("JOURNAL_STREAM", f"{look.st_dev}:{look.st_ino}")
    log = Log(str(tmp_path / "log"))
    log.nodes = lambda: [NodeEntry(NodeId(4), "alpha"), NodeEntry(NodeId(7), "zwei drei"), NodeEntry(NodeId(8))]
    log.say("view", ring="4.8", members="4,8,9")
    log.say("left", node=7)
    log.say("vm-moves", vm="4", node=8, to=4)
    log.say("config-rollback", version=4, to=4, lost="4")
    log.say("broken", name="4")
    log.say("never-heard-of")
    log.close()
    assert capfd.readouterr().err.splitlines() == [
        "<6>view ring=4.8 members=4(alpha),8,9: The members have agreed on a view: a list of members, ordered by rank.",
        '<4>left node="7(zwei drei)": A node has left the group.',
        "<6>vm-moves vm=4 node=8 to=4(alpha): A VM has started moving to another node.",
        "<4>config-rollback version=4 to=4 lost=4(alpha): " + CATALOGUE["config-rollback"].meaning,
        "<2>broken name=4: This node has stopped making decisions. The journal was saved.",
        "<3>never-heard-of",
    ]
    assert "WARNING left node=7" in lines(tmp_path / "log")[1]


def test_the_log_and_the_journal_are_utf_8_whatever_the_locale_is(tmp_path: Path) -> None:
    """The journal treats a line that is not UTF-8 as binary data, and shows only its size."""
    look, path = (tmp_path / "journal").open("wb"), tmp_path / "log"
    stat = os.fstat(look.fileno())
    program = (
        "import sys; from corolistener.daemon.process.log import Log; log = Log(sys.argv[1]); log.say('left', why='Büro 日本')"
    )
    environment = {**os.environ, "PYTHONIOENCODING": "latin-1", "JOURNAL_STREAM": f"{stat.st_dev}:{stat.st_ino}"}
    with look:
        subprocess.run([sys.executable, "-c", f"{program}; log.close()", str(path)], stderr=look, env=environment, check=True)
    for file in (path, tmp_path / "journal"):
        assert 'left why="Büro 日本"' in file.read_text(encoding="utf-8")


def test_a_journal_that_reads_another_stream_changes_nothing(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """A program started by systemd inherits JOURNAL_STREAM even if its standard error is redirected to a file."""
    monkeypatch.setenv("JOURNAL_STREAM", "1:2")
    log = Log("/dev/null")
    log.say("left", node=7)
    log.close()
    assert capfd.readouterr().err.endswith(" WARNING left node=7\n")


def test_after_a_rotation_the_new_file_is_written(tmp_path: Path) -> None:
    path = tmp_path / "log"
    log = Log(str(path))
    log.say("started")
    wait_until(lambda: path.exists() and len(lines(path)) == 1)
    os.rename(path, tmp_path / "log.1")
    log.reopen()
    log.say("stopped")
    log.close()
    assert "stopped" in lines(path)[0]
    assert "started" in lines(tmp_path / "log.1")[0]


def test_a_file_that_cannot_be_opened_is_told_on_stderr(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    log = Log(str(tmp_path))
    log.say("started", node=4)
    log.close()
    told = capfd.readouterr().err
    assert "log path=" in told
    assert "started node=4" in told


def test_a_full_disk_loses_its_own_lines_only(capfd: pytest.CaptureFixture[str]) -> None:
    log = Log("/dev/full")
    for number in range(3):
        log.say("request", number=number)
    log.close()
    assert capfd.readouterr().err.count(" request number=") == 3


def wait_until(condition: object, limit: float = 60) -> None:
    assert callable(condition)
    end = time.monotonic() + limit
    while not condition() and time.monotonic() < end:
        time.sleep(0.01)
    assert condition()


def test_what_is_planted_in_place_of_the_log_is_not_written_to(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """At startup and after a rotation, the log path must not be a link, a pipe or a directory. stderr still gets every line."""
    target, path = tmp_path / "target", tmp_path / "log"
    target.write_text("precious\n")
    plants = [lambda: path.symlink_to(target), lambda: os.mkfifo(path), lambda: os.link(target, path), path.mkdir]
    for plant in plants:
        plant()
        log = Log(str(path))
        log.say("started", node=4)
        log.close()
        told = capfd.readouterr().err
        assert "ERROR log path=" in told
        assert "started node=4" in told
        path.rmdir() if path.is_dir() and not path.is_symlink() else path.unlink()
        log = Log(str(path))
        log.say("started")
        wait_until(lambda: path.exists() and len(lines(path)) == 1)
        path.unlink()
        plant()
        log.reopen()
        log.say("stopped")
        log.say("powered-on")
        log.close()
        told = capfd.readouterr().err
        assert "stopped" in told
        assert "powered-on" in told
        path.rmdir() if path.is_dir() and not path.is_symlink() else path.unlink()
    assert target.read_text() == "precious\n"


def test_a_log_that_nobody_wants(capfd: pytest.CaptureFixture[str]) -> None:
    log = Log("/dev/null")
    log.say("started")
    log.close()
    assert "ERROR log" not in capfd.readouterr().err
