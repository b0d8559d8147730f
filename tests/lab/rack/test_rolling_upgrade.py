"""The README's pair goes from the previous protocol level to this package, and after a bad update back. Its NAS is ganesha."""

import shutil
import time

from released.trees import oldest_member

from corolistener.core.model.levels import OLDEST_RELEASE
from lab.rack.nfs_story import RECOVER, Before, cut_all, play_late_cable
from lab.rack.rack import on_all
from lab.rack.recipe import SmallRecipe
from lab.rack.storages import Ganesha
from lab.rack.test_sleep import can_suspend
from lab.rack.updates import PAST_PROOF_S, Watched, await_new_keepers, install, install_in_turn, offer

PAST_LEASE_S = 75
"""ganesha forgets a client after 60 s."""
RESTART_S = 5
"""The default of restart_ms. On a busy rack a restart can take longer, and the host is then really held."""


class IdleGuestRecipe(SmallRecipe):
    """On virtio, the guest takes half of its host's only core, and an upgrade there takes two minutes."""

    def command(self, beginning):
        return super().command(beginning).replace("bus=virtio", "bus=ide")


def last_restart_s(node):
    lines = node.sh("journalctl -o short-unix -u corolistener | grep -E ']: (stopped|corosync-connected) ' | tail -n 2")
    stopped, connected = (float(line.split()[0]) for line in lines.splitlines())
    return connected - stopped


def false_alarms(rack, since):
    """Return the alarms since the VM's host was upgraded, but for a true report that it was held."""
    host = rack.holder()
    alarms = rack.alarms(since)
    if last_restart_s(host) > RESTART_S:
        return [alarm for alarm in alarms if f"node-held node={rack.nodes.index(host) + 1}(" not in alarm]
    return alarms


def upgrade_the_vms_host(rack):
    """A restart outlasts restart_ms here, so the VM may pause. install/test_package_upgrade.py demands that it does not."""
    before = Watched(rack)
    assert can_suspend(before.holder)
    install(before.holder, "good")
    await_new_keepers(rack)
    print(before.pauses())
    assert not can_suspend(before.holder)


def outlast_the_lease(rack):
    """The switch is away until the server has forgotten the locks, so the host must take them again."""
    before = Before(rack)
    assert "lock timeout of 60 s" in before.holder.sh("corolistener check", check=False)
    cut_all(rack)
    time.sleep(PAST_LEASE_S)
    before.assert_unharmed()
    rack.wait_for(lambda: before.holder.sh(f"cat {RECOVER}") == "N", "lost locks are no longer recovered")
    rack.await_short_watchdogs()


def break_both_hosts_and_roll_back(rack):
    """The VM's host cannot commit the long timeout any more. Its keeper shares one core with a daemon that keeps restarting."""
    before = Watched(rack)
    host = before.holder
    install_in_turn([*before.others, host], "broken")
    time.sleep(PAST_PROOF_S)
    assert "the VMs on this host are held" in host.sh("corolistener status", check=False)
    timeouts_ms = host.sh("grep -aoP 'timeout_ms\": ?\\K[0-9]+' /run/corolistener/hold/feeding").split()
    assert int(timeouts_ms[0]) == rack.short_watchdog_ms
    assert set(host.sh("ps -L -o rtprio= -C corokeeper,watchdog-holder").split()) == {"2"}
    before.assert_never_paused()

    on_all(rack.nodes, lambda node: install(node, "former"))
    await_new_keepers(rack)
    print(before.pauses())
    assert [node.ask("status")["version"] for node in rack.nodes] == [OLDEST_RELEASE, OLDEST_RELEASE]


def test_a_mixed_pair_fails_over_and_the_way_back_stays_open(package, package_of):
    former = package_of(oldest_member())
    with IdleGuestRecipe(former, nas=Ganesha) as rack:
        offer(rack, package)
        shutil.copy(former, rack.lab.directory / "former.deb")
        rack.found()
        rack.await_short_watchdogs()
        upgrade_the_vms_host(rack)
        play_late_cable(rack)
        rack.await_short_watchdogs()
        began = time.time()
        upgrade_the_vms_host(rack)
        rack.wait_for(lambda: all(node.ask("status").get("hold") == "ready" for node in rack.nodes), "both hosts can hold")
        assert false_alarms(rack, began) == []
        outlast_the_lease(rack)
        break_both_hosts_and_roll_back(rack)
        rack.witness.assert_no_step_back()
