"""No regular expression of the package needs more than linear time. A model of Python's matcher counts the steps."""

import ast
import importlib
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from re import _compiler, _parser  # type: ignore[attr-defined]
from typing import Any

import pytest

import corolistener

PACKAGE = Path(corolistener.__file__).parent
ANCHORED, SEARCHING = {"match", "fullmatch"}, {"search", "sub", "subn", "split", "findall", "finditer"}
CHARACTERS = " \n\ta0A.-_:/=,\"'\\<>#@[]x1\0"
STEPS_MOST = 30_000
BOUND = 3
"""A bounded repetition costs a constant. It is cut to this count, so that short texts show the growth."""
Then = Callable[[int], bool]


class Model:
    """A backtracking matcher for one pattern."""

    def __init__(self, pattern: str, flags: int) -> None:
        self.tree = _parser.parse(pattern, flags)
        self.single: dict[int, re.Pattern[str]] = {}
        self.text, self.steps = "", 0

    def real(self, item: Any) -> re.Pattern[str]:
        """Return Python's own matcher for one character or anchor."""
        if id(item) not in self.single:
            self.single[id(item)] = _compiler.compile(_parser.SubPattern(self.tree.state, [item]))
        return self.single[id(item)]

    def cost(self, text: str, searching: bool) -> int:
        self.text, self.steps = text, 0
        start, ends = 0, list[int]()
        if not searching:
            self.run(self.tree, 0, 0, lambda at: at == len(text))
        while searching and start <= len(text):
            found = self.run(self.tree, 0, start, lambda at: not ends.append(at))
            start = max(start + 1, ends[-1] if found else 0)
        return self.steps

    def grows(self, before: str, piece: str, counts: tuple[int, ...], searching: bool) -> bool:
        """Return whether each further piece costs more than the previous one."""
        one, two, three = (self.cost(f"{before}{piece * count}\1", searching) for count in counts)
        return three - two > two - one or three > STEPS_MOST

    def run(self, items: Any, index: int, at: int, then: Then) -> bool:
        self.steps += 1
        if self.steps > STEPS_MOST:
            return False
        if index == len(items.data):
            return then(at)
        kind, args = item = items.data[index]
        ends = list[int]()

        def rest(end: int) -> bool:
            return self.run(items, index + 1, end, then)

        match kind.name:
            case "SUBPATTERN":
                return self.run(args[3], 0, at, rest)
            case "BRANCH":
                return any(self.run(each, 0, at, rest) for each in args[1])
            case "MAX_REPEAT" | "MIN_REPEAT":
                return self.repeat(args, 0, at, rest, kind.name == "MIN_REPEAT")
            case "POSSESSIVE_REPEAT":
                return self.repeat(args, 0, at, lambda end: not ends.append(end), False) and rest(ends[0])
            case "ASSERT" | "ASSERT_NOT" if args[0] > 0:
                return self.run(args[1], 0, at, lambda _: True) == (kind.name == "ASSERT") and rest(at)
        found = self.real(item).match(self.text, at)
        return found is not None and rest(found.end())

    def repeat(self, args: Any, count: int, at: int, then: Then, lazy: bool) -> bool:
        least, most, body = args
        enough = count >= min(least, BOUND)
        if lazy and enough and then(at):
            return True
        more = most == _parser.MAXREPEAT or count < min(most, BOUND)
        if more and self.run(
            body, 0, at, lambda end: (end > at or not enough) and self.repeat(args, count + 1, end, then, lazy)
        ):
            return True
        return not lazy and enough and then(at)

    def example(self, items: Any, dice: Random, text: str, loops: set[tuple[str, str]]) -> str:
        """Extend the text by a match. Collect in `loops` pairs of a beginning and a piece that is worth repeating."""
        for item in items.data:
            kind, args = item
            if kind.name in ("SUBPATTERN", "BRANCH"):
                text = self.example(args[3] if kind.name == "SUBPATTERN" else dice.choice(args[1]), dice, text, loops)
            elif kind.name.endswith("REPEAT"):
                before = text
                for _ in range(min(max(args[0], 1), BOUND)):
                    text = self.example(args[2], dice, text, loops)
                if args[1] == _parser.MAXREPEAT:
                    loops |= {(before, text[len(before) :]), (before, " "), (before, "\n"), ("", before), ("", text)}
            elif kind.name == "LITERAL":
                text += chr(args)
            elif kind.name in ("IN", "ANY", "NOT_LITERAL"):
                text += dice.choice([each for each in CHARACTERS if self.real(item).match(each)][:3] or ["?"])
        return text


def slow_text(pattern: str, flags: int, searching: bool) -> str | None:
    """Return a text for which the steps grow faster than the length."""
    model, loops = Model(pattern, flags), set[tuple[str, str]]()
    for seed in range(4):
        model.example(model.tree, Random(seed), "", loops)
    for before, piece in sorted(each for each in loops if each[1]):
        # A short text can mislead, for example if quotes pair up. So a longer one must confirm the growth.
        if all(model.grows(before, piece, counts, searching) for counts in ((4, 5, 6), (12, 18, 24))):
            return before + piece * 3
    return None


def patterns() -> Iterator[tuple[str, str, int, bool]]:
    """Yield the place, text and flags of each pattern, and whether it is used for a search."""
    texts = {path: path.read_text() for path in sorted(PACKAGE.rglob("*.py"))}
    for path, text in texts.items():
        if "\nimport re\n" not in text:
            continue
        names = vars(importlib.import_module(".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)))
        for name, value in names.items():
            if isinstance(value, re.Pattern) and f"\n{name} = " in text:
                uses = {use for use in SEARCHING if f"{name}.{use}(" in text}
                yield f"{path.name}: {name}", _text(value.pattern), value.flags, bool(uses)
        for call in (each for each in ast.walk(ast.parse(text)) if isinstance(each, ast.Call)):
            module, _, use = ast.unparse(call.func).partition(".") if isinstance(call.func, ast.Attribute) else ("", "", "")
            if module == "re" and use in ANCHORED | SEARCHING and isinstance(call.args[0], ast.Constant):
                flags = re.MULTILINE if "re.M" in ast.unparse(call) else 0
                yield f"{path.name}:{call.lineno}", _text(call.args[0].value), flags, use in SEARCHING


def _text(pattern: Any) -> str:
    return pattern if isinstance(pattern, str) else pattern.decode("latin-1")


@pytest.fixture(autouse=True)
def deep_stack() -> Iterator[None]:
    """The model needs several frames for each character."""
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(20_000)
    yield
    sys.setrecursionlimit(before)


@pytest.mark.parametrize("pattern", [r"(a+)+$", r"[^\s:/@]*:[^\s/@]*@", r"(?m)^\s*key", r"<a .*?</a>", r"x\s*=?\s*y"])
def test_the_model_finds_slow_patterns(pattern: str) -> None:
    assert slow_text(pattern, 0, searching=True)


def test_every_pattern_is_linear() -> None:
    found = list(patterns())
    assert len(found) > 100
    assert {place: text for place, *pattern in found if (text := slow_text(*pattern))} == {}
