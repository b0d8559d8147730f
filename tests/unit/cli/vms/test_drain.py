"""`drain`, `plan` and the other commands about hosts, beside a mirror."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

WEB = ("boot", "settle", "mirror n1 create web", "settle", "vm create a on n1 mirrors=web", "settle", "advance 15s")
CUT = ("fault mirror-cut n1", "advance 15s")


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    vms = "vms mirrors isolation=10s resync=40s boots=never tolerate=1"
    with simulated(str(root / "run"), "nodes 2 device=1", vms, *WEB, me=2) as scene:
        yield scene


def advised(typed: Type, code: str) -> list[str]:
    """Return the words of the command in the remedy of a problem."""
    (remedy,) = (each["remedy"] for each in json.loads(typed("status", "--json").out)["problems"] if each["code"] == code)
    return re.findall("`corolistener (mirror .*?)`", remedy)[0].split()


@pytest.mark.long
def test_a_drain_waits_for_the_resync(typed: Type, scene: Scene) -> None:
    assert typed("plan", "--any", "1").status == 0
    assert "the writes of a would be frozen until the lost node is proven off" in typed("plan", "--lose", "n2").out
    scene.play(*CUT)
    assert typed("drain", "n1", "--dry-run").status == 1
    scene.step_s = 0.1
    scene.play("fault-ends mirror-cut n1", "advance 15s")
    assert typed("plan", "--lose", "n1").status == typed("plan", "--any", "1").status == 1
    dry = typed("drain", "n1", "--dry-run")
    assert (dry.status, "would first wait for the resync of web" in dry.out) == (0, True)
    late = typed("drain", "n1", "--timeout", "0.1")
    assert re.search(r"waiting for the resync of web: \d+ %, less than a minute left", late.out)
    scene.step_s = 0
    assert typed("drain", "n1").status == 0


@pytest.mark.long
def test_a_host_is_needed_while_a_vm_elsewhere_works_on_its_disk(typed: Type, scene: Scene) -> None:
    scene.play("fault mirror-disk-fails n1", "advance 15s")
    assert typed("plan", "--lose", "n2").status == typed("plan", "--any", "1").status == 1
    assert typed("drain", "n2", "--dry-run").status == 1
    drained = typed("drain", "n2", "--overcommit")
    assert (drained.status, "do not switch n2 off" in drained.err) == (1, True)
    scene.play("fault-ends mirror-disk-fails n1")
    assert typed(*advised(typed, "mirror-disk-failed"), "--no-wait").status == 0
    scene.play("advance 60s")
    assert typed("drain", "n2").status == 0


def test_a_vm_waits_for_the_only_current_copy(typed: Type, scene: Scene) -> None:
    scene.play(*CUT, "kill n1", "advance 40s")
    assert json.loads(typed("vm", "show", "a", "--json").out)["why"] == "mirror"
    forced = typed("vm", "start", "a", "--force")
    assert (forced.status, "--force accepts no stale copy" in forced.err) == (1, True)
    assert "only current copy of web" in typed("fence", "--confirm", "n1", "--yes").out
    assert "LOSES every write that only n1 has" in typed("status").out
    assert typed(*advised(typed, "mirror-unusable"), "--dry-run").status == 0


def test_a_host_without_vms_needs_a_proof_for_the_writes_of_its_peer(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), "nodes 2 device=1", "vms mirrors watchdog=off", *WEB) as scene:
        assert [each["why"] for each in json.loads(typed("plan", "--lose", "n2", "--json").out)["gaps"]] == ["no-proof"]
        scene.play("kill n2", "advance 40s")
        assert "its writes to the mirror web are frozen" in typed("vm", "list").out
        assert "fence --confirm n2" in typed("status").out
