"""The rule for a promotion (core/model/promotion), and the values that it works on."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from corolistener.core.model import databases, promotion
from corolistener.core.model.databases import Branch, Lineage, Server, Succession
from corolistener.core.model.promotion import Step

FIRST = (Branch(), Branch(2, 100, 10, "a"))
SECOND = (*FIRST, Branch(3, 500, 20, "b"))
DEAD = (*FIRST, Branch(3, 500, 15, "c"))
RECORD = Lineage("7", 1, FIRST)
LONG_AGO = promotion.STARTING_MS


def server(node: int, position: int = 0, history: databases.History = FIRST, **more: object) -> Server:
    state = databases.STANDBY if position else databases.ABSENT
    fields = {"state": state, "system": "7" if position else "", "history": history if position else ()} | more
    return Server(node, f"n{node}", f"10.0.0.{node}", position=position, replayed=position, **fields)  # type: ignore[arg-type]


def decide(me: Server, *others: Server, lineage: Lineage = RECORD, **more: object) -> tuple[Step, str]:
    return promotion.decide_next_step(me, Succession(me.node, lineage, others, **more))[:2]  # type: ignore[arg-type]


def test_the_master_fetches_from_a_standby_that_has_more() -> None:
    assert decide(server(2, 300), server(1), server(3, 400))[0] is Step.FETCH
    assert decide(server(2, 400), server(1), server(3, 400))[0] is Step.PROMOTE
    assert decide(server(2, 300), server(1), server(3, 900, SECOND))[0] is Step.FETCH


def test_the_later_promotion_wins_whatever_the_numbers_are() -> None:
    dead = (*FIRST, Branch(7, 500, 15, "c"))
    assert decide(server(2, 9000, dead), server(3, 600, SECOND))[0] is Step.REFUSE
    assert decide(server(3, 600, SECOND), server(2, 9000, dead))[0] is Step.PROMOTE


def test_two_branches_that_an_earlier_release_made_are_left_to_the_operator() -> None:
    one, other = (Branch(), Branch(2, 100)), (Branch(), Branch(2, 200))
    step, why = decide(server(2, 900, one), server(3, 300, other), lineage=Lineage("7"))
    assert (step, "unknown which is newer" in why) == (Step.WAIT, True)
    assert decide(server(3, 300, other), server(2, 900, one), lineage=Lineage("7", 3, other))[0] is Step.PROMOTE


def test_a_server_that_missed_the_last_promotion_waits_until_an_operator_accepts_the_loss() -> None:
    lineage = Lineage("7", 2, SECOND, position=2548)
    step, why = decide(server(1, 700), server(2), server(3, 400), lineage=lineage, waited_ms=LONG_AGO)
    assert (step, "n1 lacks at least 2 KiB" in why, promotion.OVERRULE in why) == (Step.WAIT, True, True)
    assert decide(server(1, 700), server(2), server(3, 400), lineage=lineage, overruled=True)[0] is Step.PROMOTE


def test_max_lag_bounds_an_asynchronous_failover() -> None:
    lineage = Lineage("7", 1, FIRST, position=900, floor=400)
    assert "max_lag" in decide(server(2, 399), server(1), lineage=lineage)[1]
    assert decide(server(2, 400), server(1), lineage=lineage)[0] is Step.PROMOTE


@pytest.mark.parametrize(
    ("state", "waited_ms", "step"),
    [
        (databases.UNKNOWN, promotion.SILENT_MS - 1, Step.WAIT),
        (databases.UNKNOWN, promotion.SILENT_MS, Step.PROMOTE),
        (databases.STARTING, promotion.SILENT_MS, Step.WAIT),
        (databases.STARTING, promotion.STARTING_MS, Step.PROMOTE),
        (databases.UNMANAGED, 0, Step.PROMOTE),
        (databases.FAILED, 0, Step.PROMOTE),
        (databases.NO_DATA, 0, Step.PROMOTE),
    ],
)
def test_an_asynchronous_promotion_waits_for_members_that_may_still_answer(state: str, waited_ms: int, step: Step) -> None:
    assert decide(server(2, 300), server(1), server(3, state=state), waited_ms=waited_ms)[0] is step


@pytest.mark.parametrize("state", [databases.ABSENT, databases.FAILED, databases.NO_DATA, databases.SILENT])
def test_a_synchronous_promotion_never_does_without_the_last_copy_of_a_commit(state: str) -> None:
    lineage, third = Lineage("7", 1, FIRST, sync=1), server(3, state=state)
    assert "only on n1, n3" in decide(server(2, 300), server(1), third, lineage=lineage, waited_ms=LONG_AGO)[1]
    assert decide(server(1, 300), server(2), third, lineage=lineage, waited_ms=LONG_AGO)[0] is Step.PROMOTE, "the last primary"
    out = decide(server(2, 300), server(1), third, lineage=lineage._replace(out=(3,)), waited_ms=LONG_AGO)[0]
    assert (out is Step.PROMOTE) is (state in (databases.ABSENT, databases.NO_DATA))


def test_a_removed_primary_still_counts_as_missing() -> None:
    lineage = Lineage("7", 1, FIRST, sync=1)
    assert decide(server(2, 300), server(3), lineage=lineage)[0] is Step.WAIT
    assert decide(server(2, 300), server(3, 200), lineage=lineage)[0] is Step.PROMOTE


def test_a_record_that_missed_a_promotion_excuses_no_node() -> None:
    lineage = Lineage("7", 1, FIRST, sync=1, out=(3,))
    assert decide(server(2, 600, SECOND), server(1), server(3), lineage=lineage)[0] is Step.WAIT


def test_an_empty_or_foreign_database_is_not_promoted() -> None:
    empty = server(2, 100, system="9", empty=True)
    assert decide(empty, server(1))[0] is Step.REFUSE
    assert decide(empty, server(1, 300), overruled=True)[0] is Step.REFUSE, "another member has the data"
    assert decide(empty, server(1), overruled=True)[0] is Step.PROMOTE
    assert decide(empty, server(1), lineage=Lineage(), waited_ms=LONG_AGO)[0] is Step.WAIT
    assert decide(empty, server(1, state=databases.SILENT, system="7"), lineage=Lineage())[0] is Step.REFUSE
    assert decide(empty, server(1, state=databases.NO_DATA), lineage=Lineage())[0] is Step.PROMOTE
    assert decide(server(1, 300), empty, lineage=Lineage())[0] is Step.PROMOTE


def test_a_term_is_higher_than_all_that_are_known() -> None:
    known = Succession(1, Lineage("7", 1, FIRST), (server(2, 600, DEAD),), term=3)
    assert promotion.next_term(server(1, 300), known) == 16
    assert promotion.next_term(server(1, 300), known._replace(term=99)) == 99


def test_values_survive_their_text_and_ignore_later_keys() -> None:
    known = Succession(1, Lineage("7", 1, SECOND, out=(3,)), (server(2, 600, streams=(databases.Stream("n", 1, 2),)),))
    assert databases.loads(databases.dumps(known), Succession()) == known
    assert databases.loads('{"node": 4, "later": [1]}', Lineage()) == Lineage(node=4)


@given(
    st.dictionaries(
        st.sampled_from(Server._fields),
        st.recursive(st.none() | st.integers() | st.text(max_size=3), lambda inner: st.lists(inner, max_size=2), max_leaves=3),
    )
)
def test_any_report_is_read_with_the_right_types(data: dict[str, object]) -> None:
    found = databases.loads(json.dumps(data), Server())
    assert [type(each) for each in found] == [type(each) for each in Server()]
