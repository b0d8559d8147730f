"""Each sabotage of table.toml is applied to a copy of the checkout, where its test or story must fail.

A `test` must pass without the sabotage, and fail an assertion with it. In a `story`, a checker must find a violation: the
core's own invariants are off, and a changed output does not count. `old` must occur exactly once in `file`. `also` has further
changes, if a second guard would prevent the harm.

No simulated run is known to detect the following faults. The reasons come from reading the code.

- A deadline is one token timeout too short: the detection and `margin_ms` leave more slack. A unit test compares the deadline
  with its sum.
- A late heartbeat, or one outside the primary view, renews the lease: the VMs also wait for the node's admission.
- A row names a definition that the others have not received: only a crash between two consecutive messages would lose it.
- An uncertain state of a VM counts as certain: the hypervisor's next report corrects it before the node acts.
"""

import contextlib
import functools
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
import venv
from pathlib import Path
from xml.etree import ElementTree

import pytest
from gate import TESTS
from lab import manual

TOP = TESTS.parent
TABLE = tomllib.loads(Path(__file__).with_name("table.toml").read_text())
ROWS = {f"{rule}-" + re.sub(r"\W+", "-", harm): row for rule, rows in TABLE.items() for harm, row in rows.items()}
OTHER_RULES = {
    "5": "a late heartbeat only ends a lease",
    "6": "a late decision only ends a lease",
    "12": "it only logs",
    "16": "it only delays a proof",
    "17": "it only chooses the master",
    "22": "it only avoids a needless quarantine",
    "37": "it only chooses among safe moves",
    "41": "it only delays a proof or a ballot",
}
"""Why these rules prevent neither a double run nor a loss of data."""
NO_INVARIANTS = {
    "file": "corolistener/engine/pump.py",
    "old": "check_invariants(self.core, actions, before, now)",
    "new": "pass",
}
PLAY = (
    "import sys; from corolistener.sim.runs import script; script.play_and_format_story(script.parse(open(sys.argv[1]).read()))"
)
FINDING = re.compile(r"^corolistener\S*\.Violated: .*", re.MULTILINE)
ASSERTION = re.compile(r"assert |AssertionError|Failed: DID NOT RAISE|corolistener\S*\.Violated")
MISFIT = re.compile(r"\b(Import|ModuleNotFound|Syntax|Indentation|Name|UnboundLocal|Attribute|Type)Error[:(]")
"""A sabotage that no longer fits the code would fail any test."""


def edits_of(row):
    return [row, *row.get("also", ())]


def python(top, *words):
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "PYTHON"))}
    environment["PYTHONHASHSEED"] = "0"
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # for a quicker start
    program = sys.executable if top == TOP else top / ".venv/bin/python"
    return subprocess.run([program, *words], cwd=top / "tests", env=environment, capture_output=True, text=True, timeout=1800)


def test_every_rule_has_a_sabotage_or_needs_none():
    rules = manual.rules()
    assert sorted([*TABLE, *OTHER_RULES]) == sorted([*rules, "argument", "database", "checkers"])


def test_every_old_text_occurs_once():
    edits = [NO_INVARIANTS, *(edit for row in ROWS.values() for edit in edits_of(row))]
    assert [edit for edit in edits if (TOP / edit["file"]).read_text().count(edit["old"]) != 1] == []


def test_every_named_story_and_test_is_in_the_gate():
    stories = {row["story"] for row in ROWS.values() if "story" in row}
    assert [story for story in stories if not (TESTS / f"scenarios/{story}.txt").exists()] == []
    named = {row["test"] for row in ROWS.values() if "story" not in row}
    files = {test.partition("::")[0] for test in named}
    listed = python(TOP, "-m", "pytest", "--collect-only", "-q", "-m", "not long", *sorted(files)).stdout
    found = {line.removeprefix("tests/") for line in listed.splitlines()}
    assert named - found - {test.partition("[")[0] for test in found} == set()


@pytest.fixture(scope="module")
def copy():
    """The copy has a virtual environment of its own, because the keeper and the hook ignore PYTHONPATH."""
    with tempfile.TemporaryDirectory(prefix="sabotaged-") as directory:
        top = Path(directory)
        for name in ("corolistener", "tests", "vmmgr_hooks", "conf", "scripts", "debian"):
            shutil.copytree(TOP / name, top / name, ignore=shutil.ignore_patterns("*-pytest-*.pyc"))
        shutil.copy(TOP / "setup.cfg", top)
        venv.create(top / ".venv", symlinks=True)
        shutil.copy(Path(sys.executable).with_name("corolistener"), top / ".venv/bin")
        [packages] = top.glob(".venv/lib/*/site-packages")
        for path in Path(sysconfig.get_path("purelib")).iterdir():
            if path.suffix != ".pth":
                (packages / path.name).symlink_to(path)
        (packages / "copy.pth").write_text(directory)
        yield top


def rewrite(path, text):
    path.write_text(text)
    Path(importlib.util.cache_from_source(path)).unlink(missing_ok=True)  # Python compares only the size and whole seconds


@contextlib.contextmanager
def sabotaged(copy, edits):
    with contextlib.ExitStack() as undo:
        for edit in edits:
            path = copy / edit["file"]
            text = path.read_text()
            undo.callback(rewrite, path, text)
            rewrite(path, text.replace(edit["old"], edit["new"]))
        yield


def run(copy, test):
    """Return pytest's process, and the message of the first failure. An error in a fixture is no failure."""
    report = copy / "report.xml"
    report.unlink(missing_ok=True)
    done = python(copy, "-m", "pytest", "-x", "-m", "not long", "--tb=native", f"--junitxml={report}", test)
    results = ElementTree.parse(report)
    if (skipped := results.find(".//skipped")) is not None:
        pytest.skip(skipped.get("message"))
    return done, "".join(each.get("message") for each in results.iter("failure"))


@functools.cache
def assert_passes(copy, test):
    done, _ = run(copy, test)
    assert done.returncode == 0, f"it fails without the sabotage too:\n{done.stdout}"


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, row in ROWS.items() if "story" not in row])
def test_the_named_test_fails(copy, name):
    row = ROWS[name]
    assert_passes(copy, row["test"])
    with sabotaged(copy, edits_of(row)):
        done, failure = run(copy, row["test"])
    assert ASSERTION.match(failure), done.stdout
    assert not MISFIT.search(done.stdout), done.stdout
    print(failure.splitlines()[0])


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, row in ROWS.items() if "story" in row])
def test_a_checker_ends_the_named_story(copy, name):
    """Neither a changed output nor a core that fails shows that a checker works."""
    row = ROWS[name]
    with sabotaged(copy, [NO_INVARIANTS, *edits_of(row)]):
        said = python(copy, "-c", PLAY, f"scenarios/{row['story']}.txt").stderr
    finding = FINDING.search(said)
    assert finding, said
    assert not MISFIT.search(said), said
    print(finding[0])
