"""`fence --test`: real agent programs report the power state of a node."""

from pathlib import Path

import pytest

from unit.cli.conftest import Type

CONF = """\
totem {
	version: 2
	config_version: 3
	cluster_name: VMmanager
}
nodelist {
	node {
		ring0_addr: 203.0.113.2
		nodeid: 2
		name: a
	}
	node {
		ring0_addr: 203.0.113.4
		nodeid: 4
		name: 2
	}
}
"""


@pytest.fixture
def agent(root: Path) -> str:
    """Configure a fake fence agent for node 4, with a password. The option `say` sets the agent's exit status."""
    (root / "corosync.conf").write_text(CONF)
    path = root / "agent"
    path.write_text("#!/bin/sh\nwhile IFS== read -r key value; do\n  eval \"$key='$value'\"\ndone\n")
    with path.open("a") as script:
        script.write('[ "$action" = status ] || exit 9\necho "$pass wrong for $plug" >&2\nexit "$say"\n')
    path.chmod(0o755)
    return str(path)


def settle(root: Path, *agents: tuple[str, int, object]) -> None:
    with (root / "corolistener.toml").open("a") as settings:
        for program, say, node in agents:
            options = f'{{ say = {say}, pass = "hunter2", plug = "{{node}}" }}'
            settings.write(f'[[fencing.agent]]\nnodes = [{node}]\nprogram = "{program}"\noptions = {options}\n')


@pytest.mark.parametrize(("say", "words"), [(0, "on"), (2, "off")])
def test_what_an_agent_says(typed: Type, root: Path, agent: str, say: int, words: str) -> None:
    settle(root, (agent, say, 4))
    assert typed("fence", "--test", "4") == (0, f"{agent}: 2 is {words}\n", "")


def test_one_that_cannot_say_makes_it_fail(typed: Type, root: Path, agent: str) -> None:
    settle(root, (agent, 1, '"a"'), (agent, 0, 2))
    got = typed("fence", "--test", "a")
    assert got == (1, f"{agent} status: exit 1: *** wrong for 2\n{agent}: a is on\n", "")


@pytest.mark.parametrize(
    ("node", "line"),
    [
        ("9", "there is no node '9'"),
        ("2", "2 nodes have the id or name '2': specify a or 4"),
        ("a", "no fence agent is configured for a: `corolistener fence agent add a PROGRAM`"),
    ],
)
def test_whom_no_agent_can_be_asked_for(typed: Type, root: Path, agent: str, node: str, line: str) -> None:
    settle(root, (agent, 0, 4))
    got = typed("fence", "--test", node)
    assert (got.status, got.out) == (1, "")
    assert line in got.err


def test_one_of_the_two_must_be_said(typed: Type) -> None:
    assert typed("fence", "--test", "2", "--confirm", "2").status == 2
