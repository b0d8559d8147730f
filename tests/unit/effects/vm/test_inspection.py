"""The cause of a pause and the needs for mirrors, on libvirt's test hypervisor."""

import contextlib

import libvirt
import pytest

from corolistener.core.model import needs
from corolistener.core.model.mirrors import non_mirror_storages
from corolistener.core.model.reports import Pause
from corolistener.effects.vm.domain_xml import Content
from corolistener.effects.vm.drivers.qemu import Qemu
from corolistener.effects.vm.inspection import Rules, find_pause_reason, inspect_domain
from corolistener.effects.vm.reports.observations import written_paths
from corolistener.effects.vm.settings import VmSettings

XML = "<domain type='test'><name>saved</name><memory>1024</memory><os><type>hvm</type></os></domain>"


def test_a_pause_that_has_ended_during_the_read_is_no_failure(monkeypatch):
    read_before = libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_SAVE
    with contextlib.closing(libvirt.open("test:///default")) as connection:
        domain = connection.createXML(XML)
        try:
            assert find_pause_reason(domain, *read_before, Content(""), Qemu()) is Pause.BUSY
            domain.suspend()
            assert find_pause_reason(domain, *read_before, Content(""), Qemu()) is Pause.BUSY
            unchanged = Qemu()
            monkeypatch.setattr(unchanged, "read_state_and_reason", lambda domain: read_before)
            assert find_pause_reason(domain, *read_before, Content(""), unchanged) is Pause.OTHER
        finally:
            domain.destroy()


def with_disk(kind, source, group="vg0"):
    disk = f"<devices><disk type='{kind}'><source {source}/><target dev='vda'/></disk></devices>"
    rules = Rules(VmSettings(shared_storage=("/dev/mirror",), mirror_group=group), 1, {"pool:own": "/dev/mirror"})
    with contextlib.closing(libvirt.open("test:///default")) as connection:
        domain = connection.createXML(XML.replace("</os>", f"</os>{disk}"))
        try:
            return inspect_domain(domain, rules, "saved")
        finally:
            domain.destroy()


@pytest.mark.parametrize(
    ("kind", "source"),
    [("block", "dev='/dev/mirror/web'"), ("file", "file='/dev//mirror/web'"), ("volume", "pool='own' volume='web'")],
)
def test_a_mirror_is_needed_and_never_flushed(kind, source):
    found = with_disk(kind, source)
    assert found.observed.vm.storages == {"/dev/mirror"}
    assert needs.mirrors_of(found.observed.vm) == {"web"}
    assert written_paths(found, {}) == []


def test_a_mirror_under_another_name_is_local(tmp_path):
    (tmp_path / "link").symlink_to("/dev/mirror/web")
    assert "not on shared storage" in with_disk("block", f"dev='{tmp_path}/link'").why


def test_a_shared_volume_group_may_be_called_mirror():
    found = with_disk("block", "dev='/dev/mirror/web'", group="")
    assert not needs.mirrors_of(found.observed.vm)
    assert "/dev/mirror/web" in written_paths(found, {})


def test_a_9p_directory_on_the_share_prevents_only_a_migration():
    directory = "<devices><filesystem><source dir='/srv/www'/><target dir='www'/></filesystem></devices>"
    rules = Rules(VmSettings(shared_storage=("/srv",)), 1, {})
    with contextlib.closing(libvirt.open("test:///default")) as connection:
        domain = connection.createXML(XML.replace("</os>", f"</os>{directory}"))
        try:
            found = inspect_domain(domain, rules, "saved")
        finally:
            domain.destroy()
    assert not found.why
    assert "9p" in found.observed.immovable


def test_no_limit_drops_a_mirror():
    many = [f"{kind} {number}" for kind in ("bridge", "its", "mirror") for number in range(needs.NEEDS_MOST + 1)]
    assert len(needs.build_vm_later(many).needs.mirrors) == needs.NEEDS_MOST + 1


def test_a_volume_group_called_mirror_is_a_share():
    assert non_mirror_storages(with_disk("block", "dev='/dev/mirror/web'", group="").observed.vm) == {"/dev/mirror"}
    assert not non_mirror_storages(with_disk("block", "dev='/dev/mirror/web'").observed.vm)
