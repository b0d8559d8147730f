"""Every key of the status is judged or known as information, and every problem appears in every view and in the manual."""

import asyncio
import html
import re
import time
from types import SimpleNamespace

import pytest
from lab import manual

from corolistener.answers.status import Status
from corolistener.answers.typed import keys_of
from corolistener.cli import status
from corolistener.cli.checks import daemon
from corolistener.cli.checks.findings import Found
from corolistener.cli.notify import texts
from corolistener.cli.top import sections
from corolistener.diagnosis.problems import find_problems
from corolistener.diagnosis.rule import LEVELS, RULES
from corolistener.diagnosis.verdict import HARMLESS
from corolistener.diagnosis.vms import level_of_vm
from corolistener.monitor.metrics import Metrics
from corolistener.monitor.pages import Pages
from corolistener.monitor.questions import Questions
from corolistener.monitor.snapshot import Snapshot
from corolistener.settings.schema import Settings
from corolistener.text import vm_text

from .examples import EXAMPLES, answers

INFORMATION = {
    "": "version protocol uptime_ms cluster role phase acting ring epoch config file service locks watchdog last_reset",
    "node": "name address",
    "lease": "ms_left duration_ms",
    "nodes": "ip role priority replication config_version eligible fences watchdog_ms disk_beat_ms",
    "address": "ip prefix device state",
    "health": "checked",
    "health.devices": "restarts",
    "database": "system primary synchronous replicas overrulable",
    "ledger": "version stored committed placements owner without",
    "arbiter": "holders without",
    "drills": "at",
    "verdict": "nodes",
    "owed": "proof_ms",
    "mirrors": "id path slot committed vms why sector retries",
    "mirrors.copies": "published resyncing renewals group fragile read_left_s",
    "mirrors.scrub": "state number percent left_s broken verified verified_s",
}
"""The keys that no rule reads, by their objects. A new key needs a rule, or a place here."""


class Watched(dict):
    """An object of an answer that records which keys are read."""

    def __init__(self, values, path, read):
        super().__init__({key: _watched(value, f"{path}{key}.", read) for key, value in values.items()})
        self.path, self.read = path, read

    def __getitem__(self, key):
        self.read.add(self.path + key)
        return super().__getitem__(key)

    def get(self, key, default=None):
        self.read.add(self.path + key)
        return super().get(key, default)


def _watched(value, path, read):
    if isinstance(value, list):
        return [_watched(each, path, read) for each in value]
    return Watched(value, path, read) if isinstance(value, dict) else value


def unread(kind, read, path=""):
    for name, key in keys_of(kind).items():
        if path + name not in read:
            yield path + name
        elif key.nested is not None:
            yield from unread(key.nested, read, f"{path}{name}.")


def test_every_key_of_the_status_is_judged_or_is_information():
    read = set()
    for code in EXAMPLES:
        find_problems(Watched(answers(code), "", read))
    find_problems(Watched(answers("node-absent") | {"proven": []}, "", read))
    assert set(unread(Status, read)) == {
        f"{part}.{key}".lstrip(".") for part, keys in INFORMATION.items() for key in keys.split()
    }


def test_a_healthy_cluster_has_no_problem():
    assert find_problems(answers()) == []


def test_a_start_that_is_in_doubt_blocks_the_failover():
    given = answers()
    given["tolerance"] |= {"any": 0, "tolerate": 0, "blocked": [{"lose": [3], "gaps": [{"why": "image-locks", "nodes": []}]}]}
    assert [each["code"] for each in find_problems(given)] == ["failover-blocked"]


@pytest.fixture(scope="module")
def watcher():
    """A question to the daemon may outlast its page, so all pages share one event loop."""
    with asyncio.Runner() as runner:
        made = SimpleNamespace(snapshot=Snapshot(), run=runner.run)
        made.pages = Pages(made, Questions("/nonexistent"), "", in_cockpit=False)
        yield made


@pytest.mark.parametrize("code", RULES)
def test_each_problem_appears_alike_in_every_view(code, watcher):
    given = answers(code)
    diagnosed = given | {"problems": find_problems(given)}
    (problem,) = (each for each in diagnosed["problems"] if each["code"] == code)
    is_folded = problem["cause"] is not None
    assert is_folded == (code == "on-hold"), "it never occurs without its cause"
    parts = {"info": given["info"], "summary": given["vms"], "tolerance": given["tolerance"], "failover": given["failover"]}
    watcher.snapshot = Snapshot(given, taken=time.monotonic() + 3600, error="", **parts)
    page = html.unescape(re.sub("<[^>]*>", "", watcher.run(watcher.pages.render("/", {}))))
    views = {
        "status": "\n".join(status.status_lines(diagnosed)),
        "top": "\n".join(
            f"{row.level} {row.cells} {row.text}" for it in sections.from_snapshot(watcher.snapshot) for row in it.rows
        ),
        "check": "\n".join(map(str, daemon.check_status(Found(Settings(""), None, None, None, diagnosed)))),
        "notification": "\n".join(texts.current_problem_lines(diagnosed["problems"])),
    }
    if is_folded:
        assert all(problem["text"].partition(": ")[0] in text for text in (page, *views.values()))
        return
    for name, text in views.items():
        (line,) = (each for each in text.splitlines() if problem["text"] in each and code in each)
        assert (line.startswith(problem["level"]), problem["remedy"] in text) == (True, True), name
    for part in (*problem["text"].split(": ", 1), problem["remedy"]):
        assert part.replace("`", "") in page
    assert ("All is well" in page) == ("All is well" in views["top"]) == (code in HARMLESS)
    series = f'corolistener_problems{{cluster="{given["cluster"]}",code="{code}",level="{problem["level"]}"}} 1.0'
    assert series in Metrics(watcher).scrape()[0].decode()
    assert not re.search(r"\bnodes? [0-9]|(?<!any) [1-3]`", f"{problem['text']} {problem['remedy']}"), "nodes have names"


def test_each_code_has_its_remedy_in_the_manual():
    rows = [
        (code, level)
        for level in LEVELS
        for code in re.findall(r"(?m)^\| `([a-z-]+)` \| .+ \| .+ \|$", manual.section("problems", f"{level.capitalize()}s"))
    ]
    assert sorted(rows) == sorted((code, rule.level) for code, rule in RULES.items())


def test_no_loss_is_tolerated_if_no_vm_can_fail_over():
    given = answers("vms-pinned")["tolerance"]
    assert status.describe_tolerance(given, 1) == "the loss of any node, except for 1 VM that is not protected"
    assert status.describe_tolerance(given | {"covered": 0}, 1).startswith("no loss")


@pytest.mark.parametrize("code", [code for code, example in EXAMPLES.items() if "vms.notable" in example])
def test_a_vm_has_the_level_of_its_problem(code):
    (group,) = answers(code)["vms"]["notable"]
    assert level_of_vm(group["vms"][0] | {"kind": group["kind"]}) == RULES[code].level


@pytest.mark.parametrize(("stuck", "state", "codes"), [("", "running", []), ("it hangs", "suspended", ["vms-suspended"])])
def test_the_last_pages_of_a_live_migration_are_no_suspension(stuck: str, state: str, codes: list[str]) -> None:
    found = answers("vms-suspended")
    (vm,) = found["vms"]["notable"][0]["vms"]
    source = vm["instances"][0] | {"state": "suspended", "stuck": stuck}
    vm |= {"state": "suspended", "pause": "busy", "to": 1, "live": True, "instances": [source, source | {"node": 1}]}
    assert [each["code"] for each in find_problems(found)] == codes
    line = vm_text.status_line(vm, {1: "alpha", 3: "gamma"})
    assert (line.split()[2], "suspended:" in line) == (state, bool(stuck))
