"""Which images the hook protects, and which devices it gives to QEMU. The mounts and chown are stand-ins."""

import io
import os
import stat
import sys
from types import SimpleNamespace

import pytest

from corolistener.effects.vm import managed_list
from corolistener.integrations.libvirt_hook import calls, owners, protection

LABEL = "<seclabel model='dac' relabel='yes'><imagelabel>+64:+65</imagelabel></seclabel>"


def disk(source="file='@/a'", more=""):
    return f"<devices><disk><source {source}/>{more}</disk></devices>"


class Host:
    """In a definition, @ stands for the share. The file `device` looks like a block device. Root owns what `owners` lacks."""

    def __init__(self, root, monkeypatch):
        self.root = root
        self.monkeypatch = monkeypatch
        self.share = root / "a share"
        self.owners = {}
        self.logged = []
        self.mounts = set()
        self.share.mkdir()
        for name in ("a", "b", "a.TRANSIENT", "broken", "device", "../local"):
            (self.share / name).touch()
        (root / "storage").mkdir()
        (root / "storage/in-test.xml").write_text(f"<pool><target><path>{self.share}</path></target></pool>")
        managed_list.write_managed_list(str(root), ["web"])
        managed_list.write_shared_storages(str(root), ["pool:in-test"])
        monkeypatch.setattr(protection, "mount_read_only", self.protect)
        monkeypatch.setattr(protection, "unmount_own_mounts", self.mounts.difference_update)
        monkeypatch.setattr(owners, "os", SimpleNamespace(**vars(os) | {"stat": self.stat, "chown": self.chown}))
        monkeypatch.setattr(owners.refusals, "log_to_syslog", lambda _, line: self.logged.append(line))

    def stat(self, path):
        name = os.path.basename(path)
        mode = stat.S_IFBLK if name == "device" else os.stat(path).st_mode
        return SimpleNamespace(st_mode=mode, st_uid=self.owners.get(name, (0, 0))[0])

    def protect(self, path):
        if path.endswith("broken"):
            raise OSError("cannot mount it")
        self.mounts.add(path)

    def chown(self, path, *ids):
        self.owners[os.path.basename(path)] = ids

    def xml(self, body):
        return f"<domain><name>web</name><uuid>1234</uuid>{LABEL}{body}</domain>".replace("@", str(self.share)).encode()

    def call(self, operation, body=""):
        self.monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(self.xml(body))))
        root = str(self.root)
        calls.main(operation, f"{root}/{managed_list.NAME}", "", root, root)

    def protected(self):
        return sorted(map(os.path.basename, self.mounts))


@pytest.fixture
def host(tmp_path, monkeypatch):
    return Host(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    "body",
    [
        disk(more="<backingStore><source file='@/b'/></backingStore>"),
        disk("pool='in-test' volume='a'"),
        disk(more="<transient/>"),
        "<devices><disk><source><dataStore><source file='@/a'/></dataStore></source></disk></devices>",
        "<os><nvram>@/a</nvram></os>",
        "<os><nvram><source file='@/a'/></nvram></os>",
        "<os><varstore path='@/a'/></os>",
    ],
    ids=["file", "volume", "no-overlay", "data-file", "nvram", "nvram-source", "varstore"],
)
def test_what_libvirt_would_give_to_root_is_protected(host, body):
    host.call("stopped", body)
    assert host.protected() == ["a"]
    host.call("release", body)
    assert not host.protected()


def test_all_else_is_left_alone(host):
    unlabelled = "<devices><disk><source file='@/a'><seclabel model='dac' relabel='no'/></source></disk></devices>"
    local = disk(f"file='{host.root}/local'") + disk("dev='@/device'")
    overlay = disk("file='@/a.TRANSIENT'", "<transient/>")
    host.call("stopped", disk(more="<readonly/>") + disk(more="<shareable/>") + unlabelled + local + overlay)
    assert not host.protected()
    assert not host.owners


def test_a_failure_spares_no_other_image_and_a_release_frees_all(host):
    host.owners["b"] = (7, 7)
    body = "".join(disk(f"file='@/{name}'") for name in ("missing", "broken", "a", "b"))
    host.call("stopped", body)
    assert host.protected() == ["a", "b"]
    assert (host.owners["a"], host.owners["b"]) == ((64, 65), (7, 7))
    assert len(host.logged) == 1
    host.call("release", body)
    assert not host.protected()


def test_a_vm_that_the_cluster_does_not_know_takes_no_image(host):
    """It may name another guest's image as a pool's volume, or through a link."""
    managed_list.write_managed_list(str(host.root), ["db"])
    host.call("stopped", disk("pool='in-test' volume='a'"))
    assert host.protected() == ["a"]


def test_without_dynamic_ownership_only_devices_change_their_owner(host):
    body = disk("dev='@/device'") + disk() + disk("pool='in-test' volume='b'")
    host.call("start", body)
    assert not host.owners
    (host.root / "qemu.conf").write_text("dynamic_ownership = 0\n")
    host.call("start", body)
    host.call("stopped", body)
    assert host.owners == {"device": (64, -1)}
    assert not host.protected()
