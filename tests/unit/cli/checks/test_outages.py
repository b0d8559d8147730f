"""`init` and `check` promise only what the NFS server allows."""

import os
from dataclasses import replace

import pytest

from corolistener.cli.checks import outages
from corolistener.cli.checks.findings import Found
from corolistener.core.model.config import Timing
from corolistener.effects.vm import storages
from corolistener.host import storage_probe
from corolistener.host.nfs import mounts
from corolistener.settings.schema import Disk, Fencing, Settings, Vms
from unit.cli.fresh import own_address, prepare
from unit.host.nfs.nas import Nas

SETTINGS = Settings(
    vms=Vms(uri="qemu:///system", shared_storage=("/srv/vms",)),
    fencing=Fencing(watchdog_timeout_ms=120_000, isolation_watchdog_ms=10_000),
    disk=Disk("/srv/vms/beats"),
)


@pytest.fixture
def nas(tmp_path, monkeypatch):
    with Nas("linux") as made:
        options = f"rw,vers=4.1,hard,proto=tcp,sec=sys,port={made.place.port},addr=127.0.0.1"
        (tmp_path / "mounts").write_text(f"1 0 8:1 / / rw - ext4 /dev/a rw\n7 1 0:9 / /srv/vms rw - nfs4 a:/b {options}\n")
        (tmp_path / "stats").write_text("device a:/b mounted on /srv/vms with fstype nfs4\n\tnfsv4:\tlease_time=60\n")
        monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))
        monkeypatch.setattr(storages, "MOUNT_STATS", str(tmp_path / "stats"))
        monkeypatch.setattr(mounts, "_why_writes_bypass_block", lambda server, point: "")
        yield made


def told(state, settings=SETTINGS):
    found = Found(settings, None, None, None, {"isolation": {"state": state, "why": ""}})
    return "\n".join(each.text for each in outages.endurance_findings(found, Timing()))


def test_the_lease_limits_an_outage_of_the_storage(nas):
    assert "together for as long as the NFS server keeps their locks" in told("ready")
    assert "I/O errors if their NFS server is cut off for more than 30 s" in told("ready")
    assert not nas.named


def test_a_snapshot_limits_an_outage_unless_the_node_isolates(nas):
    assert "internal snapshot, an outage of the network of more than 116.5 s may reset its host" in told("slow")
    assert "snapshot" not in told("ready")


def test_a_snapshot_is_no_limit_without_a_watchdog(nas):
    settings = replace(SETTINGS, fencing=Fencing(watchdog="off"))
    assert outages.predict_endurance(settings, Timing())["unsuspended_ms"] is None


def test_no_end_of_locks_is_promised_if_the_heartbeat_disk_is_elsewhere(nas):
    settings = replace(SETTINGS, disk=Disk("/dev/sdb"))
    assert (
        "after 60 s at the earliest" in outages.describe_endurance(outages.predict_endurance(settings, Timing()), settings)[-1]
    )


def test_a_first_node_that_cannot_isolate_promises_no_end_of_locks(nas):
    assert "a survivor then ends its locks" in told("ready")
    assert "a survivor" not in told("slow")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a port below 1024")
@pytest.mark.parametrize(
    ("manner", "isolates", "why"),
    [("linux", True, ""), ("freebsd", False, "cannot end the locks of a dead node safely"), ("busy", True, "NFS4ERR_DELAY")],
)
def test_init_tries_the_server(typed, root, nas, monkeypatch, manner, isolates, why):
    prepare(root, monkeypatch)
    nas.manner = manner
    (root / "disk").write_bytes(bytes(4 << 20))
    with open(storage_probe.MOUNTS, "r+") as table:
        table.write(table.readlines()[-1].replace("/srv/vms", str(root / "disk")))
    words = ("--vms", "qemu:///system", "--shared-storage", "/srv/vms", "--disk", str(root / "disk"), "--force")
    plan = typed("init", "--address", own_address(), *words, "--dry-run").out
    assert ("isolation_watchdog_ms" in plan) == isolates
    assert why in plan
    assert ("after 60 s at the earliest" if why else "a survivor then ends its locks") in plan
    assert not nas.clients


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a port below 1024")
@pytest.mark.parametrize(
    ("timers", "own", "short_ms", "restart_ms", "time"),
    [
        ("normal", "", 7000, None, "13.9 s"),
        ("tuned", "", 5000, 4000, "8.6 s"),
        ("tuned", "restart_ms = 8000", 9000, None, "12.6 s"),
    ],
)
def test_init_fits_the_watchdog_to_the_profile(typed, root, nas, monkeypatch, timers, own, short_ms, restart_ms, time):
    prepare(root, monkeypatch)
    with open(root / "corolistener.toml", "a") as settings:
        settings.write(f"[fencing]\n{own}\n")
    (root / "disk").write_bytes(bytes(4 << 20))
    words = ("--vms", "qemu:///system", "--shared-storage", "/srv/vms", "--disk", str(root / "disk"), "--force")
    plan = typed("init", "--address", own_address(), *words, "--timers", timers, "--dry-run").out
    assert f"isolation_watchdog_ms {short_ms}" in plan
    assert ("restart_ms 4000" in plan) == bool(restart_ms)
    assert f"after {time}" in plan
