"""Daemons that are too old to be members. tests/scenarios/too-old has the stories."""

import subprocess
import sys
from dataclasses import replace

import pytest
from released import trees

from corolistener.core.membership.processes import Processes
from corolistener.core.model.config import ConfigId
from corolistener.core.model.levels import FIRST, OLDEST_MEMBER, PROTOCOL
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.protocol.events import Delivered, Departure, GroupChanged
from corolistener.core.protocol.messages import Absent, Committed, DutiesReleased, Farewell, Heartbeat, Hello, RequestForwarded
from corolistener.core.protocol.outbox import Out
from corolistener.core.protocol.requests import ForgetRequest
from corolistener.errors import PeerError
from corolistener.sim.runs.script import Teller
from corolistener.wire import ring as wire

ME, OTHER = 1, 2
OWN_PID, PID, NEXT_PID = 10, 20, 21
RING = RingId(8, ME)
FILE = ConfigId(1, "")
HELLO = Hello(RING, (ME, OTHER), "boot", "run", Epoch(), FILE, FILE, (), protocol=PROTOCOL)
BEAT = Heartbeat(RING, 1, protocol=PROTOCOL)
OTHERS = (Absent(RING, ME), Committed(FILE, FILE, ()), Farewell(), DutiesReleased(), RequestForwarded(1, ForgetRequest("a")))
PREVIOUS = """
import sys
from corolistener.wire import ring
plain, hidden = map(bytes.fromhex, sys.argv[1:])
message = ring.decode(plain, 2)
print(ring.hide(message).hex())
try:
    print(ring.decode(hidden, 2) == message)
except ring.PeerError:
    print(False)
"""


def joined(*pids: int) -> Processes:
    processes = Processes(ME, OWN_PID)
    there = ((ME, OWN_PID), *((OTHER, pid) for pid in pids))
    processes.to_node_events(GroupChanged((ME, OTHER), (ME, OTHER), (), there), Out())
    return processes


def passed_on(processes: Processes, messages, pid: int = PID) -> list:
    return [each.message for message in messages for each in processes.to_node_events(Delivered(OTHER, message, pid), Out())]


def played(*commands: str) -> Teller:
    teller = Teller()
    teller.play(list(commands))
    return teller


def state(teller: Teller, node: int):
    return teller.w.daemons[node].pump.core.state


@pytest.mark.parametrize("level", [FIRST, OLDEST_MEMBER - 1])
def test_only_the_hellos_of_an_old_daemon_are_read(level):
    hello, beat = replace(HELLO, protocol=level), replace(BEAT, protocol=level)
    processes = joined(PID)
    assert passed_on(processes, [*OTHERS[:2], hello, beat, *OTHERS, hello]) == [hello, hello]
    assert processes.too_old == {OTHER: level}


def test_a_heartbeat_shows_an_old_daemon_before_its_hello():
    processes = joined(PID)
    assert passed_on(processes, [replace(BEAT, protocol=FIRST), *OTHERS]) == []
    assert processes.too_old == {OTHER: FIRST}


def test_the_previous_release_is_heard():
    messages = [replace(HELLO, protocol=OLDEST_MEMBER), replace(BEAT, protocol=OLDEST_MEMBER), *OTHERS]
    assert passed_on(joined(PID), messages) == messages


def test_the_upgraded_daemon_is_heard_before_the_old_one_has_left():
    processes = joined(PID, NEXT_PID)
    passed_on(processes, [replace(HELLO, protocol=FIRST)])
    assert passed_on(processes, [HELLO, BEAT], NEXT_PID) == [HELLO, BEAT]
    assert processes.too_old == {}


def test_an_old_daemon_is_forgotten_when_it_leaves():
    processes = joined(PID)
    passed_on(processes, [replace(HELLO, protocol=FIRST)])
    processes.to_node_events(GroupChanged((ME,), (), ((OTHER, Departure.PROCDOWN),), ((ME, OWN_PID),)), Out())
    assert processes.old_levels == {}


@pytest.mark.parametrize("message", [HELLO, BEAT, *OTHERS])
def test_a_member_reads_a_hidden_message(message):
    assert wire.decode(wire.hide(message), OTHER) == message


@pytest.mark.parametrize("message", [BEAT, *OTHERS[1:]])
def test_the_previous_release_cannot_use_a_hidden_message_but_its_own_is_read(message):
    source = trees.tree(trees.oldest_member()) or pytest.skip("this checkout has no history")
    words = [sys.executable, "-c", PREVIOUS, wire.encode(message).hex(), wire.hide(message).hex()]
    hidden, usable = subprocess.check_output(words, cwd=source, env={"PYTHONPATH": source}, text=True).split()
    assert wire.decode(bytes.fromhex(hidden), OTHER) == message
    assert usable == "False"


def test_an_older_daemon_can_use_only_hellos_and_absences():
    assert wire.decode_unhidden(wire.hide(OTHERS[0]), OTHER) == Absent(RING, ME)
    assert wire.decode_unhidden(wire.hide(HELLO), OTHER) == HELLO
    assert wire.decode_unhidden(wire.hide(BEAT), OTHER).ring != RING
    for message in OTHERS[1:]:
        with pytest.raises(PeerError):
            wire.decode_unhidden(wire.hide(message), OTHER)


def test_an_old_daemon_stores_nothing_of_the_ledger():
    teller = played("nodes 3", "boot", "settle")
    before = state(teller, 3).replica.version
    teller.play(["install 9 n3", "advance 3s"])
    assert state(teller, 3).replica.version == before < state(teller, 1).replica.version


def test_a_daemon_that_follows_an_old_one_confirms_no_lease():
    teller = played("nodes 3", "install 10 n2", "boot", "settle", "install 9 n3", "advance 10s")
    assert [state(teller, node).lease.ends is not None for node in (1, 2, 3)] == [False, True, True]


def test_a_readmitted_daemon_learns_what_was_hidden_in_that_round():
    teller = played("nodes 5", "install 10 n4", "boot", "settle", "install 9 n5", "advance 2s")
    teller.play(["sigstop n5", "install 11 n3", "advance 1s"])
    before = state(teller, 1).group.peers[2].file
    assert 2 in state(teller, 1).group.said
    teller.play(["hand-edit n2", "disk n2 full", "advance 3s"])
    assert state(teller, 4).group.peers[2].file == state(teller, 1).group.peers[2].file != before


@pytest.mark.parametrize(("nodes", "old"), [(3, "n3"), (4, "n2"), (5, "n1")])
def test_the_rounds_end_whatever_an_old_daemon_has_missed(monkeypatch, nodes, old):
    """The old daemon cannot read the Absent about itself, so it ends that round after the members."""
    hide = wire.hide
    unreadable = wire.MAGIC + bytes((wire.VERSION, wire.HIDDEN))
    monkeypatch.setattr(wire, "hide", lambda each: unreadable + hide(each)[3:] if isinstance(each, Absent) else hide(each))
    restarted = "n2" if old == "n3" else "n3"
    teller = played(f"nodes {nodes}", "boot", "settle", f"install 9 {old}", "advance 2s")
    teller.play([f"sigstop {old}", f"install 11 {restarted}", "advance 3s"])
    log = teller.play([f"sigcont {old}", "advance 2s"])
    last_round = state(teller, int(restarted[1])).group.round_since
    log += teller.play(["advance 4s"])
    assert state(teller, int(restarted[1])).group.round_since == last_round
    assert not [line for line in log if "absent" in line or "lease-ended" in line.removeprefix(f"{old} lease-ended")]
