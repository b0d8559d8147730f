"""What the commands do differently for Xen: the hook's place, certificates, and the findings of `check`."""

import pytest

from corolistener.cli.checks import ports, vms
from corolistener.cli.checks.findings import Found
from corolistener.cli.checks.permissions import _check_migration_encryption
from corolistener.cli.common import tls
from corolistener.cli.hooks import hooks
from corolistener.effects.keys.certificates import LIBVIRT
from corolistener.settings.schema import Settings, Vms

XEN = Settings(vms=Vms(uri="xen:///system"))
PLAIN = "xen+tcp://{address}/system"


def test_the_hook_is_libxls_and_must_be_there(tmp_path, monkeypatch):
    monkeypatch.setattr(vms, "HOOKS", str(tmp_path))
    monkeypatch.setattr(vms, "PROC", tmp_path)
    assert [each.level for each in vms._check_libvirt_hook(Found(XEN, None, None))] == ["error"]
    hooks.install_libvirt_hook(XEN, tmp_path)
    assert [each.name for each in tmp_path.iterdir()] == ["libxl.d"]
    assert not list(vms._check_libvirt_hook(Found(XEN, None, None)))


def test_memory_is_encrypted_by_libvirts_connection_or_not_at_all():
    assert tls.needed_credentials(XEN) == [LIBVIRT]
    assert "for xen+tls" in ports.migration_ports(XEN)[0].idle
    [(level, _, text, _)] = _check_migration_encryption(Settings(vms=Vms(uri="xen:///system", migrate_uri=PLAIN)))
    assert (level, "will be refused" in text) == ("warning", True)
    assert tls.needed_credentials(Settings(vms=Vms(uri="xen:///system", migrate_uri=PLAIN, migrate_tls=False))) == []


@pytest.mark.parametrize(
    ("xl", "said"), [("echo dom0_mem=900M,max:900M", ""), ("echo console=com1", "boot Xen with dom0_mem"), ("exit 1", "fails")]
)
def test_dom0_needs_a_fixed_size(tmp_path, monkeypatch, xl, said):
    (tmp_path / "xl").write_text(f"#!/bin/sh\n{xl}\n")
    (tmp_path / "xl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert [said in each.text for each in vms._check_dom0_memory(Found(XEN, None, None))] == [True] * bool(said)
