"""Tests `nodes`, `wait`, coloured output and --watch against a simulated cluster."""

import json
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from corolistener.cli.cman import nodes
from corolistener.cli.common import watch
from unit.cli.conftest import Type
from unit.daemon.serving import STATUS, Told, serving
from unit.daemon.simulated import simulated

NODE = {"id": 2, "name": "node-02", "addresses": ["a", "b"], "state": "member", "incarnation": 2376, "joined": None}


def test_the_table_has_the_columns_of_cman() -> None:
    member = {**NODE, "joined": time.mktime((2007, 11, 5, 2, 58, 56, 0, 0, -1))}
    assert list(nodes.table_lines([member, {**NODE, "id": 13, "name": "", "state": "dead", "incarnation": 0}], False)) == [
        "Node  Sts   Inc   Joined               Name",
        "   2   M   2376   2007-11-05 02:58:56  node-02",
        "  13   X      0                        a",
    ]


@pytest.mark.parametrize(("terminal", "no_color", "coloured"), [(True, "", True), (True, "1", False), (False, "", False)])
def test_colour(monkeypatch: pytest.MonkeyPatch, terminal: bool, no_color: str, coloured: bool) -> None:
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: terminal)
    assert ("\033" in "".join(nodes.table_lines([NODE], False))) is coloured


def test_the_quorum_device_is_node_0(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), "nodes 2 device=1", "boot", "settle"):
        assert typed("nodes", "-F", "id,type,votes").out == "0 M 1\n1 M 1\n2 M 1\n"
        assert "3 of 3 expected, this node has 1, quorum 2\n" in typed("status", "--verbose").out


@pytest.mark.long
def test_status_says_what_a_disallowed_node_waits_for(typed: Type, root: Path) -> None:
    start = "nodes 5", "vms proofs=farewell,suspend", "boot", "settle", "vm create a on n3", "settle"
    with simulated(str(root / "run"), *start, me=3) as scene:
        scene.step_s = 0.1  # the eviction is 90 virtual seconds away
        scene.play("hang n3 vm-stop", "cut n3", "advance 20s", "heal", "advance 8s")
        assert typed("nodes", "-F", "id,type,votes,exp,state").out.splitlines()[1:3] == ["2 M 1 5 member", "3 d 1 5 disallowed"]
        assert typed("wait", "--timeout", "0").status == 2
        assert "the master removes it from the ring" in typed("status").out
        scene.play("panic n1 smoke", "advance 2s")
        assert "no node is admitted or removed in a panic" in typed("status").out
        scene.play("cut n1 n3", "advance 10s")
        assert "no node is admitted or removed without a quorum" in typed("status").out


@pytest.mark.parametrize("listing", ["status", "-l"])
def test_watch_prints_changes_and_outlasts_the_daemon(
    typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch, listing: str
) -> None:
    def between_runs():
        with serving(str(root / "run"), Told()):
            yield from range(2)
        yield from range(2)
        told = Told()
        told.reply = {**STATUS, "master": 9}
        with serving(str(root / "run"), told):
            yield
        raise KeyboardInterrupt

    assert typed(listing, "--watch").status == 1, "a mistake is not repeated"
    story = between_runs()
    next(story)
    monkeypatch.setattr(watch, "time", SimpleNamespace(sleep=lambda _: next(story)))
    got = typed(listing, "--watch", "--json")
    assert [json.loads(line)["master"] for line in got.out.splitlines()] == [7, 9]
    assert (got.status, got.err.count("no daemon at")) == (130, 1)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("nodes -F id,nam", "unknown field 'nam'; one of id, name"),
        ("votes -1", "expected a whole number from 0"),
        ("debug cor info", "unknown room 'cor'; did you mean 'core'?"),
        ("leave --remove --no-wait", "not allowed with"),
        ("--watch", "--watch must be used with -l"),
    ],
)
def test_a_wrong_command_gets_one_line(typed: Type, words: str, said: str) -> None:
    got = typed(*words.split())
    assert (got.status, got.err.count("\n")) == (2, 1)
    assert said in got.err
