"""Reads the pages of the manual, so that tests check their links and play their commands."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

TOP = Path(__file__).resolve().parents[2]
HEADING = re.compile(r"(?m)^#+ (.+)$")
CONSOLE = "```console"
PROMPT = re.compile(r"(?:\$|(?P<host>\w+)#) (?P<command>.+)")
VARYING = {
    r"\bvms-\d{10}\b": "lab",
    r"\d{4}-\d\d-\d\d": "DATE",
    r"\d\d:\d\d:\d\d(\.\d+)?": "TIME",
    r"\b(\d+ min )?\d+(\.\d+)? m?s\b": "DURATION",
    r"(?<![\d.])\d+\.\d+(?!\.?\d)": "FRACTION",
}
"""What differs between two runs. Addresses and versions are not fractions."""


class Step(NamedTuple):
    """A command of a page, without its comment. `host` is the name in its prompt, or ''. `shown` are the lines of output."""

    host: str
    command: str
    shown: list[str]


def pages(top: Path = TOP) -> list[Path]:
    """Return the pages of a checkout, or of the package's directory of documents."""
    return sorted([*top.glob("*.md"), *top.glob("docs/**/*.md")])


def named(name: str) -> list[Path]:
    """Return the pages with this file name. A topic of the guide goes on in the reference, under the same name."""
    return [page for page in pages() if page.name == name]


def text_of(page: str) -> str:
    """Return the text of all pages PAGE.md, with a form feed between two."""
    return "\f".join(each.read_text(encoding="utf-8") for each in named(f"{page}.md"))


def rules() -> list[str]:
    """Return the numbers of the safety rules."""
    return re.findall(r"(?m)^## Rule (\d+)$", text_of("rules"))


def prose(page: Path) -> str:
    """Return a page without its fenced blocks."""
    return re.sub(r"(?ms)^```.*?^```$", "", page.read_text(encoding="utf-8"))


def anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings, as GitHub makes them."""
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in HEADING.findall(prose(page))}


def links(page: Path) -> Iterator[tuple[Path, str]]:
    """Yield the file and the anchor ('' if there is none) of each local link."""
    for file, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", prose(page)):
        yield (page.parent / file).resolve() if file else page, anchor


def broken_links(page: Path) -> list[str]:
    """Return the links of a page whose file or anchor does not exist."""
    broken = [(file, anchor) for file, anchor in links(page) if not file.is_file() or (anchor and anchor not in anchors(file))]
    return [f"{page.name}: {file.name}#{anchor}" for file, anchor in broken]


def section(page: str, heading: str) -> str:
    """Return the text under a heading of PAGE.md."""
    _, found, rest = text_of(page).partition(f"\n## {heading}\n")
    assert found, f"{page}.md has no section {heading!r}"
    return re.split(r"\n## |\n\f", rest)[0]


def steps_in(text: str) -> list[Step]:
    """Return the commands of a text in their order: those of its console blocks, and its indented lines."""
    found = []
    fence = ""
    for line in text.splitlines():
        if line.startswith("```"):
            fence = "" if fence else line
        elif fence == CONSOLE and (prompt := PROMPT.fullmatch(line)):
            found.append(Step(prompt["host"] or "", _without_comment(prompt["command"]), []))
        elif fence == CONSOLE:
            found[-1].shown.append(line)
        elif not fence and line.startswith("    "):
            found.append(Step("", _without_comment(line), []))
    return found


def _without_comment(command: str) -> str:
    return command.partition(" # ")[0].strip()


def steps(page: str, heading: str) -> list[Step]:
    """Return the commands of a section, with what they print."""
    return steps_in(section(page, heading))


def commands(page: str, heading: str) -> list[str]:
    """Return only the commands of a section."""
    return [step.command for step in steps(page, heading)]


def session(page: str) -> list[Step]:
    """Return all commands of PAGE.md."""
    return steps_in(text_of(page))


def lacking(shown: list[str], output: str) -> list[str]:
    """Return the shown lines that an output lacks. `...` stands for any text, and VARYING says what else may differ."""

    def plain(line: str) -> str:
        line = " ".join(line.split())
        for pattern, name in VARYING.items():
            line = re.sub(pattern, name, line)
        return line

    lines = [plain(line) for line in output.splitlines()]
    patterns = {line: ".*".join(map(re.escape, plain(line).split("..."))) for line in shown}
    return [line for line, pattern in patterns.items() if not any(re.fullmatch(pattern, each) for each in lines)]


def settings(text: str) -> list[str]:
    """Return the examples of corolistener.toml in a text."""
    return re.findall(r"(?ms)^```toml\n(.*?)^```$", text)


def files(page: str, heading: str) -> list[dict[str, str]]:
    """Return each `ini` block of a section as texts by path. A line `# /PATH` begins the text of a file."""
    blocks = re.findall(r"(?ms)^```ini\n(.*?)^```$", section(page, heading))
    return [dict(re.findall(r"(?ms)^# (/\S+)\n(.*?)(?=^# /|\Z)", block)) for block in blocks]
