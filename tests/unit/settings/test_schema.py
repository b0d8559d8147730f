"""conf/corolistener.toml, which administrators copy, shows every key and the correct defaults. It is generated."""

import re
import tomllib
from dataclasses import fields
from pathlib import Path

import pytest
from generators import settings_pages

from corolistener.cli.common import run_directory
from corolistener.settings import schema, shared

TEXT = settings_pages.EXAMPLE.read_text()
KEY = re.compile(r"^#(\w+) = (.+)$")
NOWHERE = '[vmmgr]\nconf = "/dev/null"\n'


def offered() -> dict[str, tuple[str, bool]]:
    """Return, by dotted name, each key that the file shows: its line without #, and whether it shows the default."""
    found, table, example = {}, "", False
    for line in TEXT.split("\n"):
        if re.fullmatch(r"(# )?\[+[\w.]+\]+", line):  # a table is commented out if it has an effect even when empty
            table = line.strip("# []")
        elif match := KEY.match(line):
            found[f"{table}.{match[1]}"] = (line[1:], not example)
        example = line.endswith("; an example:")
    return found


def alone(tmp_path: Path, name: str, line: str) -> schema.Settings:
    """Return settings with only this key, as far as that is possible."""
    table = name.partition(".")[0]
    line += {"notify.smtp_user": '\nsmtp_password = "p"', "notify.smtp_password": '\nsmtp_user = "u"'}.get(name, "")
    path = tmp_path / "one.toml"
    path.write_text(f"[{table}]\n{line}\n" + (NOWHERE if table != "vmmgr" else ""))
    return schema.load(str(path))


def test_as_it_is_it_changes_nothing(tmp_path: Path) -> None:
    path = tmp_path / "corolistener.toml"
    path.write_text(TEXT)
    (tmp_path / "empty.toml").write_text("")
    assert schema.find_problems(str(path)) == []
    assert schema.load(str(path)) == schema.load(str(tmp_path / "empty.toml"))


def test_every_key_is_shown_and_no_other() -> None:
    known = {f"{table}.{key.name}" for table, kind in schema.TABLES.items() for key in fields(kind)}
    assert set(offered()) == known


@pytest.mark.parametrize("name", [name for name, (_, default) in offered().items() if default])
def test_a_shown_default_is_the_default(tmp_path: Path, name: str) -> None:
    (tmp_path / "vmmgr.conf").touch()
    table, _, key = name.partition(".")
    line = offered()[name][0]
    if name == "vmmgr.conf":  # a named file must exist, so only the text can be compared
        assert line == f'conf = "{schema.Vmmgr().conf}"'
    else:
        got = getattr(alone(tmp_path, name, line), table)
        assert getattr(got, key) == getattr(schema.TABLES[table](), key)


@pytest.mark.parametrize("name", [name for name, (_, default) in offered().items() if not default])
def test_an_example_is_accepted(tmp_path: Path, name: str) -> None:
    table, _, key = name.partition(".")
    got = alone(tmp_path, name, offered()[name][0])
    assert getattr(getattr(got, table), key) is not None


@pytest.mark.parametrize("name", list(schema.ELEMENTS))
def test_an_array_of_tables_is_shown_as_one_that_works(tmp_path: Path, name: str) -> None:
    """The example lists every key, with its default if it has one. Unlike other tables, it also has required keys."""
    shown = TEXT[TEXT.index(f"\n# [[{name}]]\n") : TEXT.index("\n[", TEXT.index(f"\n# [[{name}]]\n"))]
    lines = [line.removeprefix("# ") for line in shown.split("\n") if re.match(r"# (\[\[|\w+ = )", line)]
    assert {line.partition(" = ")[0] for line in lines[1:]} == {each.name for each in fields(schema.ELEMENTS[name])}
    path = tmp_path / "shown.toml"
    path.write_text("\n".join(lines) + f"\n{NOWHERE}")
    (agent,) = schema.load(str(path)).agents
    for key in fields(schema.ELEMENTS[name]):
        if isinstance(key.default, str | float):
            assert getattr(agent, key.name) == key.default


def test_the_manual_has_every_key_with_its_default() -> None:
    shown = dict(re.findall(r"(?m)^\.TP\n\\%\\fB(\w+)\\fR \((.*)\)$", settings_pages.MANUAL.read_text()))
    assert set(shown) == {key.name for table in (schema.TABLES | schema.ELEMENTS).values() for key in fields(table)}
    assert (shown["parallel_starts"], shown["nodes"], shown["uri"]) == ("default: 4", "required", "no default")


@pytest.mark.parametrize(
    ("key", "text", "why"),
    [
        ("tolerate", {}, "vms.tolerate has no help"),
        ("tolerates", {"help": "A typo."}, "vms.tolerates is not in settings/schema"),
        ("uri", {"help": "A URI."}, "vms.uri needs an example"),
        ("tolerate", {"help": "Room.", "example": 1}, "vms.tolerate has a default"),
    ],
)
def test_a_help_that_does_not_fit_the_schema_is_refused(key: str, text: dict[str, object], why: str) -> None:
    texts = tomllib.loads(settings_pages.HELP.read_text())
    texts["vms"][key] = text
    with pytest.raises(settings_pages.Incomplete, match=why):
        settings_pages.example(texts)


def test_it_leaves_room_for_own_lines() -> None:
    """`join` copies a member's own file only up to this size, and `-l` needs the slow parser for a larger file."""
    assert len(TEXT.encode()) + 16 * 1024 <= min(shared.MOST, run_directory.PLAIN_MOST)
