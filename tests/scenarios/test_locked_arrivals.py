"""The last answer is lost on storage with common locks. The source's failed resume takes the lock first (safety rule 54)."""

import pytest

from corolistener.core.protocol.events import LOCKED_OUT, Outcome, Result
from corolistener.sim.machine import hypervisor
from corolistener.sim.runs import script

STORY = """
# The target tries to resume the VM before it hears of the failure.

nodes 3 no-cloud
vms progress boots=never
boot
settle
vm create a on n2
settle
hang n2 vm-migrate-both
order n1 move a n3
advance 30s
show vms
----
"""


@pytest.mark.parametrize(("facts", "generation"), [((LOCKED_OUT,), 1), ((), 2)])
def test_only_a_lock_proves_that_a_failed_resume_has_run_nothing(monkeypatch, facts, generation):
    resume = hypervisor.Hypervisor._resume_instance

    def refuse_arrival(self, action, instance):
        if instance.generation == 1 and not instance.sent:
            return "refused"
        return resume(self, action, instance)

    monkeypatch.setattr(hypervisor.Hypervisor, "_resume_instance", refuse_arrival)
    monkeypatch.setitem(hypervisor.REFUSALS, "refused", Outcome(Result.FAILED, "refused", facts=facts))
    told = script.play_and_format_story(script.parse(STORY))
    assert "n3 vm-failed vm=a operation=resume" in told
    assert f"runs on n2 generation={generation}" in told
