"""DRBD's handler, with stand-ins for DRBD's programs and the kernel's files. The rack runs it on real kernels."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from lab.machine import poll

HOOK = Path(__file__).parents[3] / "vmmgr_hooks/mirror"
FROZEN = "exists resource name:r role:Primary suspended:fencing\nexists -\n"
DEMOTED = "exists resource name:r role:Secondary suspended:no\nexists -\n"
BEHIND = "exists peer-device name:r replication:WFBitMapS peer-disk:Outdated\nexists -\n"
CURRENT = "exists peer-device name:r replication:Established peer-disk:UpToDate\nexists -\n"
SILENT = ""


class Host:
    """A directory in the place of the host's files. drbdsetup falls silent after three answers, so each wait ends."""

    def __init__(self, root):
        self.root = root
        self.permit = root / "r.permit"
        self.paired = root / "r.paired"
        self.reset = root / "sysrq-trigger"
        (root / "hook").write_text(
            re.sub("/run/corolistener-mirror/|/var/lib/drbd/|/proc/|/dev/(?=kmsg)", f"{root}/", HOOK.read_text())
        )
        self.program("drbdsetup", 'echo >>asked; [ "$(wc -l <asked)" -gt 3 ] || printf %s "$STATE"')
        self.program("timeout", 'shift; [ "$1" = cat ] || exec "$@"')
        self.program("drbdadm", '[ "$1 $4 $5" = "disconnect --force r" ] && echo "7400: cs:Disconnecting" >new && mv new drbd')
        self.program("ss", ":")

    def program(self, name, text):
        (self.root / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.root / name).chmod(0o755)

    def call(self, event, state=SILENT):
        env = {"PATH": f"{self.root}:{os.environ['PATH']}", "DRBD_RESOURCE": "r", "DRBD_MINOR": "7400", "STATE": state}
        return subprocess.run(["sh", "hook", event], cwd=self.root, env=env, timeout=120, check=False).returncode

    def link_after_failure(self, link):
        (self.root / "drbd").write_text(f"17400: cs:StandAlone\n7400: cs:{link}\n")
        self.call("local-io-error")
        return (self.root / "drbd").read_text().split("cs:")[-1].strip()


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


@pytest.mark.parametrize("state", [FROZEN, DEMOTED, BEHIND, SILENT], ids=["frozen", "demoted", "behind", "silent"])
@pytest.mark.parametrize("event", ["fence-peer", "before-resync-source"])
def test_no_consent_without_a_permit(host, event, state):
    host.paired.touch()
    assert host.call(event, state) == 1
    assert host.paired.exists()


@pytest.mark.parametrize("state", [CURRENT, SILENT], ids=["current", "silent"])
def test_a_resync_needs_a_peer_that_is_behind(host, state):
    host.permit.touch()
    assert host.call("before-resync-source", state) == 1


def test_a_consent_removes_the_mark(host):
    host.permit.touch()
    for event, state, consent in (("fence-peer", FROZEN, 4), ("before-resync-source", BEHIND, 0)):
        host.call("unfence-peer")
        assert host.paired.exists()
        assert host.call(event, state) == consent
        assert not host.paired.exists()


def test_a_failed_disk_keeps_only_a_paired_connection(host):
    assert host.link_after_failure("Connected") == "Disconnecting"
    assert host.link_after_failure("StandAlone") == "StandAlone"
    host.paired.touch()
    assert host.link_after_failure("Connected") == "Connected"
    assert host.link_after_failure("WFReportParams") == "Disconnecting"
    assert not host.reset.exists()


def test_a_failure_during_a_resync_is_noted(host):
    host.program("sync", "touch synced")
    host.link_after_failure("Connected ro:Primary/Secondary ds:Failed/Inconsistent C")
    assert poll((host.root / "synced").exists, 20, 0.05)
    assert (host.root / "r.failed-source").exists()


def test_the_host_is_reset_only_if_nothing_ends_the_connection(host):
    host.program("drbdadm", ":")
    (host.root / "sleep").symlink_to("/bin/true")
    host.program("ss", 'echo "7400: cs:NetworkFailure" >drbd')
    assert host.link_after_failure("Connected") == "NetworkFailure"
    assert not host.reset.exists()
    host.program("ss", ":")
    host.link_after_failure("Connected")
    assert host.reset.read_text() == "b\n"
