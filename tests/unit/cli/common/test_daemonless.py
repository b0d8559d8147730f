"""`status` on a host whose daemon does not answer."""

import subprocess
import sys

import pytest

from corolistener.cli.common import daemonless
from corolistener.core.model.hold.records import HoldReport, Permit, Voters
from corolistener.effects.keeper import files, hold_files
from corolistener.settings.schema import Settings

NOW = 100_000


@pytest.fixture
def run(root, monkeypatch):
    monkeypatch.setattr(files, "now_ms", lambda: NOW)
    (root / "key").touch()
    (root / "run").mkdir()
    return f"{root}/run"


def hold(run, until, most_ms=None):
    hold_files.write_permit(run, Permit(voters=Voters(), lease_ms=3700, beat_ms=500, granted=True, most_ms=most_ms))
    hold_files.write_report(run, HoldReport(until=until, leased_until=NOW - 20_500))


def test_held_vms_are_reported_after_the_usual_error(typed, run):
    hold(run, NOW + 1, most_ms=60_000)
    for words in (["status"], ["status", "--json"]):
        status, out, err = typed(*words)
        error, held, limit, advice = err.splitlines()
        assert (status, out) == (1, "")
        assert "no daemon at" in error
        assert "are held" in held
        assert "ends in 40 s" in limit
        assert "repair the daemon, do not reboot" in advice


@pytest.mark.parametrize(
    ("timeout_ms", "unfed_ms", "told"),
    [(10_000, 3500, "resets this host in 7 s"), (10_000, 30_000, "should have reset"), (0, 3500, "no watchdog is armed")],
)
def test_without_a_hold_the_reset_counts_from_the_last_feed(typed, run, timeout_ms, unfed_ms, told):
    hold(run, NOW)
    hold_files.write_feeding(run, hold_files.Feeding(1, timeout_ms, 1, run))
    files.write_number(run, hold_files.FED, NOW - unfed_ms)
    last = typed("status").err.splitlines()[-1]
    assert "are not held" in last
    assert told in last


@pytest.mark.parametrize("broken", ["corolistener.settings.schema", "corolistener.diagnosis", "msgspec"])
def test_a_broken_import_does_not_hide_the_hold(root, run, broken):
    hold(run, 2**60)
    code = f"import sys; sys.modules[{broken!r}] = None; import corolistener.__main__"
    words = [sys.executable, "-c", code, "status", "--config", f"{root}/corolistener.toml"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert (done.returncode, "the VMs on this host are held" in done.stderr) == (1, True)


def test_the_error_of_a_failed_start_comes_with_the_advice_to_start(typed, root, run):
    code = "import sys; sys.modules['corolistener.daemon'] = None; import corolistener.__main__"
    subprocess.run([sys.executable, "-c", code, "run", "--config", f"{root}/corolistener.toml"], check=False)
    error = typed("status").err
    assert "its last start failed: ModuleNotFoundError: import of corolistener.daemon halted" in error
    assert "`systemctl start corolistener`" in error


def test_the_copied_directory_is_the_default():
    assert Settings("").paths.state == daemonless.STATE
