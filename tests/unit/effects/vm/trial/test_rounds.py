"""When a definition is tried again."""

import asyncio
import re
from dataclasses import replace

from corolistener.core.model.needs import checksum_of_definitions
from corolistener.effects.ledger.definitions import Definitions
from corolistener.effects.vm.domain_xml import definition_checksum
from corolistener.effects.vm.trial.rounds import Trials

from ..stages import eventually, opened


def test_a_definition_is_tried_when_it_arrives_and_when_it_changes(qemu, tmp_path):
    async def story():
        async with opened(qemu):
            store = Definitions(tmp_path)
            trials = Trials(qemu.effect_, (), store.read_definition, lambda: None)
            qemu.effect_.tasks.spawn(trials.try_definitions_forever())
            vm = qemu.vm("web")
            good = qemu.text(vm.name).encode()
            bad = re.sub(b"machine='[^']*'", b"machine='pc-i440fx-99.1'", good)

            async def follow(text):
                vms = [replace(vm, definition=definition_checksum(text))]
                trials.set_managed_vms(vms)
                await eventually(lambda: trials.tried == checksum_of_definitions(vms))

            await follow(bad)
            assert trials.refused == (), "a missing text is no refusal"
            store.store_definition(vm.name, bad)
            ((why, names),) = await eventually(lambda: trials.refused)
            assert "pc-i440fx-99.1" in why
            assert names == {vm.name}
            store.store_definition(vm.name, good)
            await follow(good)
            assert trials.refused == ()

    asyncio.run(story())
