"""Tests `corolistener replay` with a matching journal, a journal whose decisions differ, and invalid files."""

import json
import re
from pathlib import Path

import pytest

from corolistener.cli import main
from corolistener.ids import NodeId
from corolistener.sim.runs.cluster import build_world


@pytest.fixture
def journal(tmp_path: Path) -> Path:
    w = build_world([50, 40, 30])
    for node in w.machines:
        w.power_on(node)
    w.pass_time(3000)
    w.power_off(NodeId(1))
    w.pass_time(12_000)
    path = tmp_path / "journal"
    path.write_text("".join(line + "\n" for line in w.daemons[NodeId(2)].pump.journal.dump_lines()))
    return path


def test_a_takeover_step_by_step(journal: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(journal)]) == 0
    out = capsys.readouterr().out
    assert "GroupChanged(members=(2, 3), left=((1, nodedown" in out
    assert re.search(r"HoldAddress\(ticket=\d+, address=CloudAddress\(ip=192\.0\.2\.10, prefix=32, device=vmbr0\)", out)
    assert "InstallConfig(" in out
    assert out.rstrip().endswith("all decided as they were")


def test_for_programs(journal: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(journal), "--json"]) == 0
    frames = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert len(frames) == len(journal.read_text().splitlines()) - 2
    assert all(set(frame) == {"now_ms", "event", "actions"} for frame in frames)


def test_where_it_differs(journal: Path, capsys: pytest.CaptureFixture[str]) -> None:
    journal.write_text(re.sub(r'"elected"(?!:)', '"retried"', journal.read_text(), count=1))
    assert main(["replay", str(journal)]) == 1
    out = capsys.readouterr().out
    assert out.count("DIFFERENT DECISION") == 1
    assert [line.split("reason=")[1] for line in out.splitlines() if "HoldAddress" in line] == ["retried)", "elected)"]
    assert "1 with different decisions" in out
    assert main(["replay", str(journal), "--json"]) == 1
    assert sum("recorded" in json.loads(line) for line in capsys.readouterr().out.splitlines()) == 1


def test_what_is_no_journal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "other"
    path.write_text("totem {\n}\n")
    assert main(["replay", str(path)]) == 78
    assert capsys.readouterr().err.splitlines() == [
        f"corolistener: {path}:1: not a journal: the first line is not 'corolistener-journal 1'"
    ]


def test_a_file_that_is_not_there_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(tmp_path / "none")]) == 78
    assert "No such file" in capsys.readouterr().err


def test_secrets_of_an_old_journal_are_shown_only_to_who_asks(
    journal: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = journal.read_text().splitlines()
    head, first = lines[:2], json.loads(lines[2])
    first[1] = {"!": "BadMessage", "sender": 3, "why": "passwd='hunter2x' is not understood"}
    first[2] = []
    journal.write_text("\n".join([*head, json.dumps(first)]) + "\n")
    for words in ((), ("--json",), ("--redact",)):
        main(["replay", str(journal), *words])
        out = capsys.readouterr().out
        assert "hunter2x" not in out
        assert "passwd='********'" in out
    for words in (("--no-redact",), ("--no-redact", "--json")):
        main(["replay", str(journal), *words])
        assert "hunter2x" in capsys.readouterr().out


def renamed(data: object) -> object:
    """Give every type and field another name, as a later release might."""
    if isinstance(data, list):
        return [renamed(each) for each in data]
    if not isinstance(data, dict) or data["!"].islower():
        return data
    return {"!": f"New{data['!']}"} | {key if key == "v" else f"{key}_2": renamed(data[key]) for key in data if key != "!"}


OTHER_RELEASES = {
    "all names": lambda head, rest: [head, *(json.dumps(renamed(json.loads(line))) for line in rest)],
    "a field more": lambda head, rest: [head, rest[0].replace('"Timing",', '"Timing","old_ms":1,'), *rest[1:]],
    "a field less": lambda head, rest: [head, re.sub(r'"grace_ms":\d+,', "", rest[0]), *rest[1:]],
    "a late value": lambda head, rest: [head, *(line.replace('"v":"elected"', '"v":"chosen"') for line in rest)],
    "the format": lambda head, rest: ["corolistener-journal 2", *rest],
}


@pytest.mark.parametrize("change", OTHER_RELEASES)
def test_a_journal_of_another_release_is_shown_as_recorded(
    journal: Path, capsys: pytest.CaptureFixture[str], change: str
) -> None:
    head, *rest = journal.read_text().splitlines()
    secret = '[9000000,{"!":"BadMessage","sender":3,"why":"passwd=hunter2x"},[]]'
    journal.write_text("\n".join(OTHER_RELEASES[change](head, [*rest, secret])))
    assert main(["replay", str(journal)]) == 0
    out, err = capsys.readouterr()
    assert re.search(r"^    (New)?HoldAddress\(.*=192\.0\.2\.10,", out, re.MULTILINE)
    assert out.splitlines()[-1].startswith(f"{len(rest)} steps, shown as recorded; they cannot be decided again")
    assert (err, "hunter2x" in out) == ("", False)
    assert main(["replay", str(journal), "--json"]) == 0
    out, err = capsys.readouterr()
    assert [set(json.loads(line)) for line in out.splitlines()] == [{"now_ms", "event", "actions"}] * len(rest)
    assert (err.count("\n"), "cannot be decided again" in err, "hunter2x" in out) == (1, True, False)


def test_the_steps_after_a_bug_of_the_core_are_shown(
    journal: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("corolistener.core.machine.Core.step", lambda *_: 1 / 0)
    assert main(["replay", str(journal)]) == 1
    out = capsys.readouterr().out
    assert "HoldAddress(" in out
    assert "after step 1 cannot be decided again" in out.splitlines()[-1]


@pytest.mark.parametrize(
    "step",
    [
        '[1,{"!":"A","b":{"!":"bytes","v":"x"}},[]]',
        '[1,{"!":"A","b":' + "[" * 500 + "]" * 500 + "},[]]",
        "[]\n" * 20_000,
        '[1,{"!":"A","b":[' + "1," * 2_000_000 + "1]},[]]",
    ],
    ids=["bytes", "deep", "many", "wide"],
)
def test_a_damaged_step_is_one_line(tmp_path: Path, capsys: pytest.CaptureFixture[str], step: str) -> None:
    (tmp_path / "journal").write_text(f'corolistener-journal 1\n{{"!":"State"}}\n{step}\n')
    assert main(["replay", str(tmp_path / "journal")]) == 78
    assert capsys.readouterr().err.count("\n") == 1
