"""What real daemons do about locks: `check` tries one, and the storage hook is asked after a proof."""

import pytest

from lab.machine import SHARED
from lab.stories import noted
from lab.vm_stories import lines_of_check, vms
from lab.waiting import wait_for

HOOK = f"{SHARED}/hook"


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_the_new_node_of_a_vm_has_the_lost_node_released() -> None:
    settings = {"release_locks": True, "storage_hook": HOOK}
    with vms(timers={"token": 1500, "coefficient": 0}, vms=settings) as made:
        n1, n2, n3 = made.cluster.nodes
        hook, asked = (made.cluster.storage.directory / name for name in ("hook", "asked"))
        hook.write_text(f'#!/bin/sh\necho "$(hostname) $*" >>{SHARED}/asked\n')
        hook.chmod(0o755)
        made.start("web", n3)
        assert f"ok       locks: {SHARED}: this node sees the lock that n3 holds on {SHARED}/web.img" in lines_of_check(n1)
        assert not asked.exists()
        n3.power_off()
        heir = made.runs_on("web", n1, n2)
        wait_for(lambda: noted(heir, "disks-freed"), "the hook has ended")
        assert set(asked.read_text().splitlines()) == {f"{heir.name} release n3 {n3.address} {SHARED}/web.img"}
