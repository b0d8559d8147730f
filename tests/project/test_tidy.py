"""Style rules that a test can check: short functions, small modules, module docstrings, async code only where allowed."""

import ast
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from radon.complexity import add_inner_blocks, cc_visit_ast
from radon.visitors import Function

TOP = Path(__file__).resolve().parents[2]
PACKAGE = TOP / "corolistener"
MODULES = sorted(PACKAGE.rglob("*.py"))
FUNCTION_MOST = 80
COMPLEXITY_MOST = 20
MODULE_MOST = {"core": 520}
MODULE_MOST_ELSEWHERE = 640
ASYNCHRONOUS = {"client", "daemon", "effects", "host", "monitor"}
DOORS = {"cli", "client"}
"""Packages whose `__init__` may import: it is the program's entry, or the library's `connect`."""
ROOMS = {path.parent.name for path in PACKAGE.glob("*/__init__.py")}
FORBIDDEN_WORDS = {"Manager", "Handler", "Helper", "Util", "Base"}


def room(path: Path) -> str:
    parts = path.relative_to(PACKAGE).parts
    return parts[0] if len(parts) > 1 else ""


def name(path: Path) -> str:
    return str(path.relative_to(TOP))


def is_table(node: ast.AST) -> bool:
    """Whether a definition is read by look-up, so that its size costs a reader nothing: a constant, a class that only has
    fields, or a function that is one `match`."""
    match node:
        case ast.ClassDef(body=body):
            return not any(isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef) for each in body)
        case ast.FunctionDef(body=[ast.Match()] | [ast.Expr(), ast.Match()]):
            return True
    return isinstance(node, ast.Assign | ast.AnnAssign)


def tables(tree: ast.Module) -> list[ast.stmt]:
    methods = [each for node in tree.body if isinstance(node, ast.ClassDef) for each in node.body]
    return [node for node in [*tree.body, *(each for each in methods if isinstance(each, ast.FunctionDef))] if is_table(node)]


@pytest.fixture(scope="module")
def trees() -> dict[Path, ast.Module]:
    return {path: ast.parse(path.read_text(encoding="utf-8")) for path in MODULES}


def for_each_module(check: Callable[[Path, ast.Module], None]) -> Callable[..., None]:
    """Make one test that reports all modules that fail the check. A test for each module would cost more than its check."""

    def test(trees: dict[Path, ast.Module]) -> None:
        failures = []
        for path, tree in trees.items():
            try:
                check(path, tree)
            except AssertionError as error:
                failures.append(f"{name(path)}: {error}")
        assert not failures, "\n".join(failures)

    return test


@for_each_module
def test_functions_have_few_branches(path: Path, tree: ast.Module) -> None:
    """radon also counts `and`, `or`, conditional expressions and comprehensions. The McCabe check of ruff does not."""
    functions = [each for each in add_inner_blocks(cc_visit_ast(tree)) if isinstance(each, Function)]
    exempt = {node.lineno for node in tables(tree)}
    assert [each.name for each in functions if each.complexity > COMPLEXITY_MOST and each.lineno not in exempt] == []


@for_each_module
def test_modules_are_small_and_have_a_caption(path: Path, tree: ast.Module) -> None:
    most = MODULE_MOST.get(room(path), MODULE_MOST_ELSEWHERE)
    lines = len(path.read_text(encoding="utf-8").splitlines()) - sum(node.end_lineno - node.lineno for node in tables(tree))
    assert lines <= most, f"{name(path)} has {lines} lines, at most {most} fit a reader's head"
    assert ast.get_docstring(tree), f"{name(path)} does not say what lives here"


@for_each_module
def test_functions_are_short(path: Path, tree: ast.Module) -> None:
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not is_table(node):
            lines = (node.end_lineno or node.lineno) - node.lineno + 1
            assert lines <= FUNCTION_MOST, f"{name(path)}:{node.lineno}: {node.name} has {lines} lines"


def is_truth_value(node):
    if isinstance(node, ast.BoolOp):
        return any(map(is_truth_value, node.values))
    return isinstance(node, ast.Compare) or ast.unparse(node).startswith(("bool(", "not "))


def describe_packing(node):
    match node:
        case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
            is_swap = set(map(ast.unparse, targets)) & set(map(ast.unparse, values))
            return "" if is_swap else "write one assignment a line"
        case ast.IfExp(body=ast.IfExp()) | ast.IfExp(orelse=ast.IfExp()):
            return "write nested conditionals as if and elif"
        case ast.BinOp(op=ast.Mult()) if is_truth_value(node.left) or is_truth_value(node.right):
            return "write a condition instead of a product with a truth value"
    return ""


@for_each_module
def test_a_line_has_one_fact(path, tree):
    assert not [f"line {node.lineno}: {advice}" for node in ast.walk(tree) if (advice := describe_packing(node))]


@pytest.mark.parametrize("line", ["a, b = 1, 2", "a if b else c if d else e", "'s' * (n > 1)", "[a] * bool(b)"])
def test_a_packed_line_is_noticed(line):
    assert any(map(describe_packing, ast.walk(ast.parse(line))))


@for_each_module
def test_only_daemon_and_effects_wait(path: Path, tree: ast.Module) -> None:
    waiting = [node.lineno for node in ast.walk(tree) if isinstance(node, ast.AsyncFunctionDef)]
    assert not waiting or room(path) in ASYNCHRONOUS, f"{name(path)}:{waiting[0]}: async outside {sorted(ASYNCHRONOUS)}"


@for_each_module
def test_package_doors_import_nothing(path: Path, tree: ast.Module) -> None:
    if path.name != "__init__.py" or room(path) in DOORS:
        return
    imports = [node.lineno for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]
    assert not imports, f"{name(path)}:{imports[0]}: the caption of a room imports nothing"


@for_each_module
def test_no_class_is_named_for_nothing(path: Path, tree: ast.Module) -> None:
    for node in ast.walk(tree):
        if isinstance(node, ast.ClassDef):
            bad = [word for word in FORBIDDEN_WORDS if node.name.endswith(word) and node.name != word]
            assert not bad, f"{name(path)}:{node.lineno}: {node.name} says {bad[0]}, not what it is"


def test_architecture_names_every_room() -> None:
    text = (TOP / "ARCHITECTURE.md").read_text(encoding="utf-8")
    assert not [each for each in sorted(ROOMS) if f"`{each}`" not in text]


def test_architecture_shows_the_tables_as_they_are() -> None:
    drawn = subprocess.run([str(TOP / "scripts/draw-states")], capture_output=True, text=True, check=True, timeout=60).stdout
    assert drawn.strip() in (TOP / "ARCHITECTURE.md").read_text(encoding="utf-8"), "run scripts/draw-states --write"
