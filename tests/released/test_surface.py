"""What a release has offered to programs is still offered: the surface may only grow."""

import re
from pathlib import Path

import pytest
from released.record_control import CONF, files, typed
from released.record_surface import surface

from corolistener.cli import verbs
from corolistener.cli.history import events
from corolistener.cli.setup import node
from corolistener.coroconf.tree import Document, parse
from corolistener.daemon.process.log import Log
from corolistener.settings import schema

RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/surface.txt"))
CONTRADICTED = {
    "python coroconf.facts.VERSION_MAX = 18446744073709551615",  # JSON cannot carry such a config_version
    "control refusal not-excused",  # not-in-maintenance; a refusal has only one code
}
"""Lines of one release that a later release has replaced, and that cannot hold beside their successors. It must not grow."""
ACCEPTED = {"control refusal no-unit"}
"""Refusals of a command that broke the scripts for an earlier release. No daemon has sent their codes."""
PROOFS = 'setting fencing.proofs default ["farewell", "agent", "watchdog", "operator"'
EXTENDED = {PROOFS + "]": PROOFS + ', "disk"]'}
"""Defaults that have only gained a value, which has no effect without a new setting: the released line, and that of today."""
CORRECTED = {"setting xapi.host_index default true": "setting xapi.host_index default false"}
"""Defaults that the only reader of the result has refused, in the same form. xapi before 25.29 refuses `HostIndex`."""
RAISED = {"setting vms.shutdown_timeout_s default 60": "setting vms.shutdown_timeout_s default 300"}
"""Defaults that have harmed users, in the same form. Each has an upgrade step in the changelog."""
OLD_STORY = """\
# A story with the first names.

nodes 3
vms
boot
settle
vm create a on n2
settle

order n1 excuse n2
order n1 wish a priority=5
at 0ms when chapter-on-the-wire operator-excuses n3 keep
advance 1s
----
"""


@pytest.fixture(scope="module")
def today() -> set[str]:
    return set(surface())


@pytest.fixture(params=RELEASES, ids=lambda path: path.name)
def released(request: pytest.FixtureRequest) -> set[str]:
    return set((request.param / "surface.txt").read_text(encoding="utf-8").splitlines())


def test_each_release_has_a_snapshot() -> None:
    assert (
        [path for path in sorted(Path(__file__).parent.iterdir()) if re.fullmatch("[0-9a-f]{7,}", path.name)] == RELEASES != []
    )


def test_nothing_is_gone(released: set[str], today: set[str]) -> None:
    wanted = {(EXTENDED | CORRECTED | RAISED).get(line, line) for line in released}
    assert sorted(line for line in wanted - today - CONTRADICTED - ACCEPTED if ": needs " not in line) == []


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


def test_the_log_has_former_codes_and_fields(tmp_path: Path) -> None:
    log = Log(str(tmp_path / "log"))
    log.say("vm-rogue", vm="web", belongs=2)
    log.say("vm-failed", vm="web", operation="start")
    log.close()
    assert [line.partition(" ")[2] for line in (tmp_path / "log").read_text().splitlines()] == [
        "WARNING vm-rogue vm=web belongs=2",
        "WARNING vm-stray vm=web belongs=2",
        "ERROR vm-failed vm=web operation=start deed=start",
    ]


def test_events_takes_every_code_of_a_release(released: set[str]) -> None:
    assert all(events.parse_log_code(line.split()[1]) for line in released if line.startswith("log "))
    assert [events.parse_log_code(each) for each in ("vm-stray", "node-excused")] == ["vm-rogue", "node-maintenance"]


def test_a_story_with_former_words_and_codes_holds(tmp_path: Path) -> None:
    files(tmp_path)
    expected = "n1 node-excused node=2 drained=False by=operator\nn2 EditVm(a)\n" + "n1 answers at last: ok node=2\n" * 2
    (tmp_path / "story").write_text(OLD_STORY + expected)
    status, out, _ = typed(tmp_path, "simulate ROOT/story")
    assert status == 0, out
