"""Every refusal that an operator can overcome names the way: a command, an option, or something to do."""

import ast
import functools
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import corolistener

SOURCE = Path(corolistener.__file__).parent
FOLDERS = ("cli/", "core/operators/", "daemon/requests/")
NO_OBSTACLE = {"bad-request", "cancelled"}
"""The codes of a mistyped command, whose message says what is expected, and of the operator's own no."""
ORDERS = (
    "add|allow|ask|bring|change|choose|copy|correct|create|destroy|edit|give|install|let|look|make|mend|move|name|omit|put|"
    "reload|remove|rename|repair|repeat|restart|resume|run|see|set|specify|start|stop|switch|try|upgrade|use|wait"
)
WAY = re.compile(rf"`|(^|\s)--[a-z]|did you mean|(^|[;:,] )(or |then |first )?({ORDERS}) ")
NOTHING_TO_DO = (
    "there is no loss to accept",
    "there is no panic",
    "there is nothing to cancel",
    "the ledger is open",
    "is not in maintenance",
    "no move would improve the placement",
    "has not left the cluster",
    "is not being stopped",
    "is on ... already",
    "is not migrating",
    "are connected, and that on",
    "was in the nodelist before",
    "another command has finished",
    "another command has removed",
    "has taken ... over",
)
NO_SUCH_THING = (
    "expected one node",
    "no managed VM was named",
    "there is no record of",
    "is not kept on this node, which has",
    "no earlier version of",
    "which is not an address of this machine",
    "this machine has none of",
    "never was part of this cluster's quorum",
    "there is no node",
    "no node of the nodelist has the id",
    "has no copy of",
    "has no metadata",
    "and holds no mirrors",
    "libvirt is not installed here",
)
IMPOSSIBLE = (
    "a mirror cannot shrink",
    "so nothing would be left",
    "only a live migration can be cancelled",
    "this hypervisor cannot abort a migration",
    "only a program that has subscribed as a voter",
)
FAILED_PROGRAM = (": timed out after", ": no answer for")
PASSED_ON = "; nothing was changed"
"""This alone is no sentence: it ends the text of an error."""
WAY_FROM_ELSEWHERE = (
    "is not removed: ",
    " cannot be migrated: ",
    "and may still run there: ",
    "corosync is not installed: ",
    "systemd does not run its daemon",
    "its settings file cannot be used",
)
"""The way is in a text that comes from further away, or that the caller adds."""
EXCUSED = (*NOTHING_TO_DO, *NO_SUCH_THING, *IMPOSSIBLE, *FAILED_PROGRAM, *WAY_FROM_ELSEWHERE)
"""Words of the refusals that need no way of their own. Three dots stand for a variable."""


PATHS = sorted(str(path.relative_to(SOURCE)) for path in SOURCE.rglob("*.py"))


@functools.cache
def parsed(path: str) -> ast.Module:
    return ast.parse((SOURCE / path).read_text())


@functools.cache
def definitions(stem: str) -> dict[str, list[ast.AST]]:
    """Return the functions and constants of the modules whose name ends so."""
    found = defaultdict(list)
    for module in (parsed(path) for path in PATHS if path.endswith(f"/{stem}.py")):
        for name, value in assignments(module.body):
            found[name].append(value)
        for function in functions(module):
            found[function.name].append(function)
    return found


def functions(module: ast.Module) -> list[ast.AST]:
    return [each for each in ast.walk(module) if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)]


def assignments(nodes) -> Iterator[tuple[str, ast.AST]]:
    for node in nodes:
        if isinstance(node, ast.Assign | ast.AugAssign | ast.NamedExpr):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            yield from ((each.id, node.value) for each in ast.walk(target) if isinstance(each, ast.Name))


def home_of(path: str, name: str) -> str:
    """Return the last name of the module from which a module has a name."""
    for node in parsed(path).body:
        if isinstance(node, ast.ImportFrom) and any(each.name == name for each in node.names):
            return node.module.rpartition(".")[2]
    return Path(path).stem


def literals(node: ast.AST) -> list[str]:
    """Return the strings in a piece of code, without its docstrings."""
    docstrings = {each.value for each in ast.walk(node) if isinstance(each, ast.Expr)}
    constants = [each for each in ast.walk(node) if isinstance(each, ast.Constant) and each not in docstrings]
    return [each.value for each in constants if isinstance(each.value, str)]


def pieces(path: str, function: ast.AST, message: ast.AST) -> list[str]:
    """Return the strings of which a message may consist: its own, and those of the variables and functions that it names."""
    local = list(assignments(ast.walk(function)))
    parts = [message]
    for part in parts:
        names = {each.id for each in ast.walk(part) if isinstance(each, ast.Name)}
        parts += [value for name, value in local if name in names and value not in parts]
    named = []
    for node in (each for part in parts for each in ast.walk(part)):
        if isinstance(node, ast.Name):
            named += definitions(home_of(path, node.id))[node.id]
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            named += definitions(node.value.id)[node.attr] or definitions(Path(path).stem)[node.attr]
    return [text for part in (*parts, *named) for text in literals(part)]


def messages(path: str, function: ast.AST) -> Iterator[ast.AST]:
    """Yield the messages of a function's refusals. The requests about the whole ledger return theirs."""
    returns_refusals = path.endswith(("ledger_requests.py", "lost_majority.py")) and function.name.startswith("_why_")
    for node in ast.walk(function):
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("Refusal", "RequestRefused") and len(node.args) == 2:
            if getattr(node.args[0], "value", None) not in NO_OBSTACLE:
                yield node.args[1]
        elif returns_refusals and isinstance(node, ast.Return):
            yield node.value


def refusals_without_a_way() -> dict[str, str]:
    """Return the words of each, by its place. A refusal without a sentence of its own passes another one on."""
    found = {}
    for path in PATHS:
        if not path.startswith(FOLDERS) or not re.search("[Rr]efus", (SOURCE / path).read_text()):
            continue
        for function in functions(parsed(path)):
            for message in messages(path, function):
                has_sentence = any(len(text.split()) > 1 for text in literals(message) if text != PASSED_ON)
                if has_sentence and not any(map(WAY.search, pieces(path, function, message))):
                    found[f"{path}:{message.lineno}"] = "...".join(literals(message))
    return found


def test_each_refusal_names_the_way_or_needs_none() -> None:
    found = refusals_without_a_way()
    assert {place: text for place, text in found.items() if not any(words in text for words in EXCUSED)} == {}
    assert [words for words in EXCUSED if not any(words in text for text in found.values())] == []


def test_a_new_refusal_without_a_way_is_found() -> None:
    def has_way(way: str) -> bool:
        function = ast.parse(f"def f():\n why = 'n1 is busy{way}'\n raise Refusal('busy', f'it is not done: {{why}}')").body[0]
        (message,) = messages("cli/status.py", function)
        return any(map(WAY.search, pieces("cli/status.py", function, message)))

    assert not has_way("")
    assert has_way("; ask again in a moment")
