"""Reads the pages of the manual, so that tests check their links and play their commands."""

import re
from collections.abc import Iterator
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
HEADING = re.compile(r"(?m)^#+ (.+)$")


def pages(top: Path = TOP) -> list[Path]:
    """Return the pages of a checkout, or of the package's directory of documents."""
    return sorted([*top.glob("*.md"), *top.glob("docs/*.md")])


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
    """Return the text under a heading of docs/PAGE.md."""
    _, found, rest = (TOP / f"docs/{page}.md").read_text(encoding="utf-8").partition(f"\n## {heading}\n")
    assert found, f"docs/{page}.md has no section {heading!r}"
    return rest.partition("\n## ")[0]


def commands(page: str, heading: str) -> list[str]:
    """Return the indented commands of a section, without their comments."""
    return [line.partition(" # ")[0].strip() for line in section(page, heading).splitlines() if line.startswith("    ")]


def session(page: str) -> list[tuple[str, list[str]]]:
    """Return each command of the console blocks of docs/PAGE.md, with the lines of output that the page shows."""
    blocks = re.findall(r"(?ms)^```console\n(.*?)^```$", (TOP / f"docs/{page}.md").read_text(encoding="utf-8"))
    steps = [step.splitlines() for step in re.split(r"(?m)^\$ ", "".join(blocks))[1:]]
    return [(command, shown) for command, *shown in steps]


def lacking(shown: list[str], output: str) -> list[str]:
    """Return the shown lines that an output lacks. `...` stands for any text, and a decimal fraction for any other."""

    def plain(line: str) -> str:
        return re.sub(r"\d+\.\d+", "N", " ".join(line.split()))

    lines = [plain(line) for line in output.splitlines()]
    patterns = {line: ".*".join(map(re.escape, plain(line).split("..."))) for line in shown}
    return [line for line, pattern in patterns.items() if not any(re.fullmatch(pattern, each) for each in lines)]


def settings(text: str) -> list[str]:
    """Return the examples of corolistener.toml in a text."""
    return re.findall(r"(?ms)^```toml\n(.*?)^```$", text)
