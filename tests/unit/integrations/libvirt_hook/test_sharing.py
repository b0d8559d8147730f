"""The hook learns from the daemon's file which images another node can have open."""

from hypothesis import given
from support.odd_names import printable_names

from corolistener.effects.vm import managed_list
from corolistener.host.mounts import tables
from corolistener.integrations.libvirt_hook import sharing


def is_shared(state, path):
    return sharing.is_shared(str(path), sharing.read_shared_directories(str(state / managed_list.NAME), str(state)))


@given(printable_names)
def test_a_file_is_shared_under_each_of_its_names(tmp_path_factory, name):
    state = tmp_path_factory.mktemp("state")
    share = state / "shares" / name
    link = state / "link"
    link.symlink_to(share)
    for declared in (share, link):
        managed_list.write_shared_storages(str(state), [str(declared), "rbd", "pool:unknown"])
        assert is_shared(state, share / "web.img")
        assert is_shared(state, link / "web.img")
        assert not is_shared(state, f"{share}2/web.img")


def test_without_a_list_of_storages_only_libvirts_own_files_are_local(tmp_path):
    managed_list.write_managed_list(str(tmp_path), ["web"])
    assert is_shared(tmp_path, "/srv/vms/web.img")
    assert not is_shared(tmp_path, "/var/lib/libvirt/qemu/nvram/web_VARS.fd")


def test_a_share_that_the_settings_omit_is_still_shared(tmp_path, monkeypatch):
    (tmp_path / "mounts").write_text("7 1 0:9 / /srv/vms rw - nfs4 a:/b rw\n")
    monkeypatch.setattr(tables, "OWN_MOUNTINFO", str(tmp_path / "mounts"))
    managed_list.write_shared_storages(str(tmp_path), [])
    assert is_shared(tmp_path, "/srv/vms/web.img")
