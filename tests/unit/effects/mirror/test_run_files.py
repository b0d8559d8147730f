"""The mark by which libvirt's hook knows a qcow2 image."""

from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from unit.effects.mirror.machine import WEB


def test_only_an_image_is_marked_and_only_while_it_has_its_link(machine, places):
    mark = places / "mirror-web.qcow2"
    machine.look()
    machine.wait(machine.effect.perform(ChangeMirror(0, MirrorStep.PROMOTE, WEB, qcow2=True)))
    assert mark.exists()
    assert mark.read_text() == str(machine.link)
    machine.do("demote")
    assert not mark.exists()
    mark.touch()
    machine.do("promote")
    assert not mark.exists()
