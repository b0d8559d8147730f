"""The definition that the target of a migration gets, on libvirt's test hypervisor."""

import asyncio

import pytest

from corolistener.effects.vm import starting
from corolistener.effects.vm.receiving import Receiving
from corolistener.errors import EffectError
from unit.effects.vm.stages import opened


def expect(stage, vm, transient):
    async def story():
        async with opened(stage):
            await Receiving(stage.effect_, stage.definition, lambda *_: "kept", print).prepare_for_arrival(vm, transient)

    asyncio.run(story())


@pytest.mark.parametrize("transient", [False, True])
def test_only_a_persistent_vm_is_defined(pretended, transient):
    vm = pretended.vm("new")
    expect(pretended, vm, transient)
    assert (vm.name in pretended.hand.listDefinedDomains()) is not transient


@pytest.mark.parametrize("transient", [False, True])
def test_a_leftover_is_replaced(pretended, transient):
    vm = pretended.vm("left")
    text = pretended.definition(vm.name, vm.definition).decode()
    pretended.hand.defineXML(text.replace("</name>", "</name><title>outdated</title>"))
    expect(pretended, vm, transient)
    assert "outdated" not in pretended.domain(vm).XMLDesc()


def test_a_definition_with_older_disks_is_refused(pretended, monkeypatch):
    monkeypatch.setattr(starting, "_why_disks_are_outdated", lambda *_: "it last had other disks")
    with pytest.raises(EffectError, match="other disks"):
        expect(pretended, pretended.vm("old"), transient=False)
