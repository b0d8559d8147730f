"""Verbs that change corosync.conf, with a virtual cluster behind the control sockets."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.ids import Instant
from unit.cli.conftest import Type, Typed
from unit.daemon.simulated import Scene, simulated


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    """Four nodes. The commands run on n1."""
    with simulated(str(root / "run"), "nodes 4", "boot", "settle") as scene:
        yield scene


def test_several_nodes_are_added_together_or_not_at_all(typed: Type, scene: Scene) -> None:
    new = [f"172.31.224.{number}" for number in range(11, 15)]
    got = typed("node", "add", *new)
    assert (got.status, got.out) == (1, "")
    assert "4 of 8 votes would be here then, and that is no quorum" in got.err
    got = typed("node", "add", *new[:3])
    assert got.status == 0
    assert "warning: 4 votes are present and quorum needs 4: one more lost vote ends the quorum" in got.err
    assert "version 2 is in force, stored by 4 of 4 members\n" in got.out
    assert f"\n{new[0]}, {new[1]} and {new[2]} are in the nodelist." in got.out


def test_a_change_that_leaves_votes_to_spare_is_no_reason_for_a_warning(typed: Type, scene: Scene) -> None:
    assert typed("node", "edit", "n2", "--priority", "7").err == ""
    scene.play("kill n4", "settle")
    assert "3 votes are present and quorum needs 3" in typed("node", "edit", "n2", "--priority", "8").err


def _pushed(typed: Type, scene: Scene, root: Path, old: bytes = b"totem {", new: bytes = b"totem {\ntoken: 3000") -> Typed:
    """Replace `old` with `new` in the current corosync.conf, and push the result."""
    (root / "new.conf").write_bytes(scene.teller.w.machines[scene.node.me].disk.text.replace(old, new, 1))
    return typed("config", "push", str(root / "new.conf"))


def test_a_repetition_writes_no_version(typed: Type, scene: Scene, root: Path) -> None:
    disk = scene.teller.w.machines[scene.node.me].disk
    typed("node", "edit", "n2", "--priority", "7")
    scene.play("advance 2s")
    before = disk.text
    (root / "corosync.conf").write_bytes(before)
    assert typed("node", "edit", "n2", "--priority", "7") == (0, "nothing to change: the node has these values already\n", "")
    assert _pushed(typed, scene, root, b"", b"") == (0, "nothing to change: version 2 is in force\n", "")
    assert disk.text == before


def test_the_file_in_force_is_pushed_over_a_local_edit(typed: Type, scene: Scene, root: Path) -> None:
    (root / "corosync.conf").write_bytes(b"# edited\n" + scene.teller.w.machines[scene.node.me].disk.text)
    assert "version 2 is in force, stored by 4" in _pushed(typed, scene, root, b"", b"").out


def test_a_repetition_is_still_refused_without_quorum(typed: Type, scene: Scene, root: Path) -> None:
    (root / "corosync.conf").write_bytes(scene.teller.w.machines[scene.node.me].disk.text)
    scene.play("cut n1", "advance 10s")
    assert typed("node", "edit", "n2", "--priority", "40").status == 1
    assert _pushed(typed, scene, root, b"", b"").status == 1


def test_a_priority_cannot_break_the_ring_and_is_not_undone(typed: Type, scene: Scene) -> None:
    assert "undone" not in typed("node", "edit", "n2", "--priority", "7").out
    scene.play("kill n4", "advance 5s")
    assert "was rolled back" not in typed("status").out


@pytest.mark.parametrize(
    ("old", "new"), [(b"prio: 30", b"prio: 31"), (b"", b"# new\n"), (b"totem {", b"logging {\ndebug: on\n}\ntotem {")]
)
def test_a_pushed_file_that_cannot_break_the_ring_stays(typed: Type, scene: Scene, root: Path, old: bytes, new: bytes) -> None:
    assert "undone" not in _pushed(typed, scene, root, old, new).out
    scene.play("kill n4", "advance 5s", "cut n1", "advance 5s")
    assert new in scene.teller.w.machines[scene.node.me].disk.text


@pytest.mark.parametrize("line", [b"secauth: on", b"crypto_hash: sha1\nmiss_count_const: 9", b"keyfile: /etc/corosync/other"])
def test_a_new_key_or_cipher_and_its_rollback_get_prompt_retransmits(
    typed: Type, scene: Scene, root: Path, line: bytes
) -> None:
    disk = scene.teller.w.machines[scene.node.me].disk
    _pushed(typed, scene, root, b"totem {", b"totem {\n" + line)
    assert b"miss_count_const: 1" in disk.text
    scene.play("kill n4", "advance 5s")
    assert line.splitlines()[0] not in disk.text
    assert b"miss_count_const: 1" in disk.text


def test_an_undone_change_is_told_for_a_day(typed: Type, scene: Scene, root: Path) -> None:
    got = _pushed(typed, scene, root)
    assert got.out.endswith("if a node or the quorum is lost within 30 s, the change is rolled back\n")
    assert "was rolled back" not in typed("status").out
    scene.play("kill n4", "advance 5s")
    [line] = [line for line in typed("status").out.splitlines() if "was rolled back" in line]
    assert "version 2 is undone, back to version 1: n4 was lost soon after the change, " in line
    told = json.loads(typed("status", "--json").out)["rolled_back"]
    assert (told["version"], told["to"], told["lost"], told["done"]) == (2, 1, [4], True)

    disk = scene.teller.w.machines[scene.node.me].disk
    (root / "corosync.conf").write_bytes(disk.text)
    (root / "corosync.conf.2").write_bytes(disk.old[2])
    rows = typed("config", "log").out.splitlines()
    assert ["undone, back to version 1: n4 was lost" in row for row in rows] == [True, False]
    assert [row["rolled_back"] is None for row in json.loads(typed("config", "log", "--json").out)] == [False, True]

    tomorrow = Instant(scene.node.daemon.now() + 24 * 3_600_000)
    assert scene.node.core.status(tomorrow)["rolled_back"] is None


def test_a_change_that_cost_the_quorum(typed: Type, scene: Scene, root: Path) -> None:
    _pushed(typed, scene, root)
    scene.play("cut n1", "advance 5s")
    assert "version 2 is undone, back to version 1: the quorum was lost soon after the change, " in typed("status").out


def test_a_change_that_could_not_be_undone(typed: Type, scene: Scene, root: Path) -> None:
    _pushed(typed, scene, root)
    scene.play("disk n1 full", "kill n4", "advance 5s")
    assert "version 2 is not undone yet (the log shows why the rollback is pending): n4 was lost" in typed("status").out
    scene.play("disk n1 works", "advance 5s")
    typed("node", "edit", "n2", "--priority", "8")
    assert "was rolled back" not in typed("status").out  # the later change did not undo the first one
