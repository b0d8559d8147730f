"""Run the daemon on a lab node with the lab's watchdog: `corolistener --config FILE run`, with another device.

It also simulates two things that a test cannot produce on this machine: a node that is a virtual machine, and a message on
which every decision fails.
"""

import sys
from collections.abc import Callable
from pathlib import Path

from corolistener.cli import verbs
from corolistener.core.machine import Core
from corolistener.core.protocol.events import Delivered, Event
from corolistener.core.protocol.messages import Alarm
from corolistener.daemon.main import run
from corolistener.host import weak_watchdog
from corolistener.ids import Instant
from lab import heap
from lab.dog import DogLine

Take = Callable[[Core, Event, Instant], None]
VIRTUAL = "/etc/corolistener/this-node-is-virtual"
"""If a node has this file, it considers itself a virtual machine; otherwise not, whatever machine the lab runs on."""
POISON = "a poisonous message"
"""A panic with this reason makes every decision fail."""


def poison(take_in: Take) -> Take:
    """Return the core's own method, changed so that it fails on the poisonous message."""

    def taking(core: Core, event: Event, now: Instant) -> None:
        if isinstance(event, Delivered) and isinstance(event.message, Alarm) and event.message.reason == POISON:
            raise ValueError(POISON)
        take_in(core, event, now)

    return taking


if __name__ == "__main__":
    weak_watchdog.virtual = lambda: Path(VIRTUAL).exists()
    Core._take_in = poison(Core._take_in)  # type: ignore[method-assign]
    heap.trace_if_ordered()
    sys.exit(verbs.run_and_report_errors(lambda: run(sys.argv[sys.argv.index("--config") + 1], DogLine())))
