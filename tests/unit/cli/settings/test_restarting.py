"""The restart after a change of the settings: consent, order, and the first trouble. tests/lab/install has it with systemd."""

import copy
from types import SimpleNamespace

import pytest

from corolistener.cli.settings import restarting
from corolistener.daemon.requests.restart import why_not_to_restart
from corolistener.effects.peer import pull
from corolistener.errors import RequestRefused

NODES = (7, 9, 13)


@pytest.fixture
def cluster(root, daemon, monkeypatch):
    """Three nodes that wait for a restart. 7 is the master. A node's address is its id."""
    listed = "".join(f"node {{\nring0_addr: 192.0.2.{node}\nnodeid: {node}\n}}\n" for node in NODES)
    (root / "corosync.conf").write_text(f"totem {{\nversion: 2\ncluster_name: a\n}}\nnodelist {{\n{listed}}}\n")
    daemon.reply = copy.deepcopy(daemon.reply)
    made = SimpleNamespace(restarted=[], failing={}, then=lambda node: None, busy=[], moving=[], away=[])

    async def answer(verb, args, progress, peer):
        if verb == "vms" and "most" not in args:
            return {"vms": made.moving, "more": None}
        if not verb.startswith("settings"):
            raise RequestRefused("not-now", verb)
        same = {"member": True, "current": True, "overrides": [], "why": ""}
        nodes = [{"id": n, "name": f"n{n}", "restart": [] if n in made.restarted else ["vms.uri"], **same} for n in NODES]
        absent = [{"id": n, "name": f"n{n}", "restart": [], **same, "member": False} for n in made.away]
        return {"version": 1, "nodes": nodes + absent}

    def compare(wanted):
        node = int(wanted.source.rpartition(".")[2])
        if node in made.failing:
            return SimpleNamespace(answers=(), failures=((wanted.source, made.failing[node]),))
        if wanted.restart and node in made.busy:
            made.busy.remove(node)
            made.then(node)
            return SimpleNamespace(answers=(), failures=((wanted.source, "refused: its ledger is not committed"),))
        if wanted.restart:
            made.restarted.append(node)
            made.then(node)
        return SimpleNamespace(answers=(node,))

    daemon.answer = answer
    monkeypatch.setattr(pull, "query_other_nodes", compare)
    monkeypatch.setattr(restarting, "BACK_S", 0)
    return made


@pytest.mark.parametrize(
    ("flags", "typing", "restarted"),
    [((), None, []), ((), "\n", []), ((), "\x04", []), ((), "y\n", [9, 13, 7]), (("--restart",), None, [9, 13, 7])],
)
def test_the_restart_needs_consent_and_ends_with_the_master(typed, cluster, monkeypatch, keyboard, flags, typing, restarted):
    monkeypatch.setattr("corolistener.cli.common.session.is_interactive", lambda: typing is not None)
    keyboard("y\n" if typing is None else typing)
    assert typed("settings", "set", "vms.uri=qemu:///system", *flags).status == 0
    assert cluster.restarted == restarted


def test_while_a_node_is_away_the_refused_command_is_neither_advised_nor_offered(typed, cluster, monkeypatch, keyboard):
    monkeypatch.setattr("corolistener.cli.common.session.is_interactive", lambda: True)
    cluster.away.append(15)
    keyboard("y\n")
    got = typed("settings", "set", "vms.uri=qemu:///system")
    assert (got.status, cluster.restarted) == (0, [])
    assert "n7, n9, n13: to apply vms.uri, run `systemctl restart corolistener` there" in got.err
    assert "settings restart" not in got.err


def test_nothing_is_restarted_during_a_migration(typed, cluster):
    cluster.moving.append({"name": "web", "to": 9})
    assert "nothing is restarted: web is moving" in typed("settings", "restart").err
    assert cluster.restarted == []


@pytest.mark.parametrize("trouble", ["is not a member", "it has no lease", "/srv"])
def test_the_first_trouble_ends_it(typed, cluster, daemon, trouble):
    storage = {"node": 9, "storage": "/srv", "why": "hangs", "count": 0, "vms": [], "reached_by": [7]}
    cluster.then = {
        "is not a member": lambda node: daemon.reply["nodes"][1].update(member=False),
        "it has no lease": lambda node: cluster.failing.update({node: "refused: it has no lease"}),
        "/srv": lambda node: daemon.reply["health"]["storages"].append(storage),
    }[trouble]
    got = typed("settings", "restart")
    assert (got.status, cluster.restarted) == (3, [9])
    assert trouble in got.err


def test_a_node_that_was_ready_and_then_commits_a_change_is_asked_again(typed, cluster, monkeypatch):
    monkeypatch.setattr(restarting, "BACK_S", 30)
    cluster.busy.append(7)
    got = typed("settings", "restart")
    assert (got.status, cluster.restarted) == (0, [9, 13, 7])
    assert "its ledger is not committed" in got.out


def test_a_migration_that_begins_after_a_refusal_holds_the_restart_back(typed, cluster, monkeypatch):
    monkeypatch.setattr(restarting, "BACK_S", 0.5)
    cluster.busy.append(9)
    cluster.then = lambda node: cluster.moving.append({"name": "web", "to": 9})
    got = typed("settings", "restart")
    assert (got.status, cluster.restarted) == (1, [])
    assert "n9 is not restarted" in got.err


def test_a_daemon_refuses_unless_it_is_at_rest(daemon):
    assert why_not_to_restart(daemon.reply) == ""
    assert why_not_to_restart(daemon.reply | {"lease": {"valid": False}}) == "it has no lease"
    assert why_not_to_restart(daemon.reply | {"phase": "starting-service"})
    assert why_not_to_restart(daemon.reply | {"nodes": [{"member": False}]})
