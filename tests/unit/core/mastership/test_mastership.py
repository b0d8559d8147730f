"""Elections: all members agree at the same position in the message order, and a new master voids pending readmissions."""

from dataclasses import replace

from corolistener.core import reactions
from corolistener.core.fencing.evidence import Attempt
from corolistener.core.mastership import mastership
from corolistener.core.membership.formation import Peer
from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.model.lifecycle import Mode
from corolistener.ids import NodeId, Ticket
from unit.core.test_invariants import FILE, ME, NOW, OTHER, acting_master

REPLICA, THIRD = OTHER, NodeId(3)


def test_the_result_of_an_election_is_stable() -> None:
    """A hand-edited file is tolerated only on the current master, so a change of master changes the candidates.

    Members run elections at different moments, so a second change would make them disagree temporarily.
    """
    s = acting_master().state
    s.elected.database, s.elected.master, s.role.acting = True, REPLICA, False
    s.group.ring_nodes = s.group.members = (ME, REPLICA, THIRD)
    s.group.peers[THIRD] = Peer("boot-3", "run-3", FILE)
    s.group.peers[REPLICA] = replace(s.group.peers[REPLICA], file=ConfigId(FILE.version, "edited"))
    s.in_force.nodes = (
        NodeEntry(ME, priority=50, replication=False),
        NodeEntry(REPLICA, priority=10, replication=True),
        NodeEntry(THIRD, priority=30),
    )
    step = s.group.epoch.step
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert (s.elected.master, s.group.epoch.step) == (THIRD, step + 1)
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert (s.elected.master, s.group.epoch.step) == (THIRD, step + 1)


def test_verdicts_on_their_way_are_void_when_the_master_changes() -> None:
    s = acting_master().state
    s.role.verdicts.add(OTHER)
    s.in_force.nodes = (NodeEntry(ME, priority=10), NodeEntry(OTHER, priority=50))
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert s.elected.master == OTHER
    assert not s.role.verdicts


def test_what_a_former_process_left_is_let_go_as_soon_as_it_is_clear_who_is_master() -> None:
    core = acting_master()
    s = core.state
    s.mode, s.role.acting, s.elected.master = Mode.ADOPTING, False, OTHER
    assert mastership._may_end_adopting(s, NOW), "another node is master"
    s.elected.master = None
    assert not mastership._may_end_adopting(s, NOW)
    s.adopt_until = NOW
    assert mastership._may_end_adopting(s, NOW), "the wait for a master has timed out"
    s.adopt_until, s.quorum.quorate = None, False
    assert mastership._may_end_adopting(s, NOW), "this partition has no quorum"


def test_nobody_is_admitted_while_an_agent_is_at_work_on_it() -> None:
    s = acting_master().state
    assert mastership._may_be_readmitted(s, OTHER)
    s.fencing.attempts[OTHER] = Attempt("boot-2", Ticket(7))
    assert not mastership._may_be_readmitted(s, OTHER)


def test_the_first_master_of_a_start_stays_the_first_while_nobody_takes_over() -> None:
    """The cluster's first master keeps that status if it briefly loses corosync. A node that takes over does not inherit it."""
    s = acting_master().state
    s.elected.starting, s.elected.master, s.role.acting = True, None, False
    s.in_force.nodes = (NodeEntry(ME, priority=50), NodeEntry(OTHER, priority=10))
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert (s.elected.master, s.elected.first) == (ME, ME)
    s.elected.starting, s.elected.master = False, None
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert (s.elected.master, s.elected.first) == (ME, ME)
    s.in_force.nodes = (NodeEntry(ME, priority=10), NodeEntry(OTHER, priority=50))
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert (s.elected.master, s.elected.first) == (OTHER, 0)


def test_a_start_goes_on_while_no_master_can_act() -> None:
    """The only daemon in a quorate ring is elected but cannot act without a majority, so cluster startup is not finished."""
    s = acting_master().state
    s.elected.starting, s.elected.master, s.role.acting, s.standing.epoch = True, None, False, s.group.epoch
    s.quorum.votes, s.quorum.needed = {ME: 1, OTHER: 1, THIRD: 1}, 3
    s.in_force.nodes = (NodeEntry(ME, priority=50), NodeEntry(OTHER, priority=10))
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert s.elected.starting
    s.quorum.needed = 2
    reactions.dispatch_facts(s, mastership.run_election(s), NOW)
    assert not s.elected.starting
