"""Each changing command is typed twice. The second reports no change, and advises nothing destructive.

tests/lab/install/test_twice.py has `init`, `join` and the commands that need real nodes.
"""

import re
from pathlib import Path

import pytest

from unit.cli.conftest import Type
from unit.cli.fresh import prepare
from unit.cli.mirror.conftest import PAIR, Clock
from unit.cli.setup.test_config import CONF
from unit.daemon.simulated import simulated

DESTRUCTIVE = re.compile(r"--force|--forget|\brm |\bdiscard\b|disk format|\bremove\b")
CHANGE = re.compile(r"is changed|will be|will start|are being|is moving|wrote|removed|forgotten")
TRIO = ("nodes 3", "vms boots=never", "boot", "settle", "vm create web on n1", "settle")
STORIES = {
    "vms": (
        ("vm set web --priority 3 --apart a,b --nodes n2,n1 --prefer n1=5 --failback no", 0, "web has these settings already"),
        ("vm set web --nodes any --prefer none --manage yes", 0, "web has these settings already"),
        ("vm migrate web --to n2", 1, "web is on n2 already"),
        ("vm relocate web --to n1", 1, "web is on n1 already"),
        ("vm stop web", 0, "web was off already"),
        ("vm start web", 0, "web was running already"),
        ("vm stop web --force", 0, "web was off already"),
        ("vm forget web", 1, "is named web"),
    ),
    "nodes": (
        ("maintenance n2 on", 0, "n2 is in maintenance"),
        ("maintenance n2 off", 1, "n2 is not in maintenance"),
        ("drain n1", 0, "n1 is drained"),
        ("node edit n2 --priority 5 --replication off", 0, "has these values already"),
    ),
    "cluster": (
        ("disarm --reason work", 0, "was disarmed already"),
        ("arm", 0, "was armed already"),
        ("panic --reason smoke", 1, "there is a panic already"),
        ("recover", 1, "there is no panic"),
        ("service pause", 0, "the watching is paused"),
        ("service resume", 0, "is watched"),
    ),
    "a dead node": (
        ("fence --confirm n3", 0, "n3 is confirmed"),
        ("node remove n3", 1, "there is no node 'n3'"),
    ),
    "mirrors": (
        ("mirror create web 1G", 0, "it existed already"),
        ("mirror grow web 2G", 0, "web has 2G already"),
        ("mirror offline web --on n2", 0, "is offline"),
        ("mirror repair web", 0, "nothing to repair"),
        ("mirror remove web --yes", 1, "there is no mirror web"),
    ),
}
"""Each row has a command, and the exit status and some words of its repetition."""
BEGINNINGS = {"a dead node": (*TRIO, "kill n3", "advance 5s"), "mirrors": PAIR}
FILES = (
    ("config keygen", 1, "there is a key already"),
    ("hooks install --directory {root}/hooks", 0, "already installed"),
    ("xapi install --root {root}/stacks", 0, "already installed"),
)


def check_repetition(typed: Type, command: str, status: int, words: str) -> None:
    again = typed(*command.split())
    said = again.out + again.err
    assert (again.status, words in said) == (status, True), (command, said)
    assert not DESTRUCTIVE.search(said), (command, said)
    assert not CHANGE.search(said), (command, said)


@pytest.mark.parametrize("story", STORIES)
def test_commands_for_the_cluster(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch, story: str) -> None:
    (root / "device").touch()
    monkeypatch.setattr("corolistener.effects.mirror.names.device", lambda slot: str(root / "device"))
    with simulated(str(root / "run"), *BEGINNINGS.get(story, TRIO)) as scene:
        monkeypatch.setattr("corolistener.cli.mirror.following.time", Clock(scene))
        for command, status, words in STORIES[story]:
            first = typed(*command.split())
            assert (first.status, "already" in first.out) == (0, False), (command, first)
            scene.play("advance 2s")
            check_repetition(typed, command, status, words)


@pytest.mark.parametrize(("command", "status", "words"), FILES)
def test_commands_for_this_machine(typed: Type, root: Path, command: str, status: int, words: str) -> None:
    command = command.format(root=root)
    assert typed(*command.split()).status == 0
    check_repetition(typed, command, status, words)


def test_a_heartbeat_disk_is_formatted_once(typed: Type, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF % (3, 99))
    assert typed("disk", "format", f"{root}/beats", "--force").status == 0  # the directory is local
    check_repetition(typed, f"disk format {root}/beats", 1, f"settings set disk.device={root}/beats")


def test_a_machine_that_has_left(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(root, monkeypatch)
    check_repetition(typed, "leave --remove --forget", 1, "in no cluster")
    check_repetition(typed, "leave --forget", 2, "in no cluster")
