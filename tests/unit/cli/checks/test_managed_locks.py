"""The trial of a lock while VMs come and go."""

from unittest.mock import Mock

import pytest

from corolistener.cli.checks import managed


@pytest.mark.parametrize(("afterwards", "levels"), [("running", ["warning"]), ("off", [])])
def test_a_free_image_is_no_fault_if_its_vm_has_just_stopped(monkeypatch, tmp_path, afterwards, levels):
    image = tmp_path / "web.img"
    image.touch()
    web = {"name": "web", "node": 2, "node_name": "n2", "to": None}
    answers = [{"vms": [{**web, "state": state}]} for state in ("running", afterwards)]
    monkeypatch.setattr(managed, "_fetch_vms", Mock(side_effect=answers))
    monkeypatch.setattr(managed, "has_libvirt", lambda: True)
    monkeypatch.setattr(managed, "find_own_node_id", lambda nodes: 1)
    monkeypatch.setattr(managed, "_fetch_pool_paths", lambda found: {})
    monkeypatch.setattr(managed, "_read_definitions", lambda found, vms: {vm["name"]: b"" for vm in vms})
    monkeypatch.setattr(managed, "exclusively_written_images", lambda text, pools: [str(image)])
    found = Mock()
    found.settings.vms.release_locks = False
    found.settings.vms.shared_storage = (str(tmp_path),)
    assert [each.level for each in managed._check_image_locks(found)] == levels
