"""What a release has offered to programs is still offered: the surface may only grow."""

import re
from pathlib import Path

import pytest
from released.record_control import CONF, files, typed
from released.record_surface import surface

from corolistener.cli import verbs
from corolistener.cli.setup import node
from corolistener.coroconf.tree import Document, parse
from corolistener.settings import schema

RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/surface.txt"))
RAISED = {"setting vms.shutdown_timeout_s default 60": "setting vms.shutdown_timeout_s default 300"}
"""Defaults that have harmed users: the released line, and that of today. Each has an upgrade step in the changelog."""
WITHDRAWN = re.compile(
    r"^command .*: --old-protocol$"
    r"|^log (vm-stray|node-excused|settings|config-refused|ledger-differs|message-too-long|old-protocol|vm-memory-dump)( |$)"
    r"|^log vm-failed deed=$"
    r"|^json .*((?<!mirrors\[\]\.)\bcopies\b|\bledger\.stable\b|= mirror-old-member$)"
    r"|^story (order (excuse|wish)|fault operator-excuses|condition chapter-on-the-wire)$"
)
"""Second names, what had no effect, and what never happens any more. The changelog names what replaces each."""


@pytest.fixture(scope="module")
def today() -> set[str]:
    return set(surface())


@pytest.fixture(params=RELEASES, ids=lambda path: path.name)
def released(request: pytest.FixtureRequest) -> set[str]:
    return set((request.param / "surface.txt").read_text(encoding="utf-8").splitlines())


def test_nothing_is_gone(released: set[str], today: set[str]) -> None:
    wanted = {RAISED.get(line, line) for line in released}
    assert sorted(line for line in wanted - today if not WITHDRAWN.search(line) and ": needs " not in line) == []


def test_no_further_argument_is_required(released: set[str], today: set[str]) -> None:
    new = (line.partition(": needs ") for line in today - released)
    assert sorted(name + needs + what for name, needs, what in new if needs and {name, f"{name}:"} & released) == []


def test_node_add_takes_the_address_in_both_forms(tmp_path: Path) -> None:
    files(tmp_path)
    node.add_arguments(parser := verbs.Parser("node"))
    assert parser.parse_all(["add", "--address", "10.0.0.9", "--name", "n9"]).address == "10.0.0.9"
    assert typed(tmp_path, "node add") == (2, "", "corolistener: the following arguments are required: ADDRESS\n")
    assert typed(tmp_path, "node add 10.0.0.9 --address 10.0.0.9") == (2, "", "corolistener: 10.0.0.9 is given twice\n")


def test_a_document_can_be_made_without_its_indexes() -> None:
    parsed = parse(CONF.encode())
    made = Document(parsed.path, parsed.lines, parsed.root)
    assert made.get("totem.cluster_name") == "lab"
    assert made.sections("nodelist.node") == parsed.sections("nodelist.node") != ()


def test_the_table_database_may_hold_anything_unless_it_names_a_directory(tmp_path: Path) -> None:
    (path := tmp_path / "settings").write_text('[database]\nhost = "db"\n')
    loaded = schema.load(str(path))
    assert loaded.replicated
    assert (2, "unknown key 'host' in [database] is ignored") in [(each.line, each.text) for each in loaded.warnings]
    path.write_text('[database]\nhost = "db"\ndirectory = "/srv/data"\n')
    assert [each.line for each in schema.find_problems(str(path))] == [2]
