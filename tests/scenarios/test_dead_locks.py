"""A VM waits for a dead node's lock for longer than failed starts are otherwise forgiven. A story would list every attempt."""

import pytest

from corolistener.sim.runs import script

STORY = """# The VM is not given up, and starts within 5 s of the lock's end.

nodes 3
vms boots=never locks={}
boot
settle
vm create a on n3
settle
kill n3
advance 248s
show vms
{}
advance 5s
show vms
----
"""


@pytest.mark.parametrize(("lock", "end"), [("250s", "advance 2s"), ("never", "power n3")])
def test_a_vm_outwaits_the_lock_on_one_node(lock: str, end: str) -> None:
    told = script.play_and_format_story(script.parse(STORY.format(lock, end))).splitlines()
    assert [line for line in told if line.startswith("a: ") or "given-up" in line] == [
        "a: placed on n1 generation=2; no instance",
        "a: placed on n1 generation=2; runs on n1 generation=2",
    ]
