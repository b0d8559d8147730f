"""Mounts are read as the kernel has made them, and fstab as findmnt reads it."""

import json
import os
import re
import subprocess
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from support.odd_names import escaped, file_names

from corolistener.host import shares, storage_probe
from corolistener.host.mounts import tables
from corolistener.host.nfs.stats import read_nfs4_fields
from corolistener.host.storage_probe import Probe, mount_of
from unit.effects.conftest import in_mounts_of_its_own, libc


def mount(source, point):
    os.makedirs(point, exist_ok=True)
    assert libc.mount(os.fsencode(source), os.fsencode(point), b"tmpfs", 0, b"size=4k") == 0


def with_an_empty_mnt(work):
    with mock.patch.multiple(storage_probe, MOUNTS="/proc/thread-self/mountinfo", FSTAB="/mnt/fstab"):
        in_mounts_of_its_own(work, "/mnt")


@pytest.mark.privileged
@given(file_names, file_names, st.just("") | file_names)
@example("a\xa0b", "c\rd", "")
@example("-", "-", "-")
def test_any_share_is_missed_and_found_beside_any_other_mount(name, other, source):
    def work():
        share = f"/mnt/shares/{name}"
        os.makedirs(share)
        os.symlink(f"shares/{name}", "/mnt/link")
        mount(source, f"/mnt/others/{other}")
        Path("/mnt/fstab").write_bytes(b"nas:/a " + escaped(share) + b" nfs")
        why = Probe().find_failure("/mnt/link", [])
        assert why == f"{share} is not mounted"
        assert shares.why_unfit_for_heartbeat("/mnt/link/beats").isprintable()
        mount(source, share)
        assert Probe().find_failure("/mnt/link", []) == ""
        found = mount_of("/mnt/link/web.img")
        assert (found.point, found.kind, found.source) == (share, "tmpfs", source)
        assert "size=4k" in found.options

    with_an_empty_mnt(work)


@pytest.mark.privileged
@given(st.lists(st.sampled_from(["/mnt/a", "/mnt/a/b", "/mnt/a/b/c", "/mnt/a/bc"]), max_size=6))
def test_of_mounts_that_cover_each_other_the_kernels_choice_is_found(points):
    def work():
        for point in points:
            mount("none", point)
        os.makedirs("/mnt/a/b/c", exist_ok=True)
        with open("/mnt/a/b/c/image", "w") as file:
            facts = Path(f"/proc/self/fdinfo/{file.fileno()}").read_text()
        assert mount_of(file.name).number == re.search(r"mnt_id:\s*(\d+)", facts)[1]

    with_an_empty_mnt(work)


@st.composite
def lines(draw):
    special = draw(st.sampled_from([b" \t\n\\", bytes(range(256))]))
    options = draw(st.sampled_from([b"hard", b"vers=4.1,noauto", b'context="a,b",ro']))
    fields = [b"nas:/" + escaped(draw(file_names)), b"/" + escaped(draw(file_names), special), b"nfs", options, b"0", b"0"]
    start = draw(st.sampled_from([b"", b" \t", b"#", b"\n"]))
    gap = draw(st.sampled_from([b" ", b"\t", b"  \t"]))
    end = draw(st.sampled_from([b"\n", b"\r\n", b" \n"]))
    return start + gap.join(fields[: draw(st.integers(2, 6))]) + end


@given(st.lists(lines(), max_size=8))
def test_fstab_is_read_as_findmnt_reads_it(tmp_path_factory, drawn):
    fstab = tmp_path_factory.getbasetemp() / "fstab"
    fstab.write_bytes(b"".join(drawn) + b"nas:/last /last nfs")
    words = ["findmnt", "--fstab", "--tab-file", fstab, "--json", "--output", "SOURCE,TARGET,FSTYPE,OPTIONS"]
    rows = json.loads(os.fsdecode(subprocess.run(words, capture_output=True, check=True).stdout))["filesystems"]
    ours = [(each.source, each.point, each.kind, ",".join(each.options) or None) for each in tables.read_fstab(str(fstab))]
    assert ours == [tuple(row.values()) for row in rows]


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        ("", True),
        ("hard # the NAS", True),
        ("noauto", False),
        ("noauto,auto", True),
        ("noauto,x-systemd.automount", True),
        ('x-note="a,noauto,b"', True),
    ],
)
def test_a_share_is_expected_if_systemd_would_mount_it(tmp_path, monkeypatch, rest, expected):
    (tmp_path / "fstab").write_text(f"nas:/a /srv//vms/ nfs {rest}\n")
    monkeypatch.setattr(storage_probe, "FSTAB", str(tmp_path / "fstab"))
    assert (storage_probe.configured_mount_point("/srv/vms/images") == "/srv/vms") == expected


def test_an_automount_is_missing_until_its_share_covers_it(tmp_path, monkeypatch):
    idle = "1 0 8:1 / / rw - ext4 /dev/a rw\nhalf a line\n7 1 0:9 / /srv/vms rw - autofs systemd-1 rw,direct\n"
    (tmp_path / "mounts").write_text(idle)
    (tmp_path / "fstab").write_text("nas:/a /srv/vms nfs noauto,x-systemd.automount\n")
    monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))
    monkeypatch.setattr(storage_probe, "FSTAB", str(tmp_path / "fstab"))
    assert shares.why_unfit_for_heartbeat("/srv/vms/beats") == "/srv/vms is not mounted"
    (tmp_path / "mounts").write_text(f"5 7 0:10 / /srv/vms rw - nfs4 nas:/a rw,vers=4.1\n{idle}")
    assert shares.why_unfit_for_heartbeat("/srv/vms/beats") == ""


@given(file_names)
def test_the_lease_is_found_at_any_mount_point(tmp_path_factory, name):
    stats = tmp_path_factory.getbasetemp() / "mountstats"
    stats.write_bytes(b"device a:/b mounted on /" + escaped(name) + b" with fstype nfs4\n\tnfsv4:\tlease_time=30\n")
    assert read_nfs4_fields(str(stats), f"/{name}") == {"lease_time": "30"}
