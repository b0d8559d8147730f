"""Remedies that once were wrong, and the operator's eye for a wrong one (testing.md#the-simulator)."""

import pytest
from searches.sequences import events, remedies
from searches.sequences.judge import Judge
from searches.sequences.play import told
from searches.sequences.room import Room, Timers

from corolistener.core.model import needs
from corolistener.core.model.ties import Tie, TieCause
from corolistener.core.operators import start_requests
from corolistener.sim.machine.instances import with_disks
from corolistener.sim.world.options import parse_vm

ONCE_WRONG = [
    "third-mirrored: n2 daemon-dies, +n3 drained, n1 shuts-down",
    "three: n1 drained, n1 daemon-dies, n2 dies",
    "pair-mirrored: n1 disk-fails, n2 daemon-dies, n2 dies",
    "third-mirrored: n1 dies, +n3 daemon-dies",
    "pair-mirrored: n1 dies, +nas-long",
]
DISK = "/var/lib/libvirt/images/db.qcow2"


@pytest.mark.long
@pytest.mark.parametrize("text", ONCE_WRONG)
def test_a_sequence_whose_remedy_once_failed(text):
    room, _ = told(events.read(text), 6)
    ending = remedies.end_with_remedies(room)
    assert ending.down
    assert not ending.wrong


def test_a_vm_whose_local_disk_is_gone_runs_after_the_advised_start():
    room = Room("pair", Timers.divided(6), Judge)
    vm = needs.with_ties(parse_vm("db", ["memory=1G"]), [Tie(needs.LOCAL_DISK, TieCause.PLACE, DISK)])
    room.world.vm_world.create_vm_by_hand(with_disks(vm), 2)
    room.advance(10_000)
    operator = remedies.Operator(room, 1)
    assert operator.type("vm stop db --force").status == 0
    room.teller.play(["hang n2 vm-start-fails"])
    failed = operator.type("vm start db")
    assert failed.status == 1
    for text in (failed.text, operator.type("status").text):
        assert (
            f"it needs its local disk {DISK} on n2: if the disk is missing, correct the definition with `virsh edit db`" in text
        )
        assert "bring n2 back" not in text
    room.teller.play(["works n2 vm-start-fails"])
    assert [each.command for each in remedies.advice_in(failed.text)] == ["vm start db"]
    assert operator.type("vm start db").status == 0
    assert room.world.vm_world.executions.now["db"]


def operator_beside_a_dead_host():
    """The watchdog's timeout is far away, so only the operator can end the wait."""
    room = Room("three", Timers.divided(1), Judge)
    room.advance(5000)
    room.begin(events.Event("dies", 2))
    room.advance(10_000)
    return remedies.Operator(room, 1)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(remedies, "PATIENCE_MS", 3000)


def test_the_advice_of_status_starts_the_vms():
    room, _ = told(events.read("pair-isolating: n1 dies, n2 dies, n1 boots"), 6)
    assert room.referee.down() == ["v1", "v2"]
    assert not remedies.end_with_remedies(room).wrong
    assert not room.referee.down()


@pytest.mark.parametrize(
    ("advice", "finding"),
    [
        ("`corolistener arm`", "v2 still waits after `arm`"),
        ("`corolistener fence n2`", "`fence n2` fails"),
        ("alas", "names no way"),
    ],
)
def test_a_wrong_advice_of_status_is_found(monkeypatch, impatient, advice, finding):
    monkeypatch.setattr(remedies.Operator, "_read_about", lambda *_: advice)
    operator = operator_beside_a_dead_host()
    (found,) = operator.judge_status(operator.room.referee.down)
    assert finding in found


@pytest.mark.parametrize(
    ("advice", "finding"),
    [("`corolistener arm`", "and again after `arm`"), ("`corolistener fence --confirm`", "`fence --confirm` fails")],
)
def test_a_wrong_advice_of_a_refusal_is_found(monkeypatch, impatient, advice, finding):
    monkeypatch.setattr(start_requests, "_advice_without_proof", lambda *_: advice)
    (found,) = operator_beside_a_dead_host().judge_refusal("vm start v2 --on n3")
    assert finding in found


def test_the_advice_of_a_refusal_lets_the_command_succeed():
    operator = operator_beside_a_dead_host()
    assert "`corolistener fence --confirm n2`" in operator.type("vm start v2 --on n3").text
    assert operator.judge_refusal("vm start v2 --on n3") == []
