"""A node with many VMs writes and sends all definitions, but never requests more actions at once than a lane accepts."""

import hashlib

from corolistener.core.ledger.definitions import WORK_MOST, DefinitionStore
from corolistener.core.protocol.actions import Action, KeepDefinitions, Multicast, ReadDefinition
from corolistener.core.protocol.events import Defined, Outcome, Result
from corolistener.core.protocol.messages import Definition, DefinitionRequest, Definitions
from corolistener.core.protocol.outbox import Out
from corolistener.engine.lanes import MOST
from corolistener.ids import Instant, NodeId, VmName

NOW, RETRY_MS = Instant(1000), 30_000


def text(number: int) -> tuple[VmName, str, bytes]:
    words = f"<domain>{number}</domain>".encode()
    return VmName(f"v{number}"), hashlib.sha256(words).hexdigest(), words


def test_many_at_once_do_not_fill_the_lane_and_all_are_told() -> None:
    """Regression: a daemon with 100 VMs requested 100 writes at startup; 36 failed, and one definition was never sent."""
    definitions, out = DefinitionStore(), Out()
    for number in range(100):
        definitions.on_local_definition(Defined(*text(number)), out)
    waiting, told = list[Action](), set[VmName]()
    for _ in range(1000):
        definitions.send_and_retry_writes(NOW, out)
        waiting += out.take_actions()
        assert sum(not isinstance(each, Multicast) for each in waiting) <= 2 * WORK_MOST < MOST
        if not waiting:
            break
        match waiting.pop(0):
            case KeepDefinitions(ticket=ticket):
                assert definitions.on_action_finished(ticket, Outcome(Result.DONE), NOW, RETRY_MS, out)
            case ReadDefinition(ticket=ticket, name=name):
                number = int(name.removeprefix("v"))
                assert definitions.on_action_finished(ticket, Outcome(Result.DONE, text=text(number)[2]), NOW, RETRY_MS, out)
            case Multicast(message=Definition() as message):
                told.add(message.name)
                definitions.on_definitions_delivered(message, True, out)
            case Multicast(message=Definitions() as together):
                told.update(each.name for each in together.texts)
                definitions.on_definitions_delivered(together, True, out)
    assert not waiting
    assert len(definitions.on_disk) == len(told) == 100
    assert not definitions.to_multicast
    assert not definitions.unwritten


def test_many_requested_definitions_are_read_a_few_at_a_time() -> None:
    me = NodeId(1)
    keys = tuple(text(number)[:2] for number in range(100))
    definitions = DefinitionStore(on_disk=set(keys))
    out = Out()
    definitions.on_definition_request(DefinitionRequest(definitions=keys, of=me), me)
    definitions.send_and_retry_writes(NOW, out)
    definitions.send_and_retry_writes(NOW, out)
    assert [type(each) for each in out.take_actions()] == [ReadDefinition] * WORK_MOST
