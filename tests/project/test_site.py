"""The manual builds as a site, and a page with a mistake does not."""

import json
import re
import shutil
from pathlib import Path

import pytest
from generators.site_pages import SiteError, build
from lab import manual
from lab.manual import TOP
from markdown_it import MarkdownIt


def blocks(html: str) -> list[str]:
    return re.findall(r"<(h\d|ul|ol|li|pre|tr)\b", html)


def test_the_site_shows_every_page_as_a_code_host_does_and_needs_no_other_server(tmp_path: Path) -> None:
    build(tmp_path)
    site = tmp_path / "site"
    for page in manual.pages():
        place = site / page.relative_to(TOP)
        folder = place.parent if page.name in ("README.md", "index.md") else place.with_suffix("")
        article = (folder / "index.html").read_text().partition("<article")[2].partition("</article>")[0]
        assert blocks(article) == blocks(MarkdownIt("commonmark").enable("table").render(page.read_text())), page
    searched = {item["location"].partition("#")[0] for item in json.loads((site / "search.json").read_text())["items"]}
    assert len(searched) == len([*manual.pages(), *TOP.glob("docs/man/*")])
    assert {"docs/guide/concepts/", "GLOSSARY/", "docs/man/corolistener-8/"} <= searched
    for page in site.rglob("*.html"):
        assert re.findall(r'<(?:script|link|img)\b[^>]*="(?:https?:)?//[^"]*', page.read_text()) == [], page


@pytest.fixture
def top(tmp_path: Path) -> Path:
    """Return a checkout with one page beside its README and its index."""
    (tmp_path / "docs").mkdir()
    shutil.copy(TOP / "docs/zensical.toml", tmp_path / "docs")
    (tmp_path / "README.md").write_text("# Start\n")
    (tmp_path / "docs/index.md").write_text("# Contents\n\n## Guide\n\n| page | content |\n|---|---|\n| [One](vms.md) | |\n")
    (tmp_path / "docs/vms.md").write_text("# One\n")
    return tmp_path


def test_a_broken_link_and_a_broken_anchor_are_errors(top: Path) -> None:
    (top / "docs/vms.md").write_text("# One\n\n[a](PAGE.md)\n\n[b](#nowhere)\n")
    with pytest.raises(SiteError, match=r"(?s)page does not exist.*anchor does not exist"):
        build(top / "build", top)


def test_a_page_outside_the_navigation_is_an_error(top: Path) -> None:
    (top / "docs/PAGE.md").write_text("# Two\n")
    with pytest.raises(SiteError, match=r"add or remove docs/PAGE\.md$"):
        build(top / "build", top)
