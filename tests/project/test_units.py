"""Tests the shipped systemd unit.

The unit has hardening options, but none that would break hooks or fence agents. It restarts a
repeatedly crashing daemon with an increasing back-off.
"""

import os
import re
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from lab.systemd_guest import AFTER_219

from corolistener.cli.setup import qdevice
from corolistener.core.model.config import VmConfig
from corolistener.core.vms.departure import EMPTYING_MS
from corolistener.host.systemd import LEAVE_S, stop_timeout_s

ROOT = Path(__file__).parents[2]
UNIT = ROOT / "conf/corolistener.service"
DROP_IN = ROOT / "conf/corosync.service.d/corolistener.conf"
REFUSED = {
    "A mount namespace hides what a hook mounts, and the lock files, devices and sysctls": """
        PrivateTmp PrivateDevices PrivateMounts ProtectSystem ProtectHome ProtectProc ProcSubset ProtectKernelTunables
        ProtectKernelModules ProtectKernelLogs ProtectControlGroups ReadWritePaths InaccessiblePaths""",
    "They forbid unlisted devices, and the watchdog can have any name": "ProtectClock DevicePolicy DeviceAllow",
    "Address, shared memory and users are the host's": "ProtectHostname PrivateIPC PrivateNetwork PrivateUsers IPAddressDeny",
    "`ip netns`, virtiofsd and passt create namespaces": "RestrictNamespaces",
    "It forbids SELinux transitions, sudo and setuid programs": "NoNewPrivileges",
    "QEMU, Java and databases generate code": "MemoryDenyWriteExecute",
    "The event loop and QEMU use real-time priority": "RestrictRealtime",
    "Hooks would create files differently than in a shell": "RestrictSUIDSGID UMask",
    "Tools of hardware vendors are often 32-bit programs": "SystemCallArchitectures",
}
"""The options that would break hooks or fence agents, by reason."""
USED = ("CapabilityBoundingSet", "LockPersonality", "RestrictAddressFamilies", "SystemCallFilter", "SystemCallErrorNumber")
needs_systemd = pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="no systemd-analyze here")


def options(path: Path) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for line in path.read_text().splitlines():
        if (match := re.fullmatch(r"([A-Z]\w+)=(.*)", line)) is not None:
            found.setdefault(match[1], []).append(match[2])
    return found


@pytest.mark.parametrize("path", [UNIT, DROP_IN, ROOT / "conf/corolistener-keeper.service"])
def test_systemd_219_can_run_the_units(path: Path) -> None:
    """RuntimeDirectory= is known there, but the directory would not survive a restart."""
    known = """After Before CapabilityBoundingSet Description Documentation Environment ExecReload ExecStart ExecStartPre
        ExecStop ExecStopPost FileDescriptorStoreMax KillMode NotifyAccess OOMScoreAdjust PartOf PrivateTmp Restart
        RestartPreventExitStatus RestartSec RestrictAddressFamilies StartLimitInterval SyslogLevel SystemCallErrorNumber
        SystemCallFilter TimeoutStopSec Type WantedBy Wants WatchdogSec"""
    found = options(path)
    assert set(found) <= {*known.split(), *AFTER_219}
    commands = [each for name in found if name.startswith("Exec") for each in found[name] if each]
    assert [each for each in commands if not re.match("-?/|corolistener ", each)] == []  # the RPM adds the program's path


def test_the_options_are_there() -> None:
    found = options(UNIT)
    assert set(USED) <= set(found)
    assert found["NotifyAccess"] == ["main"]
    assert found["StateDirectoryMode"] == ["0700"]
    assert found["LockPersonality"] == ["yes"]
    assert "CAP_SYS_TIME" in found["CapabilityBoundingSet"][0]
    for kept in (
        "CAP_SYS_PTRACE",
        "CAP_SYS_ADMIN",
        "CAP_NET_ADMIN",
        "CAP_NET_RAW",
        "CAP_SYS_NICE",
        "CAP_SYS_MODULE",
        "CAP_KILL",
    ):
        assert kept not in found["CapabilityBoundingSet"][0]
    for kept in ("AF_UNIX", "AF_INET", "AF_INET6", "AF_NETLINK", "AF_PACKET", "AF_VSOCK", "AF_KEY", "AF_ALG"):
        assert kept not in " ".join(found["RestrictAddressFamilies"]).split()


@pytest.mark.parametrize("path", [UNIT, DROP_IN])
def test_nothing_is_taken_from_hooks_and_agents(path: Path) -> None:
    refused = " ".join(REFUSED.values()).split()
    found = options(path)
    assert {name for name in refused if found.get(name, ["no"]) != ["no"]} == set()


@needs_systemd
def test_the_figure_is_the_measured_one(tmp_path: Path) -> None:
    def measured(text: str) -> str:
        unit = tmp_path / "corolistener.service"
        unit.write_text(text)
        words = ["systemd-analyze", "security", "--offline=yes", "--no-pager", str(unit)]
        said = subprocess.run(words, capture_output=True, text=True, check=False)
        found = re.search(r"Overall exposure level for \S+: ([0-9.]+)", said.stdout)
        assert found, said.stdout + said.stderr
        return found[1]

    text = UNIT.read_text()
    bare = "\n".join(line for line in text.splitlines() if not line.startswith(USED))
    version = re.search(
        r"systemd (\d+)", subprocess.run(["systemd-analyze", "--version"], capture_output=True, text=True).stdout
    )
    with_them, without = float(measured(text)), float(measured(bare))
    assert with_them < without
    if version and version[1] == "252":
        assert f"{without:g} without these lines, {with_them:g} with them" in text


@needs_systemd
def test_systemd_knows_every_option(tmp_path: Path) -> None:
    unit = tmp_path / "corolistener.service"
    unit.write_text(UNIT.read_text().replace("ExecStart=corolistener", "ExecStart=/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", str(unit)], capture_output=True, text=True, check=False)
    assert str(unit) not in done.stderr, done.stderr
    unit.write_text(unit.read_text().replace("LockPersonality=", "LockPersonalty="))
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", str(unit)], capture_output=True, text=True, check=False)
    assert "LockPersonalty" in done.stderr, "it would have been told"


def test_a_daemon_that_ends_again_and_again_is_started_ever_more_seldom(tmp_path: Path) -> None:
    """Run the ExecStartPre command with stubs for sleep and systemctl that record their arguments."""
    found = re.search(r"^ExecStartPre=-((?:.*\\\n)*.*)", UNIT.read_text(), re.MULTILINE)
    assert found is not None
    command = shlex.split(found[1].replace("\\\n", " ").replace("%n", "corolistener.service"))
    for name, text in {"sleep": 'echo "$1"', "systemctl": 'cat "$RUNTIME_DIRECTORY/restarts"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "RUNTIME_DIRECTORY": str(tmp_path)}

    def pause() -> int:
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
        assert done.stderr == ""
        return int(done.stdout or 0)

    def lived(seconds: int) -> None:
        os.utime(tmp_path / "starts", (time.time() - seconds,) * 2)

    (tmp_path / "restarts").write_text("9\n")
    began = time.time()
    assert [pause() for _ in range(14)] == [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 32, 32, 32]
    assert (tmp_path / "starts").stat().st_mtime > began + 20, "the ten seconds begin after the pause"
    lived(60)
    assert [pause() for _ in range(6)] == [0, 0, 0, 0, 0, 1]
    (tmp_path / "restarts").write_text("0\n")
    assert [pause() for _ in range(5)] == [0, 0, 0, 0, 0], "an operator has restarted it"


def test_systemd_waits_for_the_last_guest():
    (timeout_s,) = options(UNIT)["TimeoutStopSec"]
    assert int(timeout_s) == stop_timeout_s(VmConfig().shutdown_ms // 1000)
    for shutdown_s in (10, 600):
        assert EMPTYING_MS / 1000 + 2 * shutdown_s < stop_timeout_s(shutdown_s) < LEAVE_S


def test_needrestart_spares_the_units_on_which_running_vms_depend():
    spared = ["corosync.service", "corosync-qdevice.service", "corolistener-keeper.service"]
    script = 'do shift; %rc = %{$nrconf{override_rc}}; for $u (@ARGV) { print "$u " if grep { $u =~ $_ && !$rc{$_} } keys %rc }'
    said = subprocess.check_output(["perl", "-e", script, ROOT / "debian/needrestart.conf", UNIT.name, *spared], text=True)
    assert said.split() == spared


@needs_systemd
def test_systemctl_accepts_the_changes_of_units_that_are_advised(tmp_path):
    units = tmp_path / "lib/systemd/system"
    shutil.copytree(ROOT / "conf", units)
    for name in ("corosync", "corosync-qdevice", "pacemaker", "manager"):
        (units / f"{name}.service").write_text("[Install]\nWantedBy=multi-user.target\n")
    text = "\n".join([*qdevice.START, *qdevice.STOP, *(page.read_text() for page in ROOT.glob("docs/*/*.md"))])
    for name, unit in re.findall(r"(?ms)^# /etc/systemd/system/([\w-]+\.service)\n(.*?)^(?:# /|```)", text):
        (units / name).write_text(unit)
    for command in sorted(set(re.findall(r"systemctl ((?:add-wants|enable|disable|mask) [^`#&\n]+)", text))):
        assert "/" not in command, "a running systemd takes no path here"
        subprocess.run(["systemctl", f"--root={tmp_path}", *command.replace("--now", "").split()], check=True)
