"""Builds the manual as a site with Zensical; scripts/docs calls it. The pages keep their places, and so their links."""

import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import tomlkit
from lab import manual

INDEX = "docs/index.md"
ROW = re.compile(r"(?m)^\| \[([^]]+)\]\(([^)]+)\) \|")
MANUAL_PAGES = "Reference"
"""The part of the navigation that also gets the pages of docs/man."""

Entries = list[dict[str, str]]


class SiteError(Exception):
    """The pages do not make a site."""


def navigation(top: Path) -> dict[str, Entries]:
    """Return title and path of each page, by part, from the tables of INDEX. Raise SiteError if the pages differ."""
    parts: dict[str, Entries] = {}
    listed = {"README.md", INDEX}
    for section in (top / INDEX).read_text(encoding="utf-8").split("\n## ")[1:]:
        part, _, table = section.partition("\n")
        for title, link in ROW.findall(table):
            path = os.path.normpath(f"docs/{link}")
            parts.setdefault(part, []).append({title: path})
            listed.add(path)
    if odd := listed ^ {str(page.relative_to(top)) for page in manual.pages(top)}:
        raise SiteError(f"{INDEX}: the tables must list exactly the pages; add or remove {', '.join(sorted(odd))}")
    return parts


def nested_by_four(text: str) -> str:
    """Indent the content of list items by four blanks, as the generator demands. Code hosts align it with the item's text."""
    columns = [0]
    lines = []
    fenced = False
    for line in text.splitlines():
        fenced ^= line.startswith("```")
        while line and len(line) - len(line.lstrip()) < columns[-1]:
            columns.pop()
        rest = line[columns[-1] :]
        lines.append("    " * (len(columns) - 1) + rest)
        if not fenced and (marker := re.match(r"- |\d+\. ", rest)):
            columns.append(columns[-1] + marker.end())
    return "\n".join(lines) + "\n"


def manual_page(source: Path, title: str) -> str:
    """Return a page of docs/man as Markdown: a heading and a block of plain text for each section."""
    if not shutil.which("groff"):
        raise SiteError("the manual pages need groff: apt-get install groff-base")
    argv = ["groff", "-k", "-t", "-man", "-Tutf8", "-P-cbou", "-rHY=0", "-rLL=88n"]
    ragged = ".ad l\n.de ad\n..\n" + source.read_text(encoding="utf-8")  # no blanks to justify the lines
    lines = subprocess.run(argv, input=ragged, capture_output=True, encoding="utf-8", check=True).stdout.strip().splitlines()
    _, *sections = re.split(r"(?m)^(\S.*)\n", "\n".join(lines[1:-1]))  # without the header and the footer
    blocks = [
        f"## {heading.capitalize()}\n\n```text\n{textwrap.dedent(text).strip()}\n```\n"
        for heading, text in zip(sections[::2], sections[1::2], strict=True)
    ]
    return "\n".join([f"# {title}\n", *blocks])


def build(target: Path, top: Path = manual.TOP) -> None:
    """Write the site into target/site. Raise SiteError with the generator's report if a link or an anchor is broken."""
    parts = navigation(top)
    pages = target / "pages"
    shutil.rmtree(pages, ignore_errors=True)
    shutil.copytree(top / "docs", pages / "docs", ignore=shutil.ignore_patterns("*.toml", "__pycache__"))
    for page in manual.pages(top):
        (pages / page.relative_to(top)).write_text(nested_by_four(page.read_text(encoding="utf-8")), encoding="utf-8")
    for source in sorted(pages.glob("docs/man/*"), key=lambda path: path.suffix, reverse=True):
        title, path = f"{source.stem}({source.suffix[1:]})", f"docs/man/{source.stem}-{source.suffix[1:]}.md"
        (pages / path).write_text(manual_page(source, title), encoding="utf-8")
        parts[MANUAL_PAGES].append({title: path})
    config = tomlkit.parse((top / "docs/zensical.toml").read_text(encoding="utf-8")).unwrap()
    config["project"]["nav"] = [
        {"Start": "README.md"},
        {"Contents": INDEX},
        *({part: entries} for part, entries in parts.items()),
    ]
    (target / "zensical.toml").write_text(tomlkit.dumps(config), encoding="utf-8")
    argv = [sys.executable, "-m", "zensical", "build", "--strict", "--clean"]
    done = subprocess.run(argv, cwd=target, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8", check=False)
    if done.returncode:
        raise SiteError(done.stdout)


if __name__ == "__main__":
    try:
        build(Path(sys.argv[1]))
    except SiteError as error:
        sys.exit(f"docs: {error}")
