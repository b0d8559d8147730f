"""The shipped hook refuses a migration to a QEMU that cannot write. `cat` stands for QEMU, with its own ids and mounts."""

import contextlib
import os
import subprocess
import time

import pytest
from support.broken_programs import FILTERS, break_programs, in_each_way

from corolistener.effects.vm import managed_list
from corolistener.integrations.libvirt_hook import resume

IMAGE = "/run/vms/a"
"""QEMU's user cannot enter the test's own directory."""
QEMU = ("setpriv", "--reuid=64", "--regid=65", "--groups=66", "sh", "-c", "echo $$; exec cat")


def disk(source=f"file='{IMAGE}'", more=""):
    return f"<devices><disk><source {source}/>{more}</disk></devices>"


def arguments(*words):
    elements = "".join(f"<arg value='{word}'/>" for word in words)
    return f"<commandline xmlns='http://libvirt.org/schemas/domain/qemu/1.0'>{elements}</commandline>"


@contextlib.contextmanager
def instance(machine, script=":", job="migration in"):
    """`script` runs as root, and its mounts are QEMU's alone. QEMU's user owns the files `a` and `b`."""
    files = "mkdir -p /run/vms; mount -t tmpfs -o mode=755 vms /run/vms; cd /run/vms; touch a b; chown 64 a b"
    words = machine.inside("unshare", "--mount", "sh", "-ec", f'{files}; {script}; exec "$@"', "sh", *QEMU)
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as qemu:
        status = f"<domstatus pid='{int(qemu.stdout.readline())}'><job type='none' async='{job}'/></domstatus>"
        machine.path("/run/libvirt/qemu/web.xml").write_text(status)
        yield


def refusal(machine, script, body=None):
    with instance(machine, script):
        status, said = machine.hook("started", body or disk())
    assert status == said.count("\n") == len(machine.logged())
    return said


@pytest.mark.parametrize(
    ("script", "remedy"),
    [
        ("mount --bind -o ro a a", f"`umount {IMAGE}`"),
        ("mv a c; ln -s /run/vms/c a; mount --bind -o ro c c", "`umount /run/vms/c`"),
        ("mount -o remount,ro /run/vms", "/run/vms is read-only"),
        ("chmod 444 a", "owner and mode"),
    ],
    ids=["file's mount", "link", "share", "mode"],
)
def test_the_refusal_says_what_where_and_what_to_do(machine, script, remedy):
    said = refusal(machine, script)
    assert said.startswith(f"corolistener: web does not migrate to {os.uname().nodename}: QEMU cannot write to {IMAGE} there: ")
    assert remedy in said


@pytest.mark.parametrize("attribute", ["i", "a"])
def test_a_protected_file_is_refused(machine, attribute):
    if "can" not in machine.sh("touch c; chattr +i c 2>&- && echo can || :"):
        pytest.skip("this tmpfs has no attributes")
    assert f"`chattr -ia {IMAGE}`" in refusal(machine, f"chattr +{attribute} a")


def test_the_ids_are_those_of_qemu(machine):
    assert "its user 64 lacks the permission" in refusal(machine, "chown 0:0 a; chmod 664 a")
    for owner in ("64:0", "0:65", "0:66"):
        assert not refusal(machine, f"chown {owner} a; chmod 664 a")


@pytest.mark.parametrize(
    "body",
    [
        disk("file='/run/vms/missing'") + disk("file='/run/vms/b'") + disk(),
        disk(more="<shareable/>"),
        disk("pool='in-test' volume='a'"),
        f"<devices><disk><source file='/run/vms/b'><dataStore><source file='{IMAGE}'/></dataStore></source></disk></devices>",
        f"<os><nvram>{IMAGE}</nvram></os>",
        f"<os><loader type='pflash' readonly='no'>{IMAGE}</loader></os>",
        arguments("-drive", f"if=none,file={IMAGE},format=raw"),
    ],
    ids=["last disk", "shareable", "volume", "data-file", "nvram", "flash", "argument"],
)
def test_all_that_the_guest_writes_is_checked(machine, body):
    (machine.root / "storage").mkdir()
    (machine.root / "storage/in-test.xml").write_text("<pool><target><path>/run/vms</path></target></pool>")
    assert IMAGE in refusal(machine, "chmod 444 a", body)


def test_what_qemu_only_reads_or_does_not_open_is_not(machine):
    backed = disk("file='/run/vms/b'", f"<backingStore><source file='{IMAGE}'/></backingStore>")
    unopened = disk(f"file='{IMAGE}' fdgroup='x'") + disk(f"protocol='rbd' name='{IMAGE}'") + disk("file='/run/vms/c'")
    flash = f"<os><loader type='pflash' readonly='yes'>{IMAGE}</loader></os>"
    assert not refusal(machine, "chmod 444 a; touch c; chmod 0 c", disk(more="<readonly/>") + backed + unopened + flash)
    for options in ("readonly=on", "read-only=on", "snapshot=on", "media=cdrom"):
        assert not refusal(machine, "chmod 444 a", arguments("-drive", f"file={IMAGE},{options}"))


@pytest.mark.parametrize(
    ("mode", "read_only", "remedy"), [("600", 0, ""), ("400", 0, "the device's owner"), ("600", 1, "blockdev --setrw")]
)
def test_a_device_is_judged_without_being_opened(machine, mode, read_only, remedy):
    """No driver has this number, so an `open` would give no answer."""
    if "can" not in machine.sh("mknod c b 60 7 2>&- && echo can || :"):
        pytest.skip("this user may make no device node")
    sysfs = f"mount -t tmpfs sys /sys/dev/block; mkdir /sys/dev/block/60:7; echo {read_only} >/sys/dev/block/60:7/ro"
    said = refusal(machine, f"mknod -m {mode} c b 60 7; chown 64 c; {sysfs}", disk("dev='/run/vms/c'"))
    assert remedy in said
    assert bool(said) is bool(remedy)


@pytest.mark.parametrize("job", ["start", "snapshot", "none"])
def test_a_start_a_restore_and_a_revert_need_no_python(machine, job):
    (machine.root / "python").write_text("#!/bin/sh\nexit 3\n")
    (machine.root / "python").chmod(0o755)
    with instance(machine, "chmod 444 a", job):
        assert machine.hook("started", disk(), PYTHON=machine.root / "python") == (0, "")


@pytest.mark.parametrize("listed", [["db"], []])
def test_a_vm_that_the_cluster_does_not_manage_is_left_to_libvirt(machine, listed):
    managed_list.write_managed_list(str(machine.root), listed)
    assert not refusal(machine, "chmod 444 a")


@in_each_way
def test_broken_programs_do_not_skip_the_check(machine, monkeypatch, status):
    with instance(machine, "mount --bind -o ro a a"):
        monkeypatch.setenv("PATH", break_programs(machine.root / "broken", FILTERS, status))
        assert machine.hook("started", disk())[0] == 1
        assert machine.hook("started", disk("file='/run/vms/b'")) == (0, "")


def test_a_check_that_cannot_be_made_allows_the_migration(machine):
    with instance(machine, "chmod 444 a"):
        for python in ("/bin/false", "/nowhere"):
            assert machine.hook("started", disk(), PYTHON=python)[0] == 0
    assert machine.hook("started", disk()) == (0, ""), "its QEMU has ended"
    [line] = machine.logged()
    assert "web arrives without a check of its disks" in line


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_storage_that_hangs_is_not_waited_for(monkeypatch):
    monkeypatch.setattr(resume, "LIMIT_S", 0.05)
    monkeypatch.setattr(resume, "_take_qemu_identity", lambda _: time.sleep(60))
    with pytest.raises(TimeoutError):
        resume._find_obstacle_in_child(resume.Qemu(os.getpid(), 0, 0, []), [])
