"""Tests the detection of settings that differ between members (core/mastership/differences)."""

from dataclasses import replace

import pytest

from corolistener.core.mastership.differences import Difference, find_setting_differences, log_differences
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.runs.script import Teller

N1, N2 = NodeId(1), NodeId(2)
Said = tuple[tuple[str, str], ...]


def state(here: Said, there: Said) -> State:
    """Return the state of node 1 in a two-node cluster, with the settings that each node has announced."""
    teller = Teller()
    teller.play(["nodes 2", "boot", "settle"])
    s = teller.w.daemons[N1].pump.core.state
    s.config = replace(s.config, relied_on=here)
    s.group.peers[N2] = replace(s.group.peers[N2], relied_on=there)
    return s


VERSION = ("version", "1")


@pytest.mark.parametrize(
    ("here", "there", "found"),
    [
        ((VERSION,), (VERSION,), []),
        ((VERSION,), (), []),
        ((), (VERSION,), [("version", "default", "1")]),
        ((VERSION, ("vms.manage", "all")), (VERSION,), [("vms.manage", "all", "default")]),
        ((VERSION,), (VERSION, ("vms.manage", "all")), [("vms.manage", "default", "all")]),
        ((VERSION, ("a.b", "1")), (("version", "2"), ("a.b", "2")), [("a.b", "1", "2"), ("version", "1", "2")]),
    ],
)
def test_what_differs(here: Said, there: Said, found: list[tuple[str, str, str]]) -> None:
    """A node that announces no settings has an older version: no difference is reported."""
    assert list(find_setting_differences(state(here, there))) == [
        Difference(node=N2, setting=key, here=ours, there=theirs) for key, ours, theirs in found
    ]


def test_a_difference_is_told_once_and_again_when_it_is_another_one() -> None:
    s = state((VERSION,), (("version", "2"),))
    told = Note(NoteCode.SETTINGS_DIFFER, (("node", "2"), ("why", "version is 2 there and 1 here")))
    log_differences(s)
    log_differences(s)
    assert s.out.take_actions() == [told]
    s.group.peers[N2] = replace(s.group.peers[N2], relied_on=(VERSION,))
    log_differences(s)
    assert s.out.take_actions() == []
    s.group.peers[N2] = replace(s.group.peers[N2], relied_on=(("version", "2"),))
    log_differences(s)
    assert s.out.take_actions() == [told]
