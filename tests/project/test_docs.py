"""The pages and the comments name only what exists: files, anchors, rules, commands and settings."""

import re
import shlex
from functools import cache
from pathlib import Path

import pytest
from lab import manual
from lab.manual import TOP

from corolistener.cli import verbs
from corolistener.cli.common import watch
from corolistener.cli.common.parser import Parser
from corolistener.settings.schema import find_problems

PAGES = manual.pages()
ROOTS = (TOP, TOP / "corolistener")
FOLDERS = sorted({path.parent.name for path in TOP.glob("corolistener/*/__init__.py")} - {"corosync"})
PATH = re.compile(rf"""(?<![\w/.$"}}-])(?:{"|".join(FOLDERS)}|conf|docs|scripts|tests|vmmgr_hooks)/[\w./-]*\w""")
each_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(TOP)))


@cache
def sources() -> dict[str, str]:
    """Return the files that have comments, by name. What a release has recorded is left out."""
    patterns = (
        "corolistener/**/*.py",
        "tests/**/*.py",
        "tests/scenarios/*/*.txt",
        "scripts/**/*",
        "conf/**/*",
        "vmmgr_hooks/**/*",
    )
    paths = {path for pattern in (*patterns, "debian/*") for path in TOP.glob(pattern) if path.is_file()}
    kept = sorted(path for path in paths - {Path(__file__).resolve()} if "__pycache__" not in path.parts)
    return {str(path.relative_to(TOP)): path.read_text(encoding="utf-8") for path in kept}


def found(pattern: str) -> list[tuple[str, re.Match[str]]]:
    """Return the matches in all sources. A blank in the pattern also matches the start of a comment's next line."""
    compiled = re.compile(pattern.replace(" ", r"\s+(?:# )?"))
    return [(name, match) for name, text in sources().items() for match in compiled.finditer(text)]


def exists(path: str) -> bool:
    """Return whether a path names a file, a folder, a module, or a name in a module (`core/machine.Core`)."""
    module = path if path.endswith((".py", ".md")) else path.partition(".")[0] + ".py"
    return any((root / each).exists() for root in ROOTS for each in (path, module))


@each_page
def test_links_resolve_and_stay_in_the_package(page: Path) -> None:
    assert manual.broken_links(page) == []
    installed = {*PAGES, *TOP.glob("docs/examples/*"), *TOP.glob("docs/*.png"), *TOP.glob("docs/*.svg")}
    assert [file for file, _ in manual.links(page) if file not in installed] == []


def test_paths_exist() -> None:
    texts = {name: text for name, text in sources().items() if name.startswith("corolistener/")}
    texts |= {str(page): page.read_text(encoding="utf-8") for page in PAGES}
    assert [f"{name}: {path}" for name, text in texts.items() for path in PATH.findall(text) if not exists(path)] == []


def test_comments_name_pages_and_sections_that_exist() -> None:
    def resolves(page: str, anchor: str | None, title: str | None) -> bool:
        wanted = anchor or (title or "").lower().replace(" ", "-")
        return any(not wanted or wanted in manual.anchors(each) for each in manual.named(page))

    named = found(r'(?<![\w*}-])([\w-]+\.md)\b(?:#([\w-]+)|, "([A-Z][^"\n]+)")?')
    assert [f"{name}: {match[0]}" for name, match in named if match[1] != "PAGE.md" and not resolves(*match.groups())] == []
    assert [f"{name}: {match[0]}" for name, match in found(r"decisions/\d+|behaviour/\w+")] == [], "write PAGE.md#SECTION"


def test_comments_name_rules_that_exist() -> None:
    rules = manual.rules()
    named = [
        (name, number) for name, match in found(r"[Ss]afety rules? ((?:\d+(?:, | and )?)+)") for number in match[1].split()
    ]
    assert len(named) > 50
    assert [each for each in named if each[1][0].isdigit() and each[1].strip(",") not in rules] == []
    assert [name for name, _ in found(r"safety\.md, rule")] == [], "write: safety rule 4"


def test_messages_and_manual_pages_name_paths_of_pages_that_exist() -> None:
    texts = sources() | {str(path): path.read_text(encoding="utf-8") for path in TOP.glob("docs/man/*")}
    texts.pop("tests/project/test_site.py")  # it makes pages of its own
    named = [(name, path) for name, text in texts.items() for path in re.findall(r"docs/[\w/\\-]+\.md", text)]
    assert [(name, path) for name, path in named if not (TOP / path.replace("\\", "")).exists()] == []


@each_page
def test_commands_are_understood(page: Path) -> None:
    """A command of a block must be complete. A command in a sentence may lack arguments, but not invent a verb or option."""
    text = manual.prose(page)
    typed = "\n".join(step.command for step in manual.steps_in(page.read_text(encoding="utf-8")))
    whole = re.findall(r"(?m)^corolistener ([a-z][^>|\n]*)", typed)
    for line in whole + re.findall(r"`corolistener\s+([a-z][^`]*)`", text):
        verb, *words = shlex.split(line, comments=True)
        assert verb in verbs.VERBS, line
        verb, words = verbs.resolve_fence_agent_verb(verb, words)
        parser = Parser(verb)
        verbs.module_of(verb).add_arguments(parser)
        watch.add_option(parser, verb)
        if line in whole:
            parser.parse_all(words)
        assert set(re.findall(r"(?<![\w-])--[a-z][a-z-]*", line.partition(" # ")[0])) <= set(parser.option_strings()), line


@each_page
def test_examples_of_settings_are_valid(page: Path, tmp_path: Path) -> None:
    for example in manual.settings(page.read_text(encoding="utf-8")):
        (tmp_path / "settings.toml").write_text(example)
        assert find_problems(str(tmp_path / "settings.toml")) == []
