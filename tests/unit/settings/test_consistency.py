"""The settings for mirrors, together with the others."""

import pytest

from corolistener.cli.setup import mirroring
from corolistener.settings import schema, shared
from corolistener.settings.meanings import parse_typed_value
from corolistener.settings.types import NETWORK

VMS = '[service]\nunit = "none"\n[vms]\nuri = "qemu:///system"\n'


def examined(tmp_path, own, common=""):
    path = tmp_path / "corolistener.toml"
    path.write_text(f"[vms]\n{own}\n")
    return schema.load_with_diagnostics(str(path), shared.add_version_header(VMS + common, 1, "test"))


@pytest.mark.parametrize("name", ["", "-a", "a b", "vg0/lv", "..", "mirror", "v" * 128])
def test_a_bad_group_is_refused(tmp_path, name):
    (problem,) = examined(tmp_path, f'mirror_group = "{name}"').problems
    assert "the name of a volume group" in problem.why


def test_a_group_is_not_shared_and_needs_the_storage(tmp_path):
    assert "cannot be shared" in examined(tmp_path, "", 'mirror_group = "vg0"').problems[0].why
    (warning,) = examined(tmp_path, 'mirror_group = "vg0"', 'shared_storage = ["/srv"]').warnings
    assert "/dev/mirror" in warning.text


BOTH = 'activation = "lvm"\nshared_storage = ["/dev/san", "/dev/mirror"]\n'


@pytest.mark.parametrize(("own", "common"), [('mirror_group = "vg0"', ""), ("", "mirrors = true")])
def test_the_mirrors_are_no_volume_group(tmp_path, own, common):
    vms = examined(tmp_path, own, BOTH + common).settings.vms
    assert vms.volume_groups() == ("/dev/san",)
    assert vms.has_mirrors()


def test_a_volume_group_may_be_called_mirror(tmp_path):
    assert examined(tmp_path, "", BOTH).settings.vms.volume_groups() == ("/dev/san", "/dev/mirror")
    assert not examined(tmp_path, "", 'shared_storage = ["/dev/mirror"]').settings.vms.has_mirrors()


def test_the_network_can_be_shared(tmp_path):
    line = 'mirror_network = "10.0.0.0/24"'
    assert examined(tmp_path, "", line).settings.vms.mirror_network == "10.0.0.0/24"


def test_a_typed_address_names_its_network_but_a_file_must_have_the_form_that_0_6_0_reads(tmp_path):
    (fault,) = examined(tmp_path, "", 'mirror_network = "10.0.0.1/24"').problems
    assert 'write "10.0.0.0/24"' in str(fault)
    assert mirroring.parse_network("10.0.0.1/24") == "10.0.0.0/24"
    assert parse_typed_value("mirror_network", NETWORK, "10.0.0.1/24") == "10.0.0.0/24"
