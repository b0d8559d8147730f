"""After SIGTERM the node leaves the cluster, unless systemd is restarting the unit. A fake program replaces systemctl."""

from pathlib import Path

import pytest

from corolistener.daemon.process.restart_job import (
    is_host_rebooting,
    is_host_shutting_down,
    is_unit_restarting,
    query_stop_jobs,
)


@pytest.fixture
def systemctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Put a fake systemctl into PATH. Each test supplies the script's content."""
    program = tmp_path / "systemctl"
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("INVOCATION_ID", "0123456789abcdef")
    return program


def says(program: Path, text: str) -> None:
    program.write_text(f"#!/bin/sh\necho '{text}'\n")
    program.chmod(0o755)


@pytest.mark.parametrize(
    ("jobs", "restarting"),
    [
        ("4711 corolistener.service restart running", True),
        ("12 corosync.service restart waiting\n13 corolistener.service restart waiting", True),
        ("4711 corolistener.service stop running", False),
        ("4711 corosync.service restart running", False),
        ("No jobs running.", False),
        ("", False),
    ],
)
def test_only_a_restart_job_of_this_unit_counts(systemctl: Path, jobs: str, restarting: bool) -> None:
    says(systemctl, jobs)
    assert is_unit_restarting(query_stop_jobs()) is restarting


def test_a_stop_of_the_unit_is_no_shutdown_of_the_host(systemctl: Path) -> None:
    says(systemctl, "7 corolistener.service stop running")
    assert not is_host_shutting_down(query_stop_jobs())
    says(systemctl, "7 corolistener.service stop running\n9 shutdown.target start waiting")
    assert is_host_shutting_down(query_stop_jobs())


@pytest.mark.parametrize(("target", "reboots"), [("reboot", True), ("kexec", True), ("soft-reboot", True), ("poweroff", False)])
def test_a_reboot_is_told_from_a_poweroff(systemctl, target, reboots):
    says(systemctl, f"7 corolistener.service stop running\n8 {target}.target start waiting\n9 shutdown.target start waiting")
    assert is_host_rebooting(query_stop_jobs()) is reboots


def test_without_systemd_or_without_an_answer_it_is_a_farewell(systemctl: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert is_unit_restarting(query_stop_jobs()) is False, "there is no systemctl"
    says(systemctl, "4711 corolistener.service restart running")
    monkeypatch.delenv("INVOCATION_ID")
    assert is_unit_restarting(query_stop_jobs()) is False, "systemd did not start this process"


def test_a_slow_answer_of_systemd_does_not_turn_a_restart_into_a_farewell(systemctl: Path) -> None:
    systemctl.write_text("#!/bin/sh\n/bin/sleep 2.5\necho '4711 corolistener.service restart running'\n")
    systemctl.chmod(0o755)
    assert is_unit_restarting(query_stop_jobs()) is True
