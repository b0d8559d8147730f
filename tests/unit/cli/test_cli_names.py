"""Text for people names nodes by name, and a suggested command selects the node that it is about."""

import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.cli.common import session
from corolistener.core.protocol.commands import node_argument
from corolistener.sim.runs import cluster
from unit.daemon.simulated import Scene, simulated

from .conftest import Type

BEGIN = ("nodes 3", "vms boots=never watchdog=off memory=16G", "boot", "settle", "vm create db memory=8G on n3", "settle")
BY_ID = re.compile(r"\bnodes? \d|`corolistener [^`]* \d[ ,`]")


@pytest.mark.parametrize(
    ("names", "words"),
    [
        ({2: "n1", 3: "n2"}, ["n1", "n2"]),
        ({1: "", 2: "node 2", 3: "n1"}, ["1", "2", "n1"]),
        ({1: "a b", 2: "$(x)"}, ["'a b'", "'$(x)'"]),
        ({1: "same", 2: "same"}, ["1", "2"]),
        ({1: "-f", 2: "a,b"}, ["1", "2"]),
        ({1: "2", 2: "1", 3: "01"}, ["001", "02", "3"]),
    ],
)
def test_the_word_for_a_node_selects_that_node(names: dict[int, str], words: list[str]) -> None:
    assert [node_argument(node, names) for node in names] == words
    assert [session.match_node(*shlex.split(word), list(names.items())) for word in words] == list(names)


@pytest.fixture
def scene(root: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Scene]:
    """The nodes 1, 2 and 3 are called n0, n1 and n2, so an id in a text points at the wrong machine. Stories count by id."""
    plain = cluster.corosync_conf_text

    def shifted(*args: object, **options: object) -> bytes:
        return re.sub(rb"name: n(\d)", lambda found: b"name: n%d" % (int(found[1]) - 1), plain(*args, **options))

    monkeypatch.setattr(cluster, "corosync_conf_text", shifted)
    with simulated(str(root / "run"), *BEGIN) as scene:
        yield scene


def says(typed: Type, command: str, expected: str) -> None:
    done = typed(*command.split())
    assert expected in done.out + done.err
    assert not BY_ID.search(done.out + done.err), command


def test_commands_and_refusals_show_no_ids(typed: Type, scene: Scene) -> None:
    says(typed, "fence --confirm n2", "n2 is here: only a node that is gone")
    says(typed, "fence n2", "n2 is here: only a node that is lost")
    says(typed, "vm migrate db --to n2", "db is on n2 already")
    says(typed, "vm start db --on n1", "db is on n2:")
    says(typed, "maintenance n1 off", "n1 is not in maintenance")
    says(typed, "maintenance n1 on", "n1")
    says(typed, "why node n1", "at n0 asked for that; `corolistener maintenance n1 off` ends it")
    says(typed, "vm migrate db --to n1", "db does not fit on n1: n1 takes no VMs now")
    assert scene.node.reason_not_to_start("db", "", ()) == "db belongs on n2; `corolistener vm migrate --to NODE db` moves it"

    scene.play("kill n3", "advance 15s")
    says(typed, "why vm db", "if you are certain that n2 is off, `corolistener fence --confirm n2`")
    says(typed, "why node n2", "`corolistener fence --confirm n2`")
    says(typed, "fence n2", "no fence agent is configured for n2: `corolistener fence agent add n2 PROGRAM`")
    says(typed, "vm migrate db", "db is on n2, which is not here")
    says(typed, "vm list", "n2")
    scene.play("kill n2", "advance 15s")
    says(typed, "recover --without n2 --dry-run", "name all: --without n1,n2")


def test_a_node_that_shuts_down_is_named_as_the_cause_of_its_maintenance(typed: Type, scene: Scene) -> None:
    scene.play("hang n3 vm-migrate", "host-stops n3", "advance 500ms")
    says(typed, "why node n2", "n2 asked for that")


@pytest.mark.parametrize(
    ("terminal", "words", "answer", "confirms"),
    [
        (True, (), "y\n", True),
        (True, (), "\n", False),
        (True, (), "no\n", False),
        (True, (), "\x04", False),
        (True, ("--yes",), "", True),
        (False, (), "", True),
    ],
)
def test_a_confirmation_shows_the_machine_and_asks_on_a_terminal(
    typed: Type,
    scene: Scene,
    monkeypatch: pytest.MonkeyPatch,
    keyboard,
    terminal: bool,
    words: tuple[str, ...],
    answer: str,
    confirms: bool,
) -> None:
    scene.play("kill n3", "advance 15s")
    keyboard(answer)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: terminal)
    done = typed("fence", "--confirm", "3", *words)
    assert done.out.startswith("n2 (172.31.224.3) has these VMs: db\n")
    assert ("Is the power off on n2" in done.out) is (terminal and not words)
    assert done.status == (0 if confirms else 1)
    assert ("--yes" in done.err) is (answer == "\x04")
    scene.play("advance 15s")
    assert ("db is running on n" in typed("why", "vm", "db").out) is confirms


@pytest.mark.parametrize("words", ["vm set db --nodes {}", "vm set db --prefer {}", "node edit {} --priority 5"])
def test_a_command_that_is_given_an_id_answers_with_the_name(typed, scene, words):
    assert "node 3 is n2\n" in typed(*words.format(3).split()).out
    assert "node 3" not in typed(*words.format("n2").split()).out
