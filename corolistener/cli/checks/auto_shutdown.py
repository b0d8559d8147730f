"""Checks that libvirt leaves the VMs to the cluster when the host shuts down."""

from collections.abc import Iterator

from corolistener.cli.checks.findings import WARNING, Finding, Found
from corolistener.cli.common import libvirt_defaults
from corolistener.effects.vm.settings import QEMU, hypervisor_kind_of
from corolistener.host.hypervisor import libvirt_conf

SETTINGS = ("auto_shutdown_try_save", "auto_shutdown_try_shutdown", "auto_shutdown_poweroff")
"""They act on logind's announcement, before systemd stops the daemon. The end of a VM then looks like its user's wish."""


def check_settings(found: Found) -> Iterator[Finding]:
    """Warn of each such setting that is on. A managed VM can be persistent or transient, so every scope counts."""
    if hypervisor_kind_of(found.settings.vms.uri) is not QEMU:
        return
    for name in SETTINGS:
        scope = libvirt_conf.read_string(libvirt_defaults.QEMU_CONF, name)
        if scope not in ("", "none"):
            harm = "libvirt stops VMs at a shutdown of this host before they can migrate, and they stay off"
            text = f'with {name} = "{scope}", {harm}: remove that line, and restart libvirt'
            yield Finding(WARNING, "vms", text, libvirt_defaults.QEMU_CONF)
