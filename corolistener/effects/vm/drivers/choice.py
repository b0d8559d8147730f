"""Chooses the class for a URI."""

from corolistener.effects.vm import settings
from corolistener.effects.vm.drivers.qemu import Mock, Qemu
from corolistener.effects.vm.drivers.xen import Xen

DRIVERS = {settings.QEMU: Qemu, settings.XEN: Xen, settings.TEST: Mock}


def make_driver(uri: str) -> Qemu:
    """Return a new driver for the hypervisor at `uri`."""
    return DRIVERS[settings.hypervisor_kind_of(uri)]()
