"""The generated files are current, and their generators refuse sources that do not fit the code."""

import tomllib
from pathlib import Path

import pytest
from generators import command_page, generated, rule_page
from generators.settings_pages import Incomplete


@pytest.mark.parametrize("path", generated.FILES, ids=lambda path: path.name)
def test_the_file_is_current(path: Path) -> None:
    assert path.read_text(encoding="utf-8") == generated.FILES[path](), "run scripts/pages"


@pytest.mark.parametrize(
    ("table", "key", "text", "error"),
    [
        ("commands", "vm boot", "Boots.", "there is no command `vm boot`"),
        ("commands", "vm stop", "Use `--to NODE`.", "vm stop: `vm stop` has no option --to"),
        ("commands", "drain", "See `corolistener vm\nstop --stay`.", "drain: `vm stop` has no option --stay"),
        ("options", "--lost", "Lists.", "there is no option --lost"),
    ],
)
def test_a_text_that_the_parsers_contradict_is_refused(table: str, key: str, text: str, error: str) -> None:
    texts = tomllib.loads(command_page.TEXTS.read_text(encoding="utf-8"))
    texts[table][key] = text
    with pytest.raises(Incomplete, match=error):
        command_page.manual(texts)


def write_rules(top: Path, **modules: list[int]) -> None:
    (top / "corolistener").mkdir()
    for name, numbers in modules.items():
        paragraphs = [f"Safety rule {number}, a VM's\nname: It holds: always.\nReally.\n\nA reason." for number in numbers]
        docstring = "\n\n".join(["A module.", *paragraphs])
        (top / f"corolistener/{name}.py").write_text(f'"""{docstring}\n"""\n\n# Safety rule 1, in a comment: no rule.\n')


def test_the_list_has_each_rule_with_its_name_text_and_file(tmp_path: Path) -> None:
    write_rules(tmp_path, a=[25, 2], b=[1, *range(3, 24)])
    page = rule_page.page(tmp_path)
    assert "## Rule 2\n\n**A VM's name.** It holds: always. Really.\n\nIn `corolistener/a.py`.\n\n## Rule 3\n" in page
    assert [line for line in page.splitlines() if line.startswith("## ")] == [f"## Rule {n}" for n in (*range(1, 24), 25)]


@pytest.mark.parametrize(
    ("a", "b", "error"),
    [
        ([], [], "^no module's docstring has a paragraph .* for 1$"),
        ([1], [4], "^no module's docstring has a paragraph .* for 2, 3$"),
        ([1, 2], [2], "^rule 2 is in corolistener/a.py and in corolistener/b.py$"),
        ([*range(1, 24)], [24], "^there is no rule 24, but corolistener/b.py has it$"),
    ],
)
def test_a_missing_or_double_number_is_refused(tmp_path: Path, a: list[int], b: list[int], error: str) -> None:
    write_rules(tmp_path, a=a, b=b)
    with pytest.raises(Incomplete, match=error):
        rule_page.page(tmp_path)
