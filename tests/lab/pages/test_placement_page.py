"""Plays the rules and preferences of docs/guide/placement.md."""

import pytest

from lab import manual
from lab.pages.guests import SMALL, any_size, playing, start_filling

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def test_rules_and_preferences_move_vms() -> None:
    with playing(3, hold_off_s=5, **SMALL) as (made, typist):
        for name in ("web", "web2", "db"):
            start_filling(made, name, made.node(1), 30.15)
        for step in manual.steps("placement", "See where VMs would go"):
            typist.repeat(any_size(step))
        apart, together = manual.steps("placement", "The policy of a VM")
        listing, balance, automatic = manual.steps("placement", "Broken rules")
        typist.type(apart)
        typist.repeat(any_size(listing))
        typist.type(together, code=1)
        typist.type(balance)
        typist.type(automatic)
        prefer, show = manual.steps("placement", "Preferred nodes and failback")
        typist.type(prefer)
        typist.repeat(show, limit_s=180)
        typist.play("placement", "After a maintenance")
