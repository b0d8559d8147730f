"""From the daemon's feeds, through the keeper's note, to the log of the next boot."""

from types import SimpleNamespace

import pytest

from corolistener.core.vms.watchdog.needs import Starve
from corolistener.daemon.node.resets import Resets
from corolistener.effects.fencing import watchdog_sysfs
from corolistener.effects.keeper import files, hold_files
from corolistener.effects.keeper.resets import NOTE, Announcer
from corolistener.sim.runs.script import Teller
from corolistener.text.hold_text import RESETS


class Host:
    """The files of a host whose daemon has just fed a watchdog of 10 s."""

    def __init__(self, directory, monkeypatch):
        self.run = str(directory)
        self.monkeypatch = monkeypatch
        self.now = 1000
        self.logged = []
        monkeypatch.setattr(files, "now_ms", lambda: self.now)
        monkeypatch.setattr(watchdog_sysfs, "WATCHDOGS", directory)
        self.core = SimpleNamespace(fed_at=1000, armed_ms=10_000, why_starving=lambda now: "vms")
        self.keeper = Announcer(self.run)
        self.start_daemon()
        self.daemon.on_step(self.core, self.now)

    def start_daemon(self):
        self.daemon = Resets(self.run, self.run, SimpleNamespace(say=lambda code, at, why: self.logged.append(why)))
        self.daemon.load_last_reset()

    def passes(self, ms, daemon=False):
        end = self.now + ms
        while self.now < end:
            if daemon:
                self.daemon.on_step(self.core, self.now)
            self.now += self.keeper.update_note()

    def boot(self):
        self.monkeypatch.setattr(files, "BOOT", files.BOOT + b"1")
        self.start_daemon()
        return self.daemon.last and self.daemon.last["why"]


@pytest.fixture
def host(tmp_path, monkeypatch):
    return Host(tmp_path, monkeypatch)


@pytest.mark.parametrize(("daemon", "why"), [(True, "vms"), (False, "no-daemon")])
def test_a_reset_is_logged_once_and_shown_for_one_boot(host, daemon, why):
    host.passes(10_000, daemon)
    assert host.boot() == why
    host.start_daemon()
    assert (host.daemon.last["why"], host.logged) == (why, [why])
    assert host.boot() is None


@pytest.mark.parametrize("ms", [1000, 7000, 20_000])
def test_a_power_loss_at_another_time_is_no_reset(host, ms):
    host.passes(ms)
    assert host.boot() is None


@pytest.mark.parametrize("rescue", [{"fed_at": 10_000}, {"armed_ms": 0}])
def test_a_rescue_in_the_last_second_removes_the_note(host, rescue):
    host.passes(9000)
    vars(host.core).update(rescue)
    host.passes(500, daemon=True)
    assert host.boot() is None


def test_a_hold_outdates_the_reason_of_the_dead_daemon(host):
    host.passes(3000, daemon=True)
    files.write_number(host.run, hold_files.FED, host.now)
    host.passes(10_000)
    assert host.boot() == "no-daemon"


def test_a_daemon_that_restarts_without_feeding_does_not_move_the_reset(host):
    host.passes(5000)
    host.core.fed_at = 0
    host.start_daemon()
    host.passes(5000, daemon=True)
    assert host.boot() == "vms"


def test_a_chip_with_two_rounds_may_reset_after_the_first(host):
    hold_files.write_feeding(host.run, hold_files.Feeding(1000, 20_000, 2, host.run))
    host.passes(10_000)
    assert host.boot() == "no-daemon"


@pytest.mark.parametrize(("bootstatus", "why"), [("32\n", "unknown"), ("16\n", None), ("0\n", None)])
def test_without_a_readable_note_the_driver_is_asked(host, tmp_path, bootstatus, why):
    (tmp_path / NOTE).write_text("[1]")
    (tmp_path / "watchdog0").mkdir()
    (tmp_path / "watchdog0/bootstatus").write_text(bootstatus)
    assert host.boot() == why


def test_the_real_core_gives_a_reason_that_has_a_text():
    teller = Teller()
    teller.play(["nodes 3", "vms boots=never watchdog=10s", "boot", "settle", "vm create web on n2", "settle"])
    daemon = teller.w.daemons[2]
    core = daemon.pump.core
    assert (core.armed_ms, core.why_starving(daemon.now())) == (10_000, "")
    teller.play(["hang n2 vm-suspend", "cut n2", "advance 9s"])
    assert core.why_starving(daemon.now()) == "vms"
    assert {each.value for each in Starve} <= RESETS.keys()
