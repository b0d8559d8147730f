"""DRBD's handler, with stand-ins for DRBD's programs and the kernel's files. The rack runs it on real kernels."""

import os
import re
import shutil
import subprocess
from decimal import Decimal
from pathlib import Path

import pytest
from lab.machine import poll
from support.broken_programs import break_programs, in_each_way

from corolistener.effects.mirror import helper, names, resident, resource_file
from corolistener.effects.mirror.run_files import Record
from corolistener.host import kernel

HOOK = Path(__file__).parents[4] / "vmmgr_hooks/mirror"
FROZEN = "exists resource name:r role:Primary suspended:fencing\nexists -\n"
DEMOTED = "exists resource name:r role:Secondary suspended:no\nexists -\n"
BEHIND = "exists peer-device name:r replication:WFBitMapS peer-disk:Outdated\nexists -\n"
CURRENT = "exists peer-device name:r replication:Established peer-disk:UpToDate\nexists -\n"
SILENT = ""
HANGS = 'while kill -0 "$PPID"; do /bin/sleep 0.1; done'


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
        self.program("drbdsetup-84", ":")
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
    (host.root / "r2.permit").touch()
    assert host.call(event, state) == 1
    assert host.paired.exists()


@pytest.mark.parametrize("state", [CURRENT, SILENT], ids=["current", "silent"])
def test_a_resync_needs_a_peer_that_is_behind(host, state):
    host.permit.touch()
    assert host.call("before-resync-source", state) == 1


@pytest.mark.parametrize(
    "state",
    [BEHIND.removesuffix("exists -\n"), BEHIND.replace("WFBitMapS", "Off"), BEHIND.replace("name:r", "name:r2"), DEMOTED],
    ids=["cut", "parted", "of-another", "no-peer"],
)
def test_a_resync_needs_a_whole_answer_about_its_own_peer(host, state):
    host.permit.touch()
    assert host.call("before-resync-source", state) == 1


@pytest.mark.parametrize(
    ("event", "state", "status"),
    [("fence-peer", FROZEN, 4), ("fence-peer", SILENT, 4), ("fence-peer", DEMOTED, 1), ("before-resync-source", BEHIND, 0)],
    ids=["frozen", "silent", "demoted", "behind"],
)
def test_a_late_permit_answers_only_an_open_question(host, event, state, status):
    host.program("timeout", 'shift; [ "$1" = cat ] || exec "$@"; touch r.permit')
    assert host.call(event, state) == status


def test_a_resync_does_not_use_a_permit_that_goes_while_it_looks(host):
    host.permit.touch()
    host.program("drbdsetup", 'rm r.permit && printf %s "$STATE"')
    assert host.call("before-resync-source", BEHIND) == 1


def test_no_consent_while_the_mark_stays(host):
    host.permit.touch()
    host.paired.mkdir()
    assert host.call("fence-peer", FROZEN) == 1


@pytest.mark.parametrize("link", ["WFConnection", "Unconnected", "NetworkFailure", "WFBitMapS", "SyncSource", "SyncTarget"])
def test_the_mark_keeps_no_link_that_could_meet_a_stale_copy(host, link):
    host.paired.touch()
    assert host.link_after_failure(link) == "Disconnecting"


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


@in_each_way
@pytest.mark.parametrize("program", ["cat", "drbdsetup", "grep", "mkfifo", "rm", "timeout"])
def test_a_broken_program_gives_no_consent(host, program, status):
    break_programs(host.root, [program, "sleep"], status)
    assert host.call("fence-peer", FROZEN) == 1
    assert host.call("before-resync-source", BEHIND) == 1


@in_each_way
def test_a_resync_begins_only_with_its_mark(host, status):
    break_programs(host.root, ["touch"], status)
    host.permit.touch()
    assert host.call("before-resync-source", BEHIND) == 0
    (host.root / "r.feeding").unlink()
    (host.root / "r.feeding").mkdir()
    assert host.call("before-resync-source", BEHIND) == 1


@in_each_way
def test_a_broken_sleep_does_not_hasten_the_reset(host, status):
    """The disconnect lasts until the handler has called sleep three times. The clock shows that the handler has waited."""
    (host.root / "uptime").symlink_to("/proc/uptime")
    host.program("sleep", f"read -r now _ </proc/uptime; echo $now >>slept; exit {status}")
    host.program("drbdadm", 'until [ "$(wc -l <slept)" -ge 3 ]; do :; done; echo "7400: cs:StandAlone" >new; mv new drbd')
    assert host.link_after_failure("Connected") == "StandAlone"
    first, second, *_ = map(Decimal, (host.root / "slept").read_text().split())
    assert second - first >= Decimal("0.1")
    assert not host.reset.exists()


def test_a_failure_during_a_resync_is_noted(host):
    host.program("sync", "touch synced")
    host.link_after_failure("Connected ro:Primary/Secondary ds:Failed/Inconsistent C")
    assert poll((host.root / "synced").exists, 20, 0.05)
    assert (host.root / "r.failed-source").exists()


def test_a_failure_is_noted_although_the_target_has_just_finished(host):
    host.permit.touch()
    host.call("before-resync-source", BEHIND)
    host.link_after_failure("Connected ro:Primary/Secondary ds:Failed/UpToDate C")
    assert poll((host.root / "r.failed-source").exists, 20, 0.05)
    host.call("unfence-peer")
    assert not (host.root / "r.feeding").exists()


def test_the_host_is_reset_only_if_nothing_ends_the_connection(host):
    host.program("drbdadm", f'[ "$4" = --dry-run ] || {HANGS}')
    (host.root / "sleep").symlink_to("/bin/true")
    host.program("ss", 'echo "7400: cs:NetworkFailure" >drbd')
    assert host.link_after_failure("Connected") == "NetworkFailure"
    assert not host.reset.exists()
    host.program("ss", ":")
    host.link_after_failure("Connected")
    assert host.reset.read_text() == "b\n"


def test_a_host_that_listens_is_reset_if_the_disconnect_cannot_run(host):
    host.program("drbdadm", '[ "$4" = --dry-run ] && exit; echo $$ >pid; exit 127')
    host.program("sleep", 'until read -r pid <pid && ! kill -0 "$pid"; do :; done')
    host.link_after_failure("WFConnection")
    assert host.reset.exists()


@pytest.mark.parametrize(("drbdadm", "drbdsetup"), [(126, 0), (0, 126)])
def test_a_host_that_listens_is_reset_if_the_disconnect_hangs_in_its_start(host, drbdadm, drbdsetup):
    host.program("drbdadm", f'[ "$4" = --dry-run ] && exit {drbdadm}; {HANGS}')
    host.program("drbdsetup-84", f"exit {drbdsetup}")
    (host.root / "sleep").symlink_to("/bin/true")
    host.link_after_failure("WFConnection")
    assert host.reset.exists()


@pytest.fixture
def from_kernel(host, monkeypatch):
    """Return a function that calls the installed helper as the kernel does, on a host that can start no program."""
    if not resident.SHELL.exists():
        pytest.skip(f"no {resident.SHELL}: run scripts/setup tests")
    monkeypatch.setattr(helper, "PARAMETER", host.root / "parameter")
    monkeypatch.setattr(resident, "DIRECTORY", host.root / "memory")
    monkeypatch.setattr(names, "RUN", host.root)
    monkeypatch.setattr(kernel, "system_call", lambda *_: 0)
    record = Record("web", "id", 0, 0, 1, 1 << 30, 1 << 30)
    (host.root / "mirror-web.conf").write_text(resource_file.render_config(record, "vg0", "hook", "", nine=False))
    (host.root / "drbd").write_text("7400: cs:Connected\n")
    host.program("drbdadm", "exit 4")
    helper.PARAMETER.write_text(f"{host.root}/drbdadm\n")
    for _ in range(2):
        resident.install(str(host.root / "hook"))
    return lambda *words: (
        subprocess.run([helper.loaded_helper_path(), *words], env={"PATH": "/nowhere"}, timeout=120, check=False).returncode
    )


def test_a_host_without_programs_is_reset_unless_it_is_paired(host, from_kernel):
    (host.root / "mirror-web.paired").touch()
    from_kernel("local-io-error", "minor-7400")
    assert not host.reset.exists()
    (host.root / "mirror-web.paired").unlink()
    from_kernel("local-io-error", "minor-7400")
    assert host.reset.exists()
    assert host.reset.read_text() == "b\n"


def test_a_host_whose_swap_is_lost_is_reset(host, from_kernel):
    """A directory stands for a file in /run whose page was on the failed disk: it opens, and its read fails."""
    (host.root / "mirror-a.conf").mkdir()
    (host.root / "mirror-web.paired").touch()
    from_kernel("local-io-error", "minor-7400")
    assert not host.reset.exists()
    (host.root / "mirror-web.paired").unlink()
    (host.root / "mirror-web.conf").unlink()
    (host.root / "mirror-web.conf").mkdir()
    from_kernel("local-io-error", "minor-7400")
    assert host.reset.exists()


@pytest.mark.usefixtures("from_kernel")
def test_the_handler_is_never_swapped_out(host, monkeypatch):
    kinds = []
    monkeypatch.setattr(kernel, "system_call", lambda _call, _source, _target, kind, *_: kinds.append(kind))
    resident.install(str(host.root / "hook"))
    assert kinds == [b"ramfs"]


def test_a_host_without_mirrors_passes_a_failed_disk_on(host, from_kernel):
    (host.root / "mirror-web.conf").unlink()
    assert from_kernel("local-io-error", "minor-7400") == 4


def test_other_calls_reach_the_former_helper(host, from_kernel):
    assert from_kernel("fence-peer", "minor-7400") == 4
    assert from_kernel("local-io-error", "minor-740") == 4
    assert not host.reset.exists()
    assert not helper.why_loaded_helper_is_unusable()


@pytest.mark.usefixtures("from_kernel")
def test_a_lost_directory_is_made_again_with_the_default_helper(host: Host) -> None:
    shutil.rmtree(resident.DIRECTORY)
    resident.install(str(host.root / "hook"))
    assert (resident.DIRECTORY / "original").read_text() == "/sbin/drbdadm\n"
