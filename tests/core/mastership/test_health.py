"""The master's duties when the settings change."""

from dataclasses import replace

import pytest

from core.test_invariants import acting
from corolistener.core.mastership import health, mastership
from corolistener.core.model.config import Serving
from corolistener.core.protocol.actions import StartService
from corolistener.ids import Instant


@pytest.mark.parametrize(("old", "starts"), [(Serving(hook=None, absent=True), 1), (Serving(hook=None), 1), (Serving(), 0)])
def test_a_master_starts_a_service_that_is_added_later(old: Serving, starts: int) -> None:
    s = acting().state
    for duty in s.duties.all():
        duty.ticket = None
        duty.had = True
    s.config = replace(s.config, serving=Serving())
    s.out.take()
    health.configured(s, old)
    mastership.fulfil(s, Instant(1_000))
    assert [type(each) for each in s.out.take()].count(StartService) == starts
