"""The master's duties when the settings change."""

from dataclasses import replace

import pytest

from corolistener.core.mastership import address, health, mastership
from corolistener.core.mastership.duties import Duty, DutyName
from corolistener.core.model.config import CloudAddress, Serving
from corolistener.core.protocol.actions import HoldAddress, StartService, StopService
from corolistener.ids import Instant
from unit.core.test_invariants import acting_master


def master_with(**settings):
    s = acting_master().state
    for duty in s.duties.all_duties():
        duty.ticket = None
        duty.had = duty.toward = duty.tried = True
    s.config = replace(s.config, **settings)
    s.out.take_actions()
    return s


def next_actions(s):
    mastership.reconcile_duties(s, Instant(1_000))
    return [type(each) for each in s.out.take_actions()]


@pytest.mark.parametrize(("old", "starts"), [(Serving(hook=None, absent=True), 1), (Serving(hook=None), 1), (Serving(), 0)])
def test_a_master_starts_a_service_that_is_added_later(old: Serving, starts: int) -> None:
    s = master_with(serving=Serving())
    health.on_config_changed(s, old)
    assert next_actions(s).count(StartService) == starts


def test_a_service_that_comes_with_its_address_is_not_stopped_first() -> None:
    s = master_with(serving=Serving(), cloud=CloudAddress("192.0.2.100", 24, "vmbr0"))
    s.duties.address = Duty(DutyName.ADDRESS)
    address.on_config_changed(s, None)
    health.on_config_changed(s, Serving(hook=None, absent=True))
    actions = next_actions(s)
    assert HoldAddress in actions
    assert StopService not in actions
