"""pytest's side of the record: leaves out what has passed, stores each result at once, and stops when the time is over."""

import math
import time
from functools import cache

import pytest

from record.content import Content
from record.results import FAILED, PASSED, SECOND_TRY, SKIPPED, TOP, Part, Result

TIME_IS_OVER = "the time is over"


def pytest_addoption(parser):
    parser.addoption("--record", metavar="PART", help="record the results as this part of `scripts/test all`")
    parser.addoption("--turn", choices=("failures", "others"), help="run the tests whose last run has failed, or the others")
    parser.addoption("--until", type=float, default=math.inf, help="begin no test after this Unix time")


def pytest_configure(config):
    if config.option.record:
        config.pluginmanager.register(Recorder(config))


class Recorder:
    """Runs in every process of xdist. The workers select and stop, and the controller stores the results."""

    def __init__(self, config):
        self.config = config
        self.part = Part(config.option.record)
        self.content = Content(TOP)
        self.of_file = cache(self.content.of_test)
        self.results = {}

    def checksum(self, test):
        return self.of_file(test.partition("::")[0])

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, session, items):
        checksums = {item.nodeid: self.checksum(item.nodeid) for item in items}
        # A file that cannot be imported has tests that the list would lack.
        self.part.expect(self.content, {} if session.testsfailed else checksums)
        due = {test for test, checksum in checksums.items() if self.part.state(test, checksum) not in (PASSED, SECOND_TRY)}
        if self.config.option.turn == "failures":
            due &= self.part.failures()
        else:
            due -= self.part.failures()
        items[:] = [item for item in items if item.nodeid in due]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item):
        if time.time() >= self.config.option.until:
            item.session.shouldstop = TIME_IS_OVER

    def pytest_runtest_logreport(self, report):
        if hasattr(self.config, "workerinput"):
            return
        test = report.nodeid
        result = self.results.get(test, Result(test, self.checksum(test), PASSED))
        if report.failed:
            result = result._replace(outcome=FAILED)
        elif report.skipped:
            why = report.wasxfail if hasattr(report, "wasxfail") else report.longrepr[2]
            result = result._replace(outcome=SKIPPED, why=why.removeprefix("Skipped: "))
        self.results[test] = result
        if report.failed or report.when == "teardown":
            self.part.add(result)

    def pytest_sessionfinish(self, session, exitstatus):
        late = exitstatus == pytest.ExitCode.INTERRUPTED and time.time() >= self.config.option.until
        if (late or exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED) and not session.testsfailed:
            session.exitstatus = pytest.ExitCode.OK
