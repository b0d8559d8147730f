"""Plays the settings of docs/guide/operations.md."""

import pytest

from lab.pages.guests import playing

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def test_settings_are_changed_and_restored() -> None:
    with playing(3) as (_, typist):
        typist.play("operations", "Change a setting")
        assert "max_per_node" not in typist.type("corolistener settings show")
        assert typist.type("corolistener settings get vms.hold_off_s") == "60\n"
        typist.type("corolistener settings set vms.hold_off_s=2min")
        assert typist.type("corolistener settings get vms.hold_off_s") == "120\n"
