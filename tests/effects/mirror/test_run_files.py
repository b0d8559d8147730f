"""The mark by which libvirt's hook knows a qcow2 image."""

from dataclasses import replace

from corolistener.core.model.mirror_filling import Filling
from effects.mirror.machine import WEB


def test_only_an_image_is_marked_and_only_while_it_has_its_link(machine, places):
    mark = places / "mirror-web.qcow2"
    machine.do("promote", replace(WEB, source=Filling("", 4 << 20).source))
    assert mark.exists()
    assert mark.read_text() == str(machine.link)
    machine.do("demote")
    assert not mark.exists()
    mark.touch()
    machine.do("promote", replace(WEB, source="/root/web.qcow2"))
    assert not mark.exists()
