"""`fence --confirm`, `panic`, `recover`, and the panic line at the top of every output."""

import copy
import json
from collections.abc import Callable
from typing import Any

import pytest

from corolistener.cli import status
from corolistener.core.model.config import ProofKind
from corolistener.daemon.control.server import Peer
from corolistener.daemon.requests.operators import _format_uid
from corolistener.diagnosis.problems import find_problems
from corolistener.errors import RequestRefused
from corolistener.text import render
from corolistener.wire.control.requests import strip_reason
from unit.cli.conftest import Type
from unit.daemon.serving import STATUS, Told

PANIC = {"reason": "two copies of web", "evidence": "nodes 7, 9", "at": "2026-11-20T22:00:00+00:00"}
HEAD = (
    "PANIC since 2026-11-20T22:00:00+00:00: two copies of web (nodes 7, 9); "
    "no decisions are made about VMs until `corolistener recover`"
)


def answering(answer: dict[str, Any]) -> Callable[..., Any]:
    async def answered(verb: str, args: dict[str, Any], progress: object, peer: Peer) -> dict[str, Any]:
        return answer

    return answered


@pytest.fixture
def panicking(daemon: Told) -> Told:
    """A daemon in a cluster in panic."""
    daemon.reply = {**copy.deepcopy(STATUS), "panic": PANIC}
    return daemon


def test_a_lost_node_is_confirmed_by_id_or_name(typed: Type, daemon: Told) -> None:
    daemon.answer = answering({"in_force": True})
    assert typed("fence", "--confirm", "13") == (
        0,
        "n13 (172.31.224.80) has no managed VMs\nn13 is confirmed to run no VMs\n",
        "",
    )
    assert typed("fence", "--confirm=n9").out.endswith("\nn9 is confirmed to run no VMs\n")
    assert daemon.asked[1::2] == [("fence-confirm", {"node": 13}), ("fence-confirm", {"node": 9})]
    assert "there is no node 'n4'" in typed("fence", "--confirm", "n4").err


@pytest.mark.parametrize(
    ("words", "asked", "now", "later"),
    [
        (("fence", "--confirm", "9"), ("fence-confirm", {"node": 9}), "to run no VMs", "once a quorum"),
        (("panic", "--reason", "smoke"), ("panic", {"reason": "smoke"}), "panic mode is on", "once a quorum"),
        (("recover",), ("recover", {}), "the panic is over", "once a quorum"),
    ],
)
def test_what_is_not_in_force_yet_is_said_so(
    typed: Type, daemon: Told, words: tuple[str, ...], asked: tuple[str, dict[str, Any]], now: str, later: str
) -> None:
    for in_force, text in ((True, now), (False, later)):
        daemon.answer = answering({"in_force": in_force})
        done = typed(*words)
        assert (done.status, done.err) == (0, "")
        assert text in done.out.splitlines()[-1]
    assert [each for each in daemon.asked if each[0] != "vms"] == [asked, asked]


@pytest.mark.parametrize(
    "words",
    [("fence",), ("panic",), ("panic", "smoke"), ("recover", "now"), ("fence", "13", "--confirm", "13"), ("fence", "--test")],
)
def test_what_is_missing_is_not_guessed(typed: Type, daemon: Told, words: tuple[str, ...]) -> None:
    done = typed(*words)
    assert (done.status, done.out, done.err.count("\n")) == (2, "", 1)
    assert daemon.asked == []


def test_a_refusal_is_one_line(typed: Type, daemon: Told) -> None:
    async def refusing(verb: str, *_: object) -> dict[str, Any]:
        raise RequestRefused("refused", "not now" if verb == "vms" else "n9 is here")

    daemon.answer = refusing
    done = typed("fence", "--confirm", "9")
    assert done == (1, "n9 (172.31.224.74) may have VMs: not now\n", "corolistener: n9 is here\n")


@pytest.mark.parametrize("reason", ["", "  ", "two\nlines", "x" * 501])
def test_a_reason_is_one_line(reason: str) -> None:
    with pytest.raises(RequestRefused, match="one line"):
        strip_reason(reason)
    assert strip_reason(" smoke ") == "smoke"


def test_who_asked_is_known_by_name_and_number() -> None:
    assert _format_uid(0) == "root (uid 0)"
    assert _format_uid(4_000_000_000) == "uid 4000000000"


# -- every command prints the panic warning first


def test_panic_heads_the_list_on_stderr(typed: Type, panicking: Told) -> None:
    for words in (("-l",), ("-l", "--json")):
        done = typed(*words)
        assert (done.status, done.err) == (0, f"corolistener: {HEAD}\n")
    assert json.loads(done.out)["panic"] == PANIC
    assert typed("-l").out.startswith("VMmanager-cloud node list\n")


def test_panic_heads_the_status(typed: Type, panicking: Told) -> None:
    assert typed("status").out.startswith(f"{HEAD}\n\nerror: ")
    done = typed("status", "--json")
    assert done.err == f"corolistener: {HEAD}\n"
    assert json.loads(done.out)["panic"] == PANIC


def test_panic_heads_what_other_verbs_say(typed: Type, panicking: Told) -> None:
    panicking.answer = answering({"restart_ms": 5000})
    assert typed("prepare-restart").err == f"corolistener: {HEAD}\n"
    panicking.answer = None
    assert HEAD in typed("check").out


def test_a_daemon_that_knows_no_panic_has_none(typed: Type, daemon: Told) -> None:
    """During an upgrade, an older daemon may send a status without the panic and ledger keys."""
    daemon.reply = {key: value for key, value in STATUS.items() if key not in ("panic", "ledger", "owed", "proven")}
    assert typed("-l").err == ""
    assert typed("status").status == 0
    daemon.answer = answering({"restart_ms": 5000})
    assert typed("prepare-restart").err == ""


# -- the ledger in the status


def facts(**changes: Any) -> dict[str, str]:
    told = {**copy.deepcopy(STATUS), "problems": [], **changes}
    return dict([*status.main_facts(told), *status.internal_facts(told)])


@pytest.mark.parametrize(
    ("changes", "end"),
    [
        ({}, "12 VMs placed"),
        ({"placements": 1}, "1 VM placed"),
        ({"committed": False}, "not yet on the disks of a majority"),
        ({"committed": False, "stored": "24.1.6"}, "on this node's disk is version 24.1.6"),
        ({"committed": False, "open": False}, "not open"),
    ],
)
def test_a_ledger_says_what_it_lacks(changes: dict[str, Any], end: str) -> None:
    told: dict[str, Any] = {**STATUS["ledger"], **changes}
    assert facts(ledger=told)["ledger"].endswith(end)


def test_what_is_owed_is_said_with_its_proof() -> None:
    told = {
        **copy.deepcopy(STATUS),
        "owed": [
            {"node": 9, "vms": 3, "proof": None, "agent_waits_ms": 0},
            {"node": 13, "vms": 1, "proof": "operator", "agent_waits_ms": 0},
        ],
    }
    told["proven"] = [{"node": 13, "proof": "operator"}]
    for node in told["nodes"][1:]:
        node.update(member=False, status="left")
    assert [each["text"] for each in find_problems(told)] == [
        "n9 is lost, with no proof yet that it runs nothing: 3 VMs waiting",
        "n13 is off: it runs nothing (confirmed by an operator)",
    ]
    assert {each.value for each in ProofKind} == set(render.PROOF)
