"""The cause of a pause, on libvirt's test hypervisor."""

import contextlib

import libvirt

from corolistener.core.model.reports import Pause
from corolistener.effects.vm.domain_xml import Content
from corolistener.effects.vm.drivers.qemu import Qemu
from corolistener.effects.vm.inspection import paused

XML = "<domain type='test'><name>saved</name><memory>1024</memory><os><type>hvm</type></os></domain>"


def test_a_pause_that_has_ended_during_the_read_is_no_failure():
    read_before = libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_SAVE
    with contextlib.closing(libvirt.open("test:///default")) as connection:
        domain = connection.createXML(XML)
        try:
            assert paused(domain, *read_before, Content(""), Qemu()) is Pause.BUSY
            domain.suspend()
            assert paused(domain, *read_before, Content(""), Qemu()) is Pause.OTHER
        finally:
            domain.destroy()
