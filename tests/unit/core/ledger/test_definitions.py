"""The definition store: a node writes a definition before it sends it, and requests the definitions that it lacks."""

from corolistener.core.ledger.definitions import ASK_AGAIN_MS, ASK_MOST, TEXT_MOST, DefinitionStore
from corolistener.core.protocol.actions import KeepDefinitions, Multicast, ReadDefinition
from corolistener.core.protocol.events import Defined, DefinitionsListed, Outcome, Result
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.protocol.messages import Definition, DefinitionRequest
from corolistener.core.protocol.outbox import Out
from corolistener.ids import Instant, NodeId, VmName

ME, OWNER, THIRD, NOW = NodeId(1), NodeId(2), NodeId(3), Instant(1000)
NAME, SHA, TEXT = VmName("a"), "5ha", b"<domain/>"
KEY = (NAME, SHA)
DONE, FAILED = Outcome(Result.DONE, text=TEXT), Outcome(Result.FAILED, "no space left")


def written(definitions: DefinitionStore, out: Out, outcome: Outcome = DONE) -> None:
    """Finish the only action in `out`."""
    (action,) = out.take_actions()
    assert isinstance(action, KeepDefinitions | ReadDefinition)
    assert definitions.on_action_finished(action.ticket, outcome, NOW, 5000, out)


def test_it_is_written_then_read_then_told_and_counts_when_it_is_delivered() -> None:
    definitions, out = DefinitionStore(), Out()
    definitions.on_local_definition(Defined(NAME, SHA, TEXT), out)
    definitions.send_and_retry_writes(NOW, out)
    written(definitions, out)
    definitions.send_and_retry_writes(NOW, out)
    definitions.send_and_retry_writes(NOW, out)
    written(definitions, out)
    (said,) = out.take_actions()
    assert said == Multicast(Definition(NAME, SHA, TEXT))
    assert KEY not in definitions.replicated
    assert definitions.on_definitions_delivered(said.message, True, out)  # type: ignore[union-attr, arg-type]
    assert not definitions.on_definitions_delivered(said.message, True, out), "already known"  # type: ignore[union-attr, arg-type]
    definitions.send_and_retry_writes(NOW, out)
    assert out.take_actions() == []


def test_what_could_not_be_written_is_written_again_later() -> None:
    definitions, out = DefinitionStore(), Out()
    definitions.on_local_definition(Defined(NAME, SHA, TEXT), out)
    written(definitions, out, FAILED)
    assert [each.code for each in out.take_actions() if isinstance(each, Note)] == [NoteCode.DEFINITION]
    assert definitions.next_deadlines() == [Instant(NOW + 5000)]
    definitions.send_and_retry_writes(Instant(NOW + 4999), out)
    assert out.take_actions() == []
    definitions.send_and_retry_writes(Instant(NOW + 5000), out)
    written(definitions, out)
    assert definitions.on_disk == {KEY}


def test_what_cannot_be_read_is_not_there() -> None:
    definitions, out = DefinitionStore(), Out()
    definitions.on_definitions_listed(DefinitionsListed((KEY,)))
    definitions.on_definition_request(DefinitionRequest(THIRD, (KEY,)), ME)
    definitions.send_and_retry_writes(NOW, out)
    assert out.take_actions() == [], "the request was addressed to another node"
    definitions.on_definition_request(DefinitionRequest(ME, (KEY,)), ME)
    definitions.send_and_retry_writes(NOW, out)
    written(definitions, out, FAILED)
    assert [each.code for each in out.take_actions() if isinstance(each, Note)] == [NoteCode.DEFINITION]
    assert definitions.on_disk == set()
    assert not definitions.on_action_finished(out.new_ticket(), DONE, NOW, 5000, out)


def test_a_text_that_the_ring_does_not_carry_is_told_and_left() -> None:
    definitions, out = DefinitionStore(), Out()
    definitions.on_local_definition(Defined(NAME, SHA, b"x" * (TEXT_MOST + 1)), out)
    assert [type(each) for each in out.take_actions()] == [Note]
    assert definitions.to_multicast == set()


def test_who_lacks_something_asks_its_node_and_the_others_in_turn() -> None:
    definitions, out, now, asked = DefinitionStore(), Out(), NOW, []
    wanted = {(VmName(f"v{number}"), SHA): OWNER for number in range(ASK_MOST + 1)}
    for _ in range(6):
        definitions.request_missing(wanted, (ME, OWNER, THIRD), ME, now, out)
        definitions.request_missing(wanted, (ME, OWNER, THIRD), ME, Instant(now + 1), out)
        (said,) = out.take_actions()
        asked.append(said.message.of)  # type: ignore[union-attr]
        assert len(said.message.definitions) == ASK_MOST  # type: ignore[union-attr]
        now = Instant(now + ASK_AGAIN_MS)
    assert asked == [OWNER, OWNER, OWNER, THIRD, OWNER, OWNER]
    definitions.request_missing(wanted, (ME,), ME, now, out)
    definitions.request_missing({}, (ME, OWNER), ME, now, out)
    assert out.take_actions() == []


def test_what_was_on_its_way_when_the_ring_was_lost_is_told_again() -> None:
    definitions, out = DefinitionStore(on_disk={KEY}, on_its_way={KEY}), Out()
    definitions.requeue_in_flight()
    definitions.send_and_retry_writes(NOW, out)
    assert [type(each) for each in out.take_actions()] == [ReadDefinition]


def test_many_are_written_by_one_action_and_each_by_itself_when_that_failed() -> None:
    """If one definition in a batch cannot be written, the other definitions must still be written without delay."""
    definitions, out = DefinitionStore(), Out()
    texts = [Definition(VmName(f"v{number}"), SHA, TEXT) for number in range(4)]
    for each in texts:
        definitions.on_definitions_delivered(each, False, out)
    written(definitions, out)
    assert definitions.on_disk == {(VmName("v0"), SHA)}
    written(definitions, out, FAILED)
    for outcome in (FAILED, DONE, DONE):
        (action, *notes) = [each for each in out.take_actions() if not isinstance(each, Note)]
        assert isinstance(action, KeepDefinitions)
        assert not notes
        assert len(action.texts) == 1
        assert definitions.on_action_finished(action.ticket, outcome, NOW, 5000, out)
    assert definitions.on_disk == {(VmName(f"v{number}"), SHA) for number in (0, 2, 3)}
    assert set(definitions.failed) == {(VmName("v1"), SHA)}


def test_what_rows_name_is_missed_unless_it_is_here_or_on_its_way() -> None:
    definitions, out = DefinitionStore(on_disk={KEY}), Out()
    definitions.on_definitions_delivered(Definition(VmName("b"), SHA, TEXT), False, out)
    definitions.on_definitions_delivered(Definition(VmName("c"), SHA, TEXT), False, out)
    definitions.track_missing([KEY, (VmName("b"), SHA), (VmName("c"), SHA), (VmName("d"), SHA)])
    assert definitions.missing == {(VmName("d"), SHA)}
    assert definitions.next_deadlines() == [definitions.ask_at]
    definitions.on_definitions_delivered(Definition(VmName("d"), SHA, TEXT), False, out)
    assert not definitions.missing


def test_what_cannot_be_kept_is_remembered_until_it_can() -> None:
    definitions, out = DefinitionStore(), Out()
    for _ in range(2):
        definitions.on_local_definition(Defined(NAME, SHA, b"x" * (TEXT_MOST + 1)), out)
    assert list(definitions.refused) == [NAME]
    assert [each.code for each in out.take_actions() if isinstance(each, Note)] == [NoteCode.DEFINITION], (
        "the VM's node logs it once"
    )
    definitions.on_local_definition(Defined(NAME, SHA, TEXT), out)
    assert not definitions.refused
    written(definitions, out, FAILED)
    assert definitions.refused == {NAME: "no space left"}
    out.take_actions()
    definitions.send_and_retry_writes(Instant(NOW + 5000), out)
    written(definitions, out)
    assert not definitions.refused
