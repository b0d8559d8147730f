"""The answer of the watchdog's table, for `status`."""

from corolistener.answers.status import Watchdog
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import feeding, needs
from corolistener.core.vms.watchdog_state import DeviceState
from corolistener.ids import Instant

STATES = {needs.Idle: "idle", needs.Feed: "feed", needs.Starve: "starve"}


def watchdog_status(s: VmsScope, now: Instant) -> Watchdog:
    """Return whether the watchdog is idle, fed or starved, and why. A stopped device ignores feeds and resets nothing, whatever
    the table says."""
    device = s.watchdog.device
    if device is DeviceState.STOPPED:
        return {"state": "idle", "why": "stopped", "device": device.value}
    need = needs.watchdog_need(feeding.gather_host_facts(s, now))
    return {"state": STATES[type(need)], "why": need.value, "device": device.value}
