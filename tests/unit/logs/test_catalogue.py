"""Every log code is emitted somewhere, and has a severity, a meaning and its fields. Codes for problems also have a remedy."""

import ast
import logging
from pathlib import Path

import pytest

from corolistener.core.protocol.log_codes import NoteCode
from corolistener.logs.catalogue import CATALOGUE, severity_of
from unit.logs.log_calls import OUTER, TELLERS, UNKNOWN, LogCall, all_calls, calls_in, key_of_pair, nodes

ROOT = Path(__file__).parents[3]
INDIRECT = {
    "core/mastership": {"lock-taken": "lock", "lock-released": "lock"},
    "daemon/control/connection": dict.fromkeys(("control-bad-frame", "control-error", "control-slow"), "pid uid"),
    "daemon/control/audit": {"request": "verb uid pid user vm node to name action on drain live force dry_run confirmed"},
    "daemon/control/budgets": dict.fromkeys(("control-bad-frame", "control-error", "control-slow", "control-full"), "times"),
    "history/chronicle": {
        "action": "action vm node to former lock generation version reason",
        "cluster-state": "answer",
    },
    "daemon/node/last_words": {"last-words": "at why warnings incident"},
    "daemon/node/settings_effect": {"shared-settings": "kept"},
    "effects/addresses/cloud": {
        "address-held": "kept prefix unannounced removed_from",
        "address-dropped": "removed_from absent",
    },
    "effects/config/distribution": {"config-outvoted": "nodes kept corosync"},
    "effects/service/lockfiles": {
        "lock-taken": "kept aside empty",
        "lock-released": "removed aside absent",
        "locks-cleared": "removed aside failed",
    },
    "effects/service/service": {"database-taken": "moved", "service-started": "", "service-stopped": ""},
    "effects/fencing/watchdog": {"watchdog": "mode identity timeout_ms asked_ms adopted kept stoppable unused idle"},
}
"""Fields that a call site does not show, by their origin: the facts of an outcome, and fields that a wrapper adds.

The tests check that the origin has these names. They cannot check which of the origin's codes gets which name."""
NOT_LOGGED = {"effects/fencing/watchdog": {"armed", "stopped"}}
"""Facts of outcomes that reach no log entry."""


def emitted() -> set[str]:
    """Return the names of `NoteCode` that the core and the engine use."""
    found = set()
    for node in nodes("core", "engine"):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "NoteCode":
            found.add(node.attr)
    return found


def said() -> set[str]:
    """Return the codes that are logged without the core. Notifications to systemd are not log codes."""
    found = set()
    for node in nodes(*OUTER):
        match node:
            case ast.Call(func=ast.Attribute(attr=name), args=[ast.Constant(value=str(code)), *_]) if name in TELLERS:
                if "=" not in code:
                    found.add(code)
            case ast.Call(func=ast.Attribute(attr=name), args=[ast.IfExp(), *_]) if name in TELLERS:
                raise AssertionError("a code is written where it is told, not computed")
    return found


def produced() -> dict[str, list[str]]:
    """Return the fields that each code can have: those at its call sites, and those in INDIRECT."""
    found: dict[str, list[str]] = {code: [] for code in CATALOGUE}
    for call in all_calls():
        for code in call.codes:
            found[code] += [name for name in call.fields if name != UNKNOWN]
    for codes in INDIRECT.values():
        for code, names in codes.items():
            found[code] += names.split()
    return found


def indirect_fields(*places: str) -> set[str]:
    return {name for place in places for names in INDIRECT[place].values() for name in names.split()}


def test_every_code_is_emitted() -> None:
    assert {code.name for code in NoteCode} - emitted() == set()


def test_the_catalogue_has_every_code_and_no_other() -> None:
    core = {code.value for code in NoteCode}
    assert core | said() <= CATALOGUE.keys()
    assert len(said()) > 40
    text = "".join(path.read_text() for room in (*OUTER, "logs") for path in (ROOT / "corolistener" / room).rglob("*.py"))
    assert not [code for code in CATALOGUE.keys() - core if text.count(f'"{code}"') < 2]


def test_every_field_that_is_logged_is_listed() -> None:
    assert not {(code, name) for code, names in produced().items() for name in names if name not in CATALOGUE[code].fields}


def test_every_listed_field_can_be_logged() -> None:
    assert not {(code, name) for code, names in produced().items() for name in CATALOGUE[code].fields if name not in names}


def test_the_call_sites_of_every_code_are_found() -> None:
    assert {code for call in all_calls() for code in call.codes} == CATALOGUE.keys()


def test_fields_that_a_call_site_does_not_show_have_an_origin() -> None:
    hidden = {code for call in all_calls() if UNKNOWN in call.fields for code in call.codes}
    assert hidden <= {code for codes in INDIRECT.values() for code in codes}
    added = {name for call in all_calls() if not call.codes for name in call.fields}
    assert added - {UNKNOWN} <= indirect_fields(*INDIRECT)


@pytest.mark.parametrize("place", INDIRECT)
def test_indirect_fields_match_their_origin(place: str) -> None:
    if place.startswith("effects/"):
        facts = {key for node in nodes(place) if (key := key_of_pair(node))}
        assert indirect_fields(place) == facts - NOT_LOGGED.get(place, set())
    else:
        literals = {node.value for node in nodes(place) if isinstance(node, ast.Constant)}
        keywords = {node.arg for node in nodes(place) if isinstance(node, ast.keyword)}
        assert not indirect_fields(place) - literals - keywords


@pytest.mark.parametrize(
    "body",
    [
        "out.log(NoteCode.LEFT, new=1)",
        "s.log_if_changed('master', NoteCode.LEFT, new_=1)",
        "any_name('left', {'new': 1})",
        "more = {'new': 1}; log.say('left', **more)",
        "Note(NoteCode.LEFT, (('new', '1'),))",
        "out.log(TABLE[1], new=1)",
    ],
)
def test_a_new_field_is_found_in_each_form_of_call(body: str) -> None:
    tree = ast.parse(f"TABLE = {{1: NoteCode.LEFT}}\ndef f(): {body}")
    assert list(calls_in(tree)) == [LogCall(["left"], ["new"])]


def test_whatever_is_wrong_has_a_remedy() -> None:
    for code, entry in CATALOGUE.items():
        assert entry.meaning.endswith("."), code
        assert bool(entry.remedy) is (entry.severity > logging.INFO), code
        assert not entry.remedy or entry.remedy.endswith("."), code


def test_what_costs_somebody_a_vm_is_a_warning() -> None:
    for code in (NoteCode.VM_CRASHED, NoteCode.VM_GIVEN_UP, NoteCode.VM_NOT_MOVED, NoteCode.QUORUM_LOST):
        assert severity_of(code.value) == logging.WARNING
    assert severity_of(NoteCode.BROKEN.value) == severity_of("never heard of") == logging.ERROR


def test_a_node_that_becomes_eligible_is_called_so() -> None:
    assert NoteCode.ELIGIBLE.value == "eligible"
    assert severity_of("eligible") == logging.INFO
