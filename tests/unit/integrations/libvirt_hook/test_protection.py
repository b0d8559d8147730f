"""The shipped hook makes and removes real mounts, with the mount table as its only record."""

import errno
import os
import subprocess
import sys

import pytest
from gate import TESTS
from released.trees import oldest_member
from support.broken_programs import FILTERS, break_programs, in_each_way

from corolistener.host import kernel
from corolistener.host.mounts import tables
from corolistener.integrations.libvirt_hook import protection
from unit.effects.conftest import in_mounts_of_its_own

FILL = {
    "blocks": "yes 2>&1 >/run/log | grep -q 'No space'",
    "inodes": "touch $(seq -f /run/%g 64) 2>&1 | grep -c 'No space'",
}


def disk(name, more=""):
    return f"<devices><disk><source file='@/{name}'/>{more}</disk></devices>"


def mounts(machine):
    """Return the names of the files that have a mount over them."""
    points = (each.point for each in tables.read_mountinfo(f"/proc/{machine.pid}/mountinfo"))
    return sorted(each.removeprefix(f"{machine.share}/") for each in points if each.startswith(f"{machine.share}/"))


@pytest.fixture
def host(machine):
    machine.sh("touch a b; ln -s a link")
    return machine


@pytest.fixture(scope="module")
def earlier(tmp_path_factory):
    """The hook and the package of the previous release."""
    top = tmp_path_factory.mktemp("earlier")
    words = ["git", "archive", oldest_member(), "corolistener", "vmmgr_hooks"]
    archive = subprocess.run(words, cwd=TESTS.parent, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip("this checkout lacks the history")
    subprocess.run(["tar", "-x"], cwd=top, input=archive.stdout, check=True)
    return {"program": top / "vmmgr_hooks/libvirt/qemu", "PACKAGE": top}


@pytest.mark.parametrize("lacking", FILL)
def test_a_protection_and_its_end_need_no_room(host, lacking):
    host.sh(FILL[lacking])
    assert host.hook("stopped", disk("link")) == (0, "")
    assert "Read-only" in host.sh("chown 0 a 2>&1 || :")
    assert host.hook("release", disk("link")) == (0, "")
    assert not mounts(host)


@pytest.mark.parametrize("calls", ["prepare", "stopped release"])
def test_a_protection_that_libvirtd_has_left_ends_with_its_next_calls(host, calls):
    host.hook("stopped", disk("a"))
    for operation in calls.split():
        host.hook(operation, disk("a"))
    assert not mounts(host)


def test_it_ends_also_if_the_image_has_become_a_backing_file(host):
    host.hook("stopped", disk("a"))
    host.hook("prepare", disk("b", "<backingStore><source file='@/a'/></backingStore>"))
    assert not mounts(host)


def test_two_vms_stop_at_once(host):
    host.hook("stopped", disk("a"))
    host.hook("stopped", disk("b"), vm="db")
    host.hook("release", disk("a") + disk("b", "<readonly/>"))
    assert mounts(host) == ["b"]
    host.hook("release", disk("b"), vm="db")
    assert not mounts(host)


@pytest.mark.parametrize("options", ["rw", "ro", "ro,nosuid,nodev,noexec,nodiratime,relatime"])
def test_the_mount_of_a_user_stays(host, options):
    host.sh(f"mount --bind -o {options} a a")
    for operation in ("stopped", "release", "prepare"):
        host.hook(operation, disk("a") + disk("b"))
    assert mounts(host) == ["a"]
    assert host.sh("findmnt -no VFS-OPTIONS a").startswith(options)


@pytest.mark.parametrize("refused", [True, False], ids=["refused", "ignored"])
def test_a_mount_that_has_not_got_the_mark_is_undone_at_once(tmp_path, monkeypatch, refused):
    real_call = kernel.system_call
    image = tmp_path / "a"
    image.touch()

    def call(name, *arguments):
        if name == "umount2" or not arguments[3] & protection.MS_REMOUNT:
            real_call(name, *arguments)
        elif refused:
            raise OSError(errno.EPERM, "Operation not permitted")

    def protect():
        with pytest.raises(OSError, match=r"cannot mount it|has not set") as raised:
            protection.mount_read_only(str(image))
        assert not isinstance(raised.value, PermissionError), "the hook would not log that"
        assert str(image) not in [each.point for each in tables.read_mountinfo(tables.OWN_MOUNTINFO)]

    monkeypatch.setattr(kernel, "system_call", call)
    monkeypatch.setattr(tables, "OWN_MOUNTINFO", "/proc/thread-self/mountinfo")
    in_mounts_of_its_own(protect)


@in_each_way
def test_a_protection_and_its_end_need_no_program(host, monkeypatch, status):
    monkeypatch.setenv("PATH", break_programs(host.root / "broken", (*FILTERS, "mount", "umount"), status))
    assert host.hook("stopped", disk("a")) == (0, "")
    assert mounts(host) == ["a"]
    assert host.hook("release", disk("a")) == (0, "")
    assert not mounts(host)


def test_a_python_that_protects_nothing_is_logged(host):
    assert host.hook("stopped", disk("a"), PYTHON="/bin/false") == (0, "")
    assert "may lose access to the disks of web" in host.logged()[0]


@pytest.mark.parametrize("at_release", [True, False], ids=["all along", "until the release"])
@pytest.mark.parametrize("parts", ["program", "PACKAGE", "program PACKAGE"])
def test_parts_of_the_previous_release_leave_nothing_behind(host, earlier, parts, at_release):
    old = {part: earlier[part] for part in parts.split()}
    host.hook("stopped", disk("a"), **old)
    assert mounts(host) == ["a"]
    host.hook("release", disk("a"), **(old if at_release else {}))
    assert not mounts(host)
    assert not host.logged()


def test_a_stop_and_its_release_import_only_what_they_need(machine):
    """libvirt waits for both in every migration."""
    python = machine.root / "python"
    python.write_text(f'#!/bin/sh\nexec {os.path.realpath(sys.executable)} -X importtime "$@"\n')
    python.chmod(0o755)
    machine.sh("touch a")
    for operation in ("stopped", "release"):
        status, said = machine.hook(operation, "<devices><disk><source file='@/a'/></disk></devices>", PYTHON=python)
        modules = {line.rpartition("|")[2].strip() for line in said.splitlines()}
        assert status == 0
        assert "ctypes" in modules, "it has changed a mount"
        assert not modules & {"gzip", "pathlib", "site", "socket"}
