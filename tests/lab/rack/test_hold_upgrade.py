"""The README's pair goes from the previous protocol level to this package and back."""

import shutil
import time

from released.trees import oldest_member

from corolistener.core.model.levels import OLDEST_RELEASE
from lab import packages
from lab.rack.rack import on_all
from lab.rack.recipe import Recipe
from lab.rack.test_hold import PAST_SHORT_WATCHDOG_S, lose_daemon, regain_daemon
from lab.rack.updates import Watched, await_new_keepers, install, offer


def in_turn(rack, name):
    """A restart outlasts restart_ms here, so the VM may pause. install/test_package_upgrade.py demands that it does not."""
    before = Watched(rack)
    for node in rack.nodes:
        install(node, name)
        await_new_keepers(rack)
    print(before.pauses())


def holds(rack):
    before = Watched(rack)
    on_all(rack.nodes, lose_daemon)
    time.sleep(PAST_SHORT_WATCHDOG_S)
    on_all(rack.nodes, regain_daemon)
    rack.settle()
    before.assert_never_paused()


def back_from_a_broken_package(rack):
    """The other daemon must work, or the watchdog keeps its short timeout."""
    before = Watched(rack)
    install(before.holder, "broken")
    install(before.holder, "former")
    rack.settle()
    rack.await_short_watchdogs()
    print(before.pauses())


def test_an_upgrade_keeps_the_hold_and_the_way_back_stays_open(package, tmp_path):
    former = packages.build(tmp_path, oldest_member())
    with Recipe(former) as rack:
        offer(rack, package)
        shutil.copy(former, rack.lab.directory / "former.deb")
        rack.found()
        rack.await_short_watchdogs()
        in_turn(rack, "good")
        holds(rack)
        in_turn(rack, "former")
        assert rack.ask("status")["version"] == OLDEST_RELEASE
        back_from_a_broken_package(rack)
        rack.witness.assert_no_step_back()
