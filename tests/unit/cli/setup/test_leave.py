"""Tests the refusals, the dry run and the file renaming of `leave`. tests/lab/install/test_leave.py removes a real node."""

from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.setup import leave
from unit.cli.conftest import Type
from unit.cli.fresh import contents, prepare, status
from unit.cli.setup.test_config import CONF
from unit.daemon.serving import Told

PLAN: dict[str, Any] = {"placements": [], "owed": [], "frozen": [], "quorate": True}


@pytest.fixture(autouse=True)
def machine(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(root, monkeypatch)


def answers(daemon: Told, others: str = "member member member", **planned: Any) -> None:
    async def answer(verb: str, args: dict[str, Any], *_: object) -> dict[str, Any]:
        if verb == "plan":
            assert args == {"lose": [3]}
            return {**PLAN, **planned}
        if verb == "nodes":
            states = enumerate(["member", *others.split()], 3)
            return {"nodes": [{"id": node, "votes": 1, "state": state} for node, state in states]}
        if verb == "unprotected-vms":
            return {"vms": [{"name": "own", "node": 3}, {"name": "other", "node": 2}]}
        assert verb == "vms"
        return {}

    daemon.reply, daemon.answer = status(3, 2), answer


def test_a_dry_run_shows_everything_and_changes_nothing(typed: Type, root: Path, daemon: Told) -> None:
    answers(daemon)
    before = contents(root)
    got = typed("leave", "--remove", "--forget", "--dry-run")
    assert (got.status, got.err) == (0, "")
    assert "leave own here: not protected" in got.out
    assert "not start at boot, unless you run `virsh autostart NAME`: own\n" in got.out
    assert "remove this node from the nodelist of all others" in got.out
    assert f"rename {root}/corosync.conf, {root}/corolistener.toml" in got.out
    assert contents(root) == before


def test_a_node_that_the_others_need_stays(typed: Type, daemon: Told) -> None:
    for planned, why in (
        ({"quorate": False}, "without this node, the others have no quorum"),
        (
            {"owed": [{"vm": "web"}], "frozen": [{"vm": "db"}]},
            "no other node can take web and db: `corolistener plan --lose n3`",
        ),
    ):
        answers(daemon, **planned)
        got = typed("leave", "--remove")
        assert got.status == 1
        assert why in got.err
    daemon.reply = status(3, 2, quorate=False)
    assert "type `corolistener node remove n3` on a quorate node" in typed("leave").err
    daemon.reply = status(3)
    assert "this is the only node" in typed("leave").err
    daemon.reply = status(3, 2, panic={"reason": "fire", "node": 2, "at": "2026-01-01T00:00:00+00:00"})
    assert "no VM would be moved off" in typed("leave").err


@pytest.mark.parametrize("gaps", [[], [{"why": "hold-ends", "nodes": [2]}]])
def test_a_leave_warns_of_the_reset_of_a_held_host(typed: Type, daemon: Told, gaps: list[Any]) -> None:
    answers(daemon, gaps=gaps)
    next(node for node in daemon.reply["nodes"] if node["id"] == 2)["held"] = True
    got = typed("leave", "--force", "--dry-run")
    assert got.status == 0
    assert ("the end of corosync on n3 would reset the held n2" in got.err) == bool(gaps)


def test_to_forget_the_cluster_means_to_be_removed(typed: Type, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF % (3, 99))
    assert typed("leave", "--forget")[::2] == (2, "corolistener: --forget needs --remove\n")


def test_what_is_put_aside_keeps_its_content(root: Path) -> None:
    (root / "state").mkdir()
    (root / "state/ledger").write_text("rows")
    before = (root / "corosync.conf").read_bytes()
    leave.rename_aside([root / "corosync.conf", root / "state"])
    assert not (root / "corosync.conf").exists()
    [kept] = root.glob("corosync.conf.left-*")
    assert kept.read_bytes() == before
    assert next(root.glob("state.left-*/ledger")).read_text() == "rows"


@pytest.mark.parametrize(
    ("states", "warned"),
    [("member member", False), ("member member member", False), ("member member dead", True), ("member", False)],
)
def test_a_removal_warns_if_the_rest_has_no_margin(typed: Type, daemon: Told, states: str, warned: bool) -> None:
    answers(daemon, states)
    got = typed("leave", "--remove", "--dry-run")
    assert ("2 votes are present and quorum needs 2" in got.err, bool(got.err)) == (warned, warned)
    assert typed("leave", "--dry-run").err == ""
