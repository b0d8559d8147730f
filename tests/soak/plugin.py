"""pytest's side of the soak: leaves out what has passed, and records each result at once."""

import os
import time

import pytest

from soak import record
from soak.record import Outcome, Result

TIME_IS_UP = "the soak's time is up"
FAILURES = record.TOP / "build/soak-failures.log"


def pytest_addoption(parser):
    parser.addoption("--soak", metavar="PART", help="run what has not passed in this part, and record it")
    parser.addoption("--soak-until", type=int, metavar="UNIX_TIME", help="begin no test after this time")
    parser.addoption("--soak-whole", action="store_true", help="these are all tests of the part: forget the others")


def pytest_configure(config):
    if not config.option.soak:
        return
    config.pluginmanager.register(Runner(config.option))
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(config.option.soak))


def clock() -> float:
    """Return seconds. At idle priority, waiting for the processor does not count."""
    if os.sched_getscheduler(0) != os.SCHED_IDLE:
        return time.monotonic()
    used = os.times()
    return used.user + used.system + used.children_user + used.children_system


class Runner:
    """Selects and times the tests, in each process that runs some."""

    def __init__(self, option):
        self.option = option
        self.began = 0.0

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, session, items):
        tests = {item.nodeid for item in items}
        if not tests:
            raise pytest.UsageError("the arguments select no test of this part")
        with record.changing(self.option.soak) as results:
            for test in tests:
                results.setdefault(test, Result())
            if self.option.soak_whole and not session.testsfailed:
                for gone in results.keys() - tests:
                    may_be_renamed = "::" in gone and results[gone].outcome == Outcome.FAILED
                    if not may_be_renamed:
                        del results[gone]
        items[:] = [item for item in items if results[item.nodeid].outcome != Outcome.PASSED]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self):
        self.began = clock()
        if time.time() >= self.option.soak_until:
            pytest.skip(TIME_IS_UP)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.seconds = clock() - self.began
        return report


class Recorder:
    """Writes the results, in the process that also learns of a worker's crash."""

    def __init__(self, part):
        self.part = part
        self.commit = record.clean_commit()
        self.passing = set()

    def pytest_collectreport(self, report):
        if report.failed:
            self.store(report, Outcome.FAILED)

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self.store(report, Outcome.FAILED)
            self.explain(report)
        elif report.skipped:
            if TIME_IS_UP not in report.longreprtext:
                self.store(report, Outcome.SKIPPED)
        elif report.when == "call":
            self.passing.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self.passing:
            self.store(report, Outcome.PASSED)

    def pytest_sessionfinish(self, session):
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def store(self, report, outcome):
        if self.commit is None or record.clean_commit() != self.commit:
            pytest.exit("the checkout has changed, so further results would not count: soak in a checkout of its own")
        with record.changing(self.part) as results:
            known = results.get(report.nodeid, Result())
            if outcome == Outcome.SKIPPED and known.outcome == Outcome.FAILED:
                return
            results[report.nodeid] = Result(outcome, self.commit, getattr(report, "seconds", 0))

    def explain(self, report):
        """Keep the text of a failure, which pytest prints only when the part ends."""
        FAILURES.parent.mkdir(exist_ok=True)
        with FAILURES.open("a", encoding="utf-8", errors="replace") as file:
            file.write(f"\n==== {report.nodeid} at {self.commit}\n{report.longreprtext}\n")
            for title, text in report.sections:
                file.write(f"---- {title}\n{text}\n")
