"""Tests when the operator gets a reply to `panic` and `fence --confirm`."""

from dataclasses import replace

from corolistener.core.model.config import ProofKind
from corolistener.core.model.rows import Known, Rows
from corolistener.core.operators import ledger_requests
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.events import AlarmAsked, ConfirmAsked
from corolistener.ids import Instant, NodeId
from unit.core.test_invariants import acting_master

NOW, LOST = Instant(1000), NodeId(9)


def test_a_confirmation_waits_for_its_proof_if_an_agent_failed_on_a_node_without_vms() -> None:
    s = acting_master().state
    s.group.joined, s.replica.committed = True, s.replica.version.index
    s.replica.ledger.apply_rows(Rows(known=(Known(LOST, "boot", 5000, 2000),)))
    s.group.peers[s.me] = replace(s.group.peers[s.me], unfenced=((LOST, "no route"),))
    ledger_requests.on_request(s, ConfirmAsked(1, LOST, "root"), NOW)
    assert ledger_requests.answer_finished_requests(s, NOW) == [NOW + ledger_requests.WAIT_MS]


def test_a_confirmation_is_refused_if_the_settings_do_not_accept_it() -> None:
    s = acting_master().state
    s.group.joined, s.config = True, replace(s.config, vms=replace(s.config.vms, proofs=(ProofKind.FAREWELL,)))
    s.replica.ledger.apply_rows(Rows(known=(Known(LOST, "boot", 5000, 2000),)))
    ledger_requests.on_request(s, ConfirmAsked(1, LOST, "root"), NOW)
    answer = s.out.take_actions()[-1]
    assert isinstance(answer, Answer)
    assert answer.code == "refused"
    assert "[fencing] proofs" in dict(answer.fields)["why"]


def test_a_core_that_breaks_answers_after_it_has_released_everything() -> None:
    core = acting_master()
    core.state.group.joined = True
    ledger_requests.on_request(core.state, AlarmAsked(1, False, "smoke", "now"), NOW)
    assert core.enter_broken_mode()[-1] == Answer(1, True, "ok", (("pending", "True"),))


def test_a_core_that_breaks_answers_orders_and_changes_and_refuses_new_requests() -> None:
    core = acting_master()
    core.state.requests.asked.until[1] = core.state.changes.requests.until[2] = NOW
    actions = [*core.enter_broken_mode(), *core.step(AlarmAsked(3, False, "smoke", "now"), NOW)]
    answers = [(each.request, each.code) for each in actions if isinstance(each, Answer)]
    assert answers == [(1, "broken"), (2, "broken"), (3, "refused")]
