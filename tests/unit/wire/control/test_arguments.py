"""The control socket rejects an argument that cannot be encoded in a ring message, with a short one-line error."""

from typing import Any

import pytest

from corolistener.core.protocol.messages import TEXT_MOST
from corolistener.core.protocol.requests import StartRequest
from corolistener.coroconf.facts import VERSION_MAX
from corolistener.errors import RequestRefused
from corolistener.ids import VmName
from corolistener.wire.control.arguments import LIST_MOST, format_for_error, validate_arguments
from unit.daemon.parsed import parsed

HUGE = 99999999999999999999


def deep(levels: int) -> Any:
    value: Any = 1
    for _ in range(levels):
        value = [value]
    return value


def refused(verb: str, args: dict[str, Any]) -> str:
    with pytest.raises(RequestRefused) as found:
        parsed(verb, args)
    text = str(found.value)
    assert found.value.code in ("bad-request", "unknown-node")
    assert text.isprintable()
    assert len(text) < 200
    return text


@pytest.mark.parametrize(
    ("verb", "args"),
    [
        ("config-revert", {"version": HUGE}),
        ("config-revert", {"version": -1}),
        ("config-revert", {"version": VERSION_MAX + 1}),
        ("config-revert", {"version": 1.5}),
        ("config-revert", {"version": float("inf")}),
        ("config-revert", {"version": True}),
        ("config-revert", {"version": "7"}),
        ("config-revert", {}),
        ("config-push", {"text": "=a"}),
        ("config-push", {"text": 7}),
        ("config-push", {"text": "\ud800"}),
        ("config-push", {"text": "AAAA" * (TEXT_MOST // 3 + 1)}),
        ("node-add", {"address": "192.0.2.1", "id": HUGE}),
        ("node-add", {"address": "192.0.2.1", "priority": HUGE}),
        ("node-add", {"address": "192.0.2.1", "name": "n\0"}),
        ("node-add", {"address": "192.0.2.1", "name": "\ud800"}),
        ("node-add", {"address": "192.0.2.1\n", "name": "x"}),
        ("node-add", {"address": ["192.0.2.1"]}),
        ("node-add", {"address": "x" * 5000}),
        ("node-add", {"addresses": []}),
        ("node-add", {"addresses": "192.0.2.1"}),
        ("node-add", {"addresses": ["192.0.2.1", 2]}),
        ("node-add", {"addresses": [f"192.0.2.{each}" for each in range(1, 18)]}),
        ("node-add", {"addresses": ["192.0.2.1", "192.0.2.2"], "name": "x"}),
        ("node-add", {"addresses": ["192.0.2.1", "192.0.2.2"], "id": 7}),
        ("node-add", {"addresses": ["192.0.2.1", "192.0.2.2"], "address": "192.0.2.3"}),
        ("node-edit", {"id": 1, "name": {"a": "b"}}),
        ("node-edit", {"id": HUGE}),
        ("node-edit", {"id": 1, "priority": HUGE}),
        ("node-remove", {"id": HUGE}),
        ("vm-start", {"vm": "x" * 300}),
        ("vm-start", {"vm": "仮" * 86}),
        ("vm-start", {"vm": "x" * 3_000_000}),
        ("vm-start", {"vm": "\ud800"}),
        ("vm-start", {"vm": "a\0b"}),
        ("vm-start", {"vm": "web", "node": HUGE}),
        ("vm-set", {"vm": "web", "priority": HUGE}),
        ("vm-set", {"vm": "web", "nodes": [1] * (LIST_MOST + 1)}),
        ("vm-set", {"vm": "web", "nodes": deep(900)}),
        ("vm-set", {"vm": "web", "together": {"a": {"b": [["c"]]}}}),
        ("maintenance", {"node": HUGE, "on": True}),
        ("panic", {"reason": None}),
        ("panic", {"reason": 7}),
        ("fence", {"node": -1}),
        ("fence", {"node": 1, "x" * 500: 1}),
        ("fence", {"node": 1, "\ud800": 1}),
    ],
)
def test_refused_with_one_line(verb: str, args: dict[str, Any]) -> None:
    refused(verb, args)


def test_the_line_says_which_argument() -> None:
    assert refused("config-revert", {"version": HUGE}).startswith("config-revert: 'version': ")
    assert "version" in refused("config-revert", {"version": VERSION_MAX + 1})


@pytest.mark.parametrize(
    ("verb", "args", "named"),
    [
        ("vm-start", {}, "`vm`"),
        ("vm-move", {"vm": "web", "live": None}, "live: "),
        ("vm-set", {"vm": "web", "prefer": [{"node": 1, "score": 0}]}, "prefer[0].score: "),
        ("node-edit", {"id": 1, "replication": "\x1b" + "x" * 1000}, "replication: "),
    ],
)
def test_a_wrong_type_names_the_argument_and_the_manual(verb: str, args: dict[str, Any], named: str) -> None:
    line = refused(verb, args)
    assert named in line
    assert line.endswith("see corolistener-json(7)")


def test_what_can_be_carried_is_let_through() -> None:
    validate_arguments("config-push", {"text": "AAAA" * 1000})
    validate_arguments("vm-set", {"vm": "仮想" * 30, "nodes": [1, 2], "together": ["a"], "managed": True, "order": None})
    assert parsed("vm-start", {"vm": "仮" * 85}) == StartRequest(VmName("仮" * 85))


def test_shown_is_short_and_printable() -> None:
    assert format_for_error("\ud800\n") == "'\\ud800\\n'"
    assert len(format_for_error("x" * 10_000)) < 80
