"""The journal's codec: every value of the core's types decodes to an equal value, and no other type is built."""

import copy
import dataclasses
import json
from enum import Enum
from typing import Any, get_args

import pytest
from gate import examples
from hypothesis import given, settings
from hypothesis import strategies as st
from support.ring_messages import ANY

from corolistener.core.model.last_seen import LastSeen
from corolistener.core.protocol import actions, events
from corolistener.core.state import State
from corolistener.errors import ConfigError
from corolistener.ids import NodeId
from corolistener.sim.runs.cluster import build_world
from corolistener.sim.world.world import World
from corolistener.wire import values


def _roundtrip(value: Any) -> Any:
    return values.unpack(values.load_line(values.dump_line(value), "journal", 1))


def _vocabulary() -> list[type[Any]]:
    return [*get_args(events.Event), *get_args(actions.Action), events.Outcome, State]


@settings(max_examples=examples(100), deadline=None)
@given(ANY, st.integers(1, 9))
def test_messages(message: Any, sender: int) -> None:
    for value in (message, events.Delivered(NodeId(sender), message), actions.Multicast(message)):
        assert _roundtrip(value) == value


@pytest.mark.parametrize("kind", _vocabulary(), ids=lambda kind: kind.__name__)
def test_every_type_of_the_vocabulary_is_known(kind: type[Any]) -> None:
    assert values._core_types_by_name()[kind.__name__] is kind


def test_names_are_unique() -> None:
    """A journal stores only the name of a type."""
    found: dict[str, type[Any]] = {}
    for module in values.import_core_modules():
        for name, value in vars(module).items():
            if isinstance(value, type) and (dataclasses.is_dataclass(value) or issubclass(value, Enum)):
                assert found.setdefault(name, value) is value


@pytest.fixture(scope="module")
def lived() -> World:
    w = build_world([50, 40, 30], seed=3)
    for node in w.machines:
        w.power_on(node)
    w.pass_time(3000)
    w.power_off(NodeId(1))
    w.pass_time(9000)
    return w


def test_everything_that_happened_and_was_done(lived: World) -> None:
    for daemon in lived.daemons.values():
        for entry in daemon.pump.journal.newer.entries:
            assert _roundtrip(entry.event) == entry.event
            assert _roundtrip(entry.actions) == entry.actions


def test_a_state_comes_back_and_lives_on(lived: World) -> None:
    for daemon in lived.daemons.values():
        state = daemon.pump.core.state
        again = _roundtrip(copy.deepcopy(state))
        assert again == state
        assert _types_within(again) == _types_within(state)


def _without_field_names(key: Any) -> Any:
    """Return a last seen value with plain tuples, as a journal stores it. A key is only compared, so it needs no names."""
    if isinstance(key, tuple):
        return tuple(map(_without_field_names, key))
    if isinstance(key, list):
        return list(map(_without_field_names, key))
    return key


def _types_within(value: Any) -> Any:
    """Return the types inside a value. Equality alone does not distinguish a list from a tuple inside a field."""
    if isinstance(value, LastSeen):
        return type(value), _types_within(_without_field_names(value.value))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return type(value), [(f.name, _types_within(getattr(value, f.name))) for f in dataclasses.fields(value)]
    if isinstance(value, dict):
        return dict, [(_types_within(key), _types_within(each)) for key, each in value.items()]
    if isinstance(value, list | tuple):
        return type(value), [_types_within(each) for each in value]
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(str, value))
    return type(value)


_plain = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=10),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["!", "v", "a", "ring"]), inner, max_size=3),
    max_leaves=12,
)


_names = st.sampled_from([*values._core_types_by_name(), "set", "dict", "bytes"])
_named = st.builds(lambda name, v: {"!": name, "v": v}, _names, _plain)


@settings(max_examples=examples(200), deadline=None)
@given(_plain | _named)
def test_alien_lines_are_refused_or_values(data: Any) -> None:
    """A line that is not valid raises only a ConfigError with the number of the line."""
    try:
        values.load_line(json.dumps(data), "journal", 3)
    except ConfigError as refused:
        line = refused.line
    else:
        return
    assert line == 3


@pytest.mark.parametrize("value", [1.5, object(), {1: object()}, int])
def test_what_is_no_value_of_the_core_is_not_packed(value: Any) -> None:
    with pytest.raises(TypeError):
        values.pack(value)


def test_nothing_but_the_cores_own_types_is_built() -> None:
    for name in ("Path", "os.system", "Any", "object", "Core"):
        with pytest.raises(ValueError, match="not a type of the core"):
            values.unpack({"!": name, "v": "x"})
