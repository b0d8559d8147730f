"""Tests that every fact has a handler, and that no caller discards the facts that a function yields."""

import ast
from pathlib import Path
from typing import get_args

import corolistener.core
from corolistener.core.membership.facts import Fact
from corolistener.core.outcomes import OWNERS
from corolistener.core.protocol.outbox import Owner
from corolistener.core.reactions import REACTIONS

SOURCES = [ast.parse(path.read_text(encoding="utf-8")) for path in Path(corolistener.core.__file__).parent.rglob("*.py")]


def test_every_fact_has_its_rooms() -> None:
    assert set(REACTIONS) == set(get_args(Fact))


def test_every_owner_of_a_ticket_gets_its_outcome() -> None:
    assert set(OWNERS) == set(Owner)


def test_no_facts_are_dropped() -> None:
    """A function that yields facts runs only when a caller iterates over it. So a plain call is a bug."""
    nodes = [node for source in SOURCES for node in ast.walk(source)]
    finders = {each.name for each in nodes if isinstance(each, ast.FunctionDef) and _shown(each.returns) == "Facts"}
    assert {"end_lease", "run_election", "on_ring_changed"} <= finders
    called = [each.value.func for each in nodes if isinstance(each, ast.Expr) and isinstance(each.value, ast.Call)]
    assert not [name for each in called if (name := _shown(each).rpartition(".")[2]) in finders]


def _shown(node: ast.expr | None) -> str:
    return "" if node is None else ast.unparse(node)
