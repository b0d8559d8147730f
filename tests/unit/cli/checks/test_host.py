"""Tests `check` for free disk space, write access, write-protected files and systemd units."""

import os
import subprocess
from pathlib import Path

import pytest

from corolistener.cli.checks import host, report
from corolistener.cli.checks.findings import Finding, Found
from corolistener.settings.schema import Cluster, Settings
from unit.effects.conffiles import make_read_only, mount_small
from unit.effects.conftest import in_mounts_of_its_own

from .test_check import found

SHIPPED = (Path(__file__).parents[4] / "conf/corolistener.service").read_text()
AFTER = " ".join(line.partition("=")[2] for line in SHIPPED.splitlines() if line.startswith("After="))
WANTS = " ".join(line.partition("=")[2] for line in SHIPPED.splitlines() if line.startswith("Wants="))


FOUND = Found(Settings(), None, None)


def room(path: Path) -> tuple[str, str]:
    [finding] = host.check_free_space("state", str(path), FOUND)
    return finding.level, finding.text


@pytest.mark.privileged
def test_room(tmp_path: Path) -> None:
    def scene() -> None:
        mount_small(tmp_path, 100 << 20)
        assert room(tmp_path) == ("ok", "state can be written")
        with open(tmp_path / "fill", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, 60 << 20)
        assert room(tmp_path) == ("warning", "only 40 MiB are free for state")
        with open(tmp_path / "fill", "ab") as file:
            os.posix_fallocate(file.fileno(), 0, (100 << 20) - 4096)
        level, text = room(tmp_path)
        assert (level, "not even 1 MiB" in text) == ("error", True)
        (tmp_path / "fill").unlink()
        make_read_only(tmp_path)
        assert room(tmp_path) == ("error", "state cannot be written: Read-only file system")

    in_mounts_of_its_own(scene)
    assert not list(tmp_path.iterdir())


def test_a_directory_that_does_not_exist_yet(tmp_path: Path) -> None:
    assert list(host.check_free_space("state", str(tmp_path / "none"), FOUND)) == []


@pytest.mark.parametrize(
    ("mib", "inodes", "level", "words"),
    [
        ((100, 11), (1000, 101), "ok", "it has room"),
        ((100_000, 300), (10**6, 20_000), "ok", "it has room"),
        ((0, 0), (0, 0), "ok", "it has room"),
        ((100, 9), (1000, 900), "warning", "only 9 of 100 MiB are free: delete what fills it (`du -xah /run"),
        ((100, 90), (1000, 99), "warning", "only 99 of 1000 inodes are free: delete what fills it (`du -x --inodes /run"),
        ((100, 0), (1000, 99), "error", "0 of 100 MiB are free, so VMs"),
        ((100, 9), (1000, 0), "error", "0 of 1000 inodes are free, so VMs"),
    ],
)
def test_the_room_in_run(
    monkeypatch: pytest.MonkeyPatch, mib: tuple[int, int], inodes: tuple[int, int], level: str, words: str
) -> None:
    """Each pair has the total and the free amount."""
    look = os.statvfs_result((1 << 20, 1 << 20, *mib, mib[1], *inodes, inodes[1], 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: look)
    finding = next(host.check_run_space(FOUND))
    assert (finding.level, finding.text[: len(words)]) == (level, words)
    reported = [(each.code, each.blocks) for each in report.from_findings([finding], None).findings]
    assert reported == {"ok": [], "warning": [("run-full", False)], "error": [("run-full", True)]}[level]


def replaceable(path: Path) -> list[Finding]:
    return list(host.check_conf_replaceable(found(Settings(cluster=Cluster(corosync_conf=str(path))))))


@pytest.mark.privileged
def test_a_file_that_is_a_mount_cannot_be_replaced(tmp_path: Path) -> None:
    path = tmp_path / "corosync.conf"
    path.touch()
    assert replaceable(path) == []

    def scene() -> None:
        subprocess.run(["mount", "--bind", str(path), str(path)], check=True)
        [finding] = replaceable(path)
        assert (finding.level, "a mount point" in finding.text) == ("error", True)

    in_mounts_of_its_own(scene)


@pytest.mark.privileged
def test_a_file_that_is_protected(tmp_path: Path) -> None:
    path = tmp_path / "corosync.conf"
    path.touch()
    if subprocess.run(["chattr", "+i", str(path)], capture_output=True).returncode:
        pytest.skip("this file system knows no protected files")
    try:
        [finding] = replaceable(path)
        assert finding.text.endswith(f"chattr -ia {path}")
    finally:
        subprocess.run(["chattr", "-i", str(path)], check=True)


def shown(ours: str = "", corosync: str = "", after: str = AFTER) -> str:
    """Return the output of `systemctl show` for both units. Lines in `ours` and `corosync` replace the normal ones."""
    units = []
    for name, lines in ((host.UNIT, ours), (host.COROSYNC, corosync)):
        usual = {"Id": name, "Before": "shutdown.target xapi.service", "Wants": WANTS, "After": f"basic.target {after}"}
        usual |= {"LoadState": "loaded", "UnitFileState": "enabled", "NeedDaemonReload": "no"}
        usual |= dict(line.split("=", 1) for line in lines.splitlines())
        units.append("\n".join(f"{key}={value}" for key, value in usual.items()))
    return "\n\n".join(units) + "\n"


@pytest.mark.parametrize(
    ("output", "level", "word"),
    [
        (shown(), "ok", "start at boot"),
        (shown(corosync="UnitFileState=disabled"), "ok", "start at boot"),
        (shown(ours="UnitFileState=disabled"), "warning", "systemctl enable corolistener.service"),
        (shown(ours="LoadState=not-found"), "warning", "corolistener.service is not-found"),
        (shown(corosync="LoadState=masked"), "warning", "corosync.service is masked"),
        (shown(ours="NeedDaemonReload=yes"), "warning", "systemctl daemon-reload"),
        (shown(after=AFTER.replace("corosync.service", "")), "warning", "lacks After=corosync.service:"),
        (shown(ours="Wants="), "warning", "lacks Wants="),
    ],
)
def test_units(output: str, level: str, word: str) -> None:
    [finding] = host.unit_findings(output, SHIPPED)
    assert (finding.level, word in finding.text) == (level, True), finding.text


def test_a_unit_is_not_missed_under_its_alias():
    output = shown(after=AFTER.replace(" iscsi.service", ""))
    assert [each.level for each in host.unit_findings(output, SHIPPED)] == ["warning"]
    assert [each.level for each in host.unit_findings(output, SHIPPED, {"iscsi.service": "open-iscsi.service"}.get)] == ["ok"]
