"""Which VMs name a block device."""

import contextlib

import libvirt
import pytest

from corolistener.effects.vm.disk_users import (
    resize_raw_disks_in_guests,
    vms_naming_paths,
    vms_that_would_harm_qcow2,
    writable_paths_of_definition,
    writable_paths_of_instances,
)
from corolistener.errors import EffectError

URI = "test:///default"
DOMAIN = """<domain type='test'><name>user</name><uuid>7d0c1c0e-5d0b-4c55-9d0c-0a5d6a1b7400</uuid><memory>1024</memory>
<os><type>hvm</type></os><devices><disk type='block'><source dev='{}'/><target dev='vda'/></disk></devices></domain>"""


def test_the_instance_and_the_definition_both_count():
    with contextlib.closing(libvirt.open(URI)) as connection, contextlib.ExitStack() as stack:
        domain = connection.defineXML(DOMAIN.format("/dev/mirror/old"))
        stack.callback(domain.undefine)
        assert vms_naming_paths(URI, {"/dev/mirror/old"}) == ["user"]
        domain.create()
        stack.callback(domain.destroy)
        connection.defineXML(DOMAIN.format("/dev//mirror/new"))
        assert vms_naming_paths(URI, {"/dev/mirror/old"}) == vms_naming_paths(URI, {"/dev/mirror/new"}) == ["user"]
        assert vms_naming_paths(URI, {"/dev/mirror/ne"}) == []
        assert [path for vm, path in writable_paths_of_instances(URI) if vm == "user"] == ["/dev/mirror/old"]


def test_a_volume_of_an_inactive_pool_counts():
    text = DOMAIN.replace("'block'", "'volume'").replace("dev='{}'", "pool='mirrors' volume='web'")
    pool = "<pool type='dir'><name>mirrors</name><target><path>/dev/mirror</path></target></pool>"
    with contextlib.closing(libvirt.open(URI)) as connection, contextlib.ExitStack() as stack:
        stack.callback(connection.storagePoolDefineXML(pool).undefine)
        stack.callback(connection.defineXML(text).undefine)
        assert vms_naming_paths(URI, {"/dev/mirror/web"}) == ["user"]


def test_no_answer_is_an_error(tmp_path):
    with pytest.raises(EffectError):
        vms_naming_paths(f"test://{tmp_path}/missing", set())


def test_a_vm_writes_to_its_disks_and_to_the_target_of_a_copy():
    text = """<domain><devices><disk><source file='/iso'/><readonly/></disk><disk><source file='/top'/>
    <backingStore><source file='/base'/></backingStore><mirror><source dev='/copy'/></mirror></disk></devices></domain>"""
    assert list(writable_paths_of_definition(text, {})) == ["/top", "/copy"]


def test_only_a_raw_disk_counts_as_raw_and_grows_with_its_mirror(monkeypatch):
    resized = []
    monkeypatch.setattr(
        libvirt.virDomain, "blockResize", lambda _, *words: resized.append(words[:2])
    )  # the test driver lacks it
    paths = {"/dev/mirror/web"}

    def text(kind):
        return DOMAIN.format("/dev/mirror/web").replace("<source", f"<driver name='qemu' type='{kind}'/><source")

    with contextlib.closing(libvirt.open(URI)) as connection, contextlib.ExitStack() as stack:
        domain = connection.defineXML(text("qcow2"))
        stack.callback(domain.undefine)
        domain.create()
        stack.callback(domain.destroy)
        assert vms_that_would_harm_qcow2(URI, paths) == []
        connection.defineXML(text("raw"))
        assert vms_that_would_harm_qcow2(URI, paths) == [
            ("user", "/dev/mirror/web", "which the guest would destroy as a raw disk")
        ]
        resize_raw_disks_in_guests(URI, paths, 8 << 20)
        assert resized == []
        domain.destroy()
        domain.create()
        resize_raw_disks_in_guests(URI, paths, 8 << 20)
        assert resized == [("vda", 8 << 20)]
