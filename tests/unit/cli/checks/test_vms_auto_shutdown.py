"""`check` names the settings by which libvirt stops guests itself."""

from corolistener.cli.checks import vms
from corolistener.cli.common import libvirt_defaults

from .test_check import found
from .test_ownership import SHARING


def test_only_a_setting_that_is_on_is_named(tmp_path, monkeypatch):
    conf = tmp_path / "qemu.conf"
    conf.write_text('auto_shutdown_try_save = "none"\nauto_shutdown_poweroff = "transient"\n')
    monkeypatch.setattr(libvirt_defaults, "QEMU_CONF", str(conf))
    (finding,) = vms.check_settings(found(SHARING))
    assert "auto_shutdown_poweroff" in finding.text
