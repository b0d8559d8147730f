"""Every object in `State` belongs to one room of the core. Other rooms read it, and change it only by calling its methods.

A change is found by its form: `s.<object>...<field> = value`, `del`, or a call that changes a container in place, also through
a local name such as `vms = s.instances`.
"""

import ast
import dataclasses
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.core.state import State
from corolistener.core.vms.parts.failures import Failures
from corolistener.core.vms.parts.move import Move
from corolistener.core.vms.parts.pause import PauseState

CORE = Path(__file__).resolve().parents[2] / "corolistener" / "core"
OWNERS = {
    "membership": {"group", "processes", "quorum", "recount", "lease", "standing", "connectivity", "uplink", "bad"},
    "disk": {"disk", "arbiter"},
    "ledger": {"replica", "definitions"},
    "mirrors": {"mirrors"},
    "fencing": {"fencing", "hearings"},
    "configuration": {"in_force", "changes", "transaction", "local_file", "shared"},
    "vms": {"instances", "storages", "volumes", "belongings", "locks", "watchdog", "isolation", "departure"},
    "mastership": {"elected", "holders", "keeper", "role", "duties", "standby", "databases", "delegation", "ability"},
    "recovery": {"arming", "planning"},
    "hold": {"hold"},
    "xapi": {"xapi", "guard"},
    "operators": {"requests"},
    "drill": {"drill"},
    "status": {"remind_at"},
    "machine": {"config", "pace", "adopt_until"},
    "": {"out", "mode", "why_not"},
}
"""Room -> fields of `State`. Every room may write to `out`, and change `mode` with its reason."""
CHANGING = {"add", "append", "clear", "discard", "extend", "insert", "pop", "popitem", "remove", "setdefault", "update"}


def _path(node: ast.expr, names: dict[str, list[str]]) -> list[str]:
    """Return ["s", "lease", "ends"] for `s.lease.ends`, also through subscripts and the local `names`."""
    parts: list[str] = []
    while isinstance(node, ast.Attribute | ast.Subscript):
        if isinstance(node, ast.Attribute):
            parts.append(node.attr)
        node = node.value
    path = [*names.get(node.id, [node.id]), *parts[::-1]] if isinstance(node, ast.Name) else []
    return ["s", *path[2:]] if path[:2] == ["self", "state"] else path


def _each(target: ast.expr, value: ast.expr | None) -> Iterator[tuple[ast.expr, ast.expr | None]]:
    """Yield the pairs of an assignment: `a, b = c, d` has two."""
    if isinstance(target, ast.Tuple):
        values = value.elts if isinstance(value, ast.Tuple) else [None] * len(target.elts)
        yield from zip(target.elts, values, strict=True)
    else:
        yield target, value


def _changes(function: ast.FunctionDef) -> Iterator[tuple[int, list[str]]]:
    """Yield line and path of everything that a function changes in place."""
    names: dict[str, list[str]] = {}
    for node in sorted(ast.walk(function), key=lambda each: getattr(each, "lineno", 0)):
        pairs: list[tuple[ast.expr, ast.expr | None]] = []
        match node:
            case ast.Assign(targets=targets, value=value):
                pairs = [pair for target in targets for pair in _each(target, value)]
            case ast.AugAssign(target=target):
                pairs = [(target, None)]
            case ast.Delete(targets=targets):
                pairs = [(target, None) for target in targets]
            case ast.Call(func=ast.Attribute(value=value, attr=name)) if name in CHANGING:
                yield node.lineno, _path(value, names)
        for target, value in pairs:
            if isinstance(target, ast.Name):
                names[target.id] = _path(value, names) if isinstance(value, ast.Attribute | ast.Subscript) else []
            else:
                yield node.lineno, _path(target, names)


def test_every_field_has_an_owner() -> None:
    assert {each.name for each in dataclasses.fields(State)} == set().union(*OWNERS.values())


@pytest.mark.parametrize("path", sorted(CORE.rglob("*.py")), ids=lambda path: str(path.relative_to(CORE)))
def test_a_room_changes_only_its_own_data(path: Path) -> None:
    room = path.relative_to(CORE).parts[0].removesuffix(".py").replace("steps", "machine")
    foreign = set().union(*(fields for owner, fields in OWNERS.items() if owner not in (room, "")))
    functions = [each for each in ast.walk(ast.parse(path.read_text())) if isinstance(each, ast.FunctionDef)]
    changes = [(line, names) for function in functions for line, names in _changes(function)]
    assert not [(line, ".".join(names)) for line, names in changes if names[:1] == ["s"] and foreign & set(names[1:2])]


def _assigned(path: Path) -> Iterator[ast.Attribute]:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            yield node


@pytest.mark.parametrize(("name", "part"), [("failures", Failures), ("pause", PauseState), ("move", Move)])
def test_only_its_module_writes_a_part_of_an_instance(name: str, part: type) -> None:
    """A part is found by its name, as in `instance.move.stuck = why` or `move.stuck = why`."""
    fields = {each.name for each in dataclasses.fields(part)}
    found = [
        f"{path.name}:{target.lineno}"
        for path in sorted(CORE.rglob("*.py"))
        for target in _assigned(path)
        if target.attr in fields and ast.unparse(target.value).rpartition(".")[2] == name
    ]
    assert not found
