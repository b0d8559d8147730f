"""A service in a guest's systemd that uses the watchdog and the log as the daemon does, in place of the daemon.

    python -m lab.guest_unit

It adds a line to TOLD for everything that it does. Its unit is conf/corolistener.service with this program as ExecStart.
"""

import asyncio
import signal
from pathlib import Path

from corolistener.core.model.config import NodeEntry
from corolistener.core.protocol.actions import DisarmWatchdog, FeedWatchdog
from corolistener.daemon.process.log import Log
from corolistener.daemon.process.restart_job import is_unit_restarting, query_stop_jobs
from corolistener.daemon.process.sdnotify import Notifier, open_watchdog_store, take_stored_descriptors
from corolistener.effects.fencing.watchdog import Mode, Watchdog
from corolistener.effects.fencing.watchdog_device import DeviceFile
from corolistener.ids import NodeId, Ticket

TOLD = Path("/run/told")
TIMEOUT_MS = 30_000
EVERY_S = 0.3


def tell(*words: object) -> None:
    with TOLD.open("a") as file:
        print(*words, file=file)


async def life() -> None:
    """Open, feed and disarm the watchdog. If systemd restarts the unit, leave the watchdog armed for the next process."""
    notifier, asked = Notifier(), asyncio.Event()
    store = open_watchdog_store(notifier, take_stored_descriptors(("watchdog",)), "/run/corolistener")
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asked.set)
    dog = Watchdog(
        Mode.REQUIRED,
        DeviceFile(),
        TIMEOUT_MS,
        kept=store.kept,
        keep=store.keep_descriptor,
        forget=store.close_copies,
    )
    timeout_ms = await dog.open()
    tell("open", timeout_ms, *(f"{name}={word}" for name, word in dog.found))
    log = Log("/run/corolistener.log")
    log.nodes = lambda: [NodeEntry(NodeId(4), "alpha")]
    log.say("watchdog", **dict(dog.found))
    log.say("left", node=4)
    notifier.send_ready()
    while not asked.is_set():
        await dog.perform(FeedWatchdog(Ticket(1), None))
        tell("fed")
        notifier.feed_watchdog()
        await asyncio.sleep(EVERY_S)
    if is_unit_restarting(await asyncio.to_thread(query_stop_jobs)):
        tell("left to the next")
        return
    await dog.perform(DisarmWatchdog(Ticket(2)))
    tell("disarmed")


if __name__ == "__main__":
    asyncio.run(life())
