"""Every command keeps the four rules in every state (testing.md#the-simulator). The gate plays a slice."""

import ast
import inspect
from dataclasses import fields
from typing import get_args

import pytest
from searches.commands import cases, play

from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.core.protocol.requests import OperatorRequest
from corolistener.core.status import vm_states
from corolistener.core.status.vms import Selection

SLICE = 250
"""The gate plays one of this many cases."""
SHARE = 3
"""The suite plays one of this many cases."""
ONCE_WRONG = [
    "pair/running/long-held: forget, virsh-start-other",
    "pair/running/long-held: disarm, switch-work",
    "pair/running/long-held: start",
    "pair/running/long-held: stop",
    "pair/running/member: drain, 1s, other-daemon-dies, 120s",
    "pair/running/member: stop, start",
    "pair/running/member: nothing, stop, daemon-restarts",
    "pair/running/member: nothing, stop, host-dies",
    "pair/ignoring-stop/member: manage-no, 70s, manage-yes",
    "pair/booting/member: stop",
    "pair/deaf/member: relocate",
    "pair/paused/member: stop",
    "pair/asleep/member: start",
    "pair/io-error/member: migrate",
    "pair/off/held: forget, virsh-start-other",
    "pair/running/member: stop, stop-force, daemon-restarts",
    "pair/may-have-left/member: stop",
    "pair/io-error/member: stop",
    "pair/running/off: recover-without",
    "pair/off/held: relocate",
    "pair/migrating/beside-held: stop-cancel",
]
STILL_WRONG = {
    "pair/running/member: migrate, virsh-destroy, daemon-restarts": ["web is running, not off"],
    "pair/running/member: migrate, virsh-destroy, host-dies": ["web is running, not off"],
}
"""The ledger records a user's stop only at the end of a migration, 5 s after a `virsh destroy`."""
NODE_STATES = {
    NodeState.MEMBER: "member",
    NodeState.RESTARTING: "restarting",
    NodeState.HELD: "held",
    NodeState.PERHAPS_HELD: "perhaps-held",
    NodeState.LOST: "lost",
    NodeState.OFF: "off",
}
PAUSES = {
    Pause.OTHER: "running",
    Pause.USER: "paused",
    Pause.ASLEEP: "asleep",
    Pause.BUSY: "in-job",
    Pause.IO_ERROR: "io-error",
    Pause.NO_SPACE: "no-space",
    Pause.PANICKED: "panicked",
    Pause.WATCHDOG: "watchdog",
}
UNPLAYED_PAUSES = {
    Pause.STARTING: "libvirt ends it by itself, within the step `virsh-start`",
    Pause.NODE: "only a VM that is not in the ledger has it",
}
SHOWN = {
    "running": ("running", "member"),
    "suspended": ("paused", "member"),
    "none": ("off", "member"),
    "starting": ("starting", "member"),
    "in-doubt": ("running", "restarting"),
    "held": ("running", "held"),
    "lost": ("running", "lost"),
}


def wrong(chosen):
    verdicts = play.verdicts(chosen)
    assert verdicts
    return {str(case): found for case, found in verdicts.items() if found}


def reached(vm, host):
    assert ("pair", vm, host) in cases.situations()
    return play.reach(cases.Case("pair", vm, host, ()))


def shown_states():
    """Return the texts that `vm_states.vm_state_of` and its helpers can return."""
    tree = ast.parse(inspect.getsource(vm_states))
    functions = [each for each in tree.body if isinstance(each, ast.FunctionDef) and "state_" in each.name]
    returns = [each for function in functions for each in ast.walk(function) if isinstance(each, ast.Return)]
    parts = [part for each in returns for part in ast.walk(each)]
    values = [each.value for each in parts if isinstance(each, ast.Constant)]
    values += [getattr(vm_states, each.id, None) for each in parts if isinstance(each, ast.Name)]
    return sorted({each for each in values if isinstance(each, str)} | {each.value for each in VmState})


def test_each_verb_of_mirrors_is_given():
    assert {line.split()[2] for line in cases.OF_MIRRORS.values()} == {verb.value for verb in MirrorVerb}


@pytest.mark.parametrize("kind", [each for each in get_args(OperatorRequest) if each is not MirrorRequest])
def test_each_request_is_given_with_each_of_its_flags(kind):
    requests = [make(cases.CLUSTERS["pair"]) for make in cases.REQUESTS.values()]
    given = [each for each in requests if isinstance(each, kind)]
    assert given, "list it in tests/searches/commands/cases.py"
    unused = {flag.name for flag in fields(kind) if flag.type is bool and len({getattr(each, flag.name) for each in given}) < 2}
    assert unused <= {"leaving"}  # only a daemon sets that


@pytest.mark.parametrize("state", NodeState)
def test_each_state_of_a_node_is_reached(state):
    site = reached("running", NODE_STATES[state])
    assert node_state_of(site.world.daemons[1].pump.core.state, site.home) is state


@pytest.mark.parametrize("pause", [each for each in Pause if each not in UNPLAYED_PAUSES])
def test_each_pause_is_reached(pause):
    site = reached("running", "cut-off") if pause is Pause.CALL else reached(PAUSES[pause], "member")
    assert site.hypervisor.instances[cases.VM].as_observed().pause is pause


@pytest.mark.parametrize("state", shown_states())
def test_each_shown_state_of_a_vm_is_reached(state):
    core = reached(*SHOWN[state]).world.daemons[1].pump.core
    assert [each["state"] for each in core.list_vms(Selection(frozenset({cases.VM})))["vms"]] == [state]


def test_a_second_instance_freezes_the_vm():
    assert reached("frozen", "member").vms.newest().placements[cases.VM].frozen


def test_the_cases_that_once_broke_a_rule():
    chosen = list(map(cases.read, ONCE_WRONG))
    verdicts = play.verdicts(chosen)
    assert not {str(each): verdicts[each] for each in chosen if verdicts[each]}


def test_a_slice():
    assert not wrong(cases.every(SLICE))


@pytest.mark.long
@pytest.mark.parametrize("vm", cases.VM_STATES)
def test_a_state_of_a_vm(vm):
    chosen = [each for each in cases.every(SHARE) if each.vm == vm and str(each) not in STILL_WRONG]
    assert not wrong(chosen)


@pytest.mark.long
def test_the_known_limits():
    found = wrong(list(map(cases.read, STILL_WRONG)))
    assert {case: [each.text for each in findings] for case, findings in found.items()} == STILL_WRONG
