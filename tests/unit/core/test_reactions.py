"""Tests that every fact has a handler, and that no caller discards the facts that a function yields."""

import ast
from pathlib import Path
from typing import get_args

import corolistener.core
from corolistener.core.membership.facts import Fact
from corolistener.core.outcomes import OWNERS
from corolistener.core.protocol.outbox import Owner
from corolistener.core.reactions import REACTIONS

SOURCES = [
    (path.stem, ast.parse(path.read_text(encoding="utf-8"))) for path in Path(corolistener.core.__file__).parent.rglob("*.py")
]


def test_every_fact_has_its_rooms() -> None:
    assert set(REACTIONS) == set(get_args(Fact))


def test_every_owner_of_a_ticket_gets_its_outcome() -> None:
    assert set(OWNERS) == set(Owner)


def test_no_facts_are_dropped() -> None:
    """A function that yields facts runs only when a caller iterates over it. So a plain call is a bug."""
    functions = [each for _, source in SOURCES for each in ast.walk(source) if isinstance(each, ast.FunctionDef)]
    finders = {each.name for each in functions if _yields_facts(each)}
    assert {"end_lease", "run_election", "on_ring_changed"} <= finders
    method_finders = {each.name for each in functions if _yields_facts(each) and each.args.args[0].arg == "self"}
    namesakes = {
        (module, each.name)
        for module, source in SOURCES
        for each in source.body
        if isinstance(each, ast.FunctionDef) and not _yields_facts(each)
    }
    dropped = []
    for module, source in SOURCES:
        for each in ast.walk(source):
            if not (isinstance(each, ast.Expr) and isinstance(each.value, ast.Call)):
                continue
            owner, _, name = _shown(each.value.func).rpartition(".")
            candidates = method_finders if "." in owner else finders
            if name in candidates and (owner or module, name) not in namesakes:
                dropped.append(f"{module}: {name}")
    assert not dropped


def _yields_facts(function: ast.FunctionDef) -> bool:
    return _shown(function.returns) == "Facts"


def _shown(node: ast.expr | None) -> str:
    return "" if node is None else ast.unparse(node)
