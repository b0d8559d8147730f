"""Which images the hook protects, and which devices it gives to QEMU. mount, umount and chown are stand-ins."""

import io
import os
import stat
import subprocess
import sys
from types import SimpleNamespace

import pytest
from gate import TESTS

from corolistener.effects.vm import managed_list
from corolistener.integrations.libvirt_hook import owners

LABEL = "<seclabel model='dac' relabel='yes'><imagelabel>+64:+65</imagelabel></seclabel>"
MOUNT = """#!/bin/sh
for path; do :; done
case "${0##*/} $*" in
    *broken) exit 32 ;;
    mount*--bind*--read-only*) : >"$path.protected" ;;
    umount*--lazy*) rm "$path.protected" ;;
esac
"""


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
        self.share.mkdir()
        for name in ("a", "b", "a.TRANSIENT", "broken", "device", "../local"):
            (self.share / name).touch()
        for name in ("mount", "umount"):
            (root / name).write_text(MOUNT)
            (root / name).chmod(0o755)
        (root / "storage").mkdir()
        (root / "storage/in-test.xml").write_text(f"<pool><target><path>{self.share}</path></target></pool>")
        managed_list.keep(str(root), ["web"])
        managed_list.keep_storages(str(root), ["pool:in-test"])
        monkeypatch.setenv("PATH", str(root), prepend=":")
        monkeypatch.setattr(owners, "os", SimpleNamespace(**vars(os) | {"stat": self.stat, "chown": self.chown}))
        monkeypatch.setattr(owners.refusals, "log", lambda _, line: self.logged.append(line))

    def stat(self, path):
        name = os.path.basename(path)
        mode = stat.S_IFBLK if name == "device" else os.stat(path).st_mode
        return SimpleNamespace(st_mode=mode, st_uid=self.owners.get(name, (0, 0))[0])

    def chown(self, path, *ids):
        self.owners[os.path.basename(path)] = ids

    def xml(self, body):
        return f"<domain><name>web</name><uuid>1234</uuid>{LABEL}{body}</domain>".replace("@", str(self.share)).encode()

    def call(self, operation, body=""):
        self.monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(self.xml(body))))
        owners.main(operation, str(self.root / managed_list.NAME), str(self.root / "protected/web.mounts"), str(self.root))

    def protected(self):
        return sorted(each.stem for each in self.root.rglob("*.protected"))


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


def test_all_else_is_left_alone(host):
    unlabelled = "<devices><disk><source file='@/a'><seclabel model='dac' relabel='no'/></source></disk></devices>"
    local = disk(f"file='{host.root}/local'") + disk("dev='@/device'")
    overlay = disk("file='@/a.TRANSIENT'", "<transient/>")
    host.call("stopped", disk(more="<readonly/>") + disk(more="<shareable/>") + unlabelled + local + overlay)
    assert not host.protected()
    assert not host.owners


def test_a_failure_spares_no_other_image_and_a_release_frees_all(host):
    host.owners["b"] = (7, 7)
    host.call("stopped", "".join(disk(f"file='@/{name}'") for name in ("missing", "broken", "a", "b")))
    assert host.protected() == ["a", "b"]
    assert (host.owners["a"], host.owners["b"]) == ((64, 65), (7, 7))
    assert len(host.logged) == 1
    host.call("release")
    assert not host.protected()
    assert not (host.root / "protected/web.mounts").exists()


@pytest.mark.parametrize("sign", ["uuid", "disk", "label", "no list", "none"])
def test_only_a_vm_that_may_be_managed_is_protected(host, sign):
    lines = {"uuid": "1234", "disk": f"{host.share}/a"}
    managed_list.keep(str(host.root), [lines.get(sign, "db")])
    body = disk()
    if sign == "label":
        body += "<metadata><copy xmlns='urn:corolistener:copy:1'/></metadata>"
    if sign == "no list":
        (host.root / managed_list.NAME).unlink()
    host.call("stopped", body)
    assert bool(host.protected()) is (sign != "none")


def test_without_dynamic_ownership_only_devices_change_their_owner(host):
    body = disk("dev='@/device'") + disk() + disk("pool='in-test' volume='b'")
    host.call("start", body)
    assert not host.owners
    (host.root / "qemu.conf").write_text("dynamic_ownership = 0\n")
    host.call("start", body)
    host.call("stopped", body)
    assert host.owners == {"device": (64, -1)}
    assert not host.protected()


@pytest.mark.parametrize("ending", ["release", "prepare"])
def test_the_shipped_hook_begins_and_ends_the_protection(host, ending):
    managed_list.keep(str(host.root), [])
    places = {
        "MANAGED": host.root / managed_list.NAME,
        "RUN": host.root,
        "LIBVIRT": host.root,
        "PYTHON": sys.executable,
        "PACKAGE": TESTS.parent,
    }
    environment = os.environ | {f"COROLISTENER_{name}": str(path) for name, path in places.items()}
    xml = host.xml(disk() + "<metadata><copy xmlns='urn:corolistener:copy:1'/></metadata>")
    xml = xml.replace(b"+64:+65", f"+{os.getuid()}:+{os.getgid()}".encode())
    for operation, protected in (("stopped", ["a"]), (ending, [])):
        words = [TESTS.parent / "vmmgr_hooks/libvirt/qemu", "web", operation]
        subprocess.run(words, input=xml, env=environment, check=True, timeout=60)
        assert host.protected() == protected
