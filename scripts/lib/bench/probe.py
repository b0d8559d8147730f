"""A witness of quorum that is independent of corolistener's daemon: it gets the same callbacks from corosync.

As a program it prints "ready" when corosync runs, and then one JSON object per callback and line:

    {"kind": "quorum", "quorate", "ring": [node, seq], "nodes": […], "wall", "boottime"}

The times (ns, both clocks) are those of the callback. It prints a little later, so that it does not compete with the observed
processes. It ends when corosync ends.
"""

import json
import select
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from lab.machine import Init

Fact = dict[str, Any]
PATIENCE_S = 60.0
LATER_S = 0.05
PROGRAM = Path(__file__).resolve()


def watch() -> Iterator[Fact]:
    """Yield facts until corosync ends. Raises TimeoutError if corosync does not start."""
    from corolistener.corosync.errors import CsError, LibraryUnavailable, TryAgain
    from corolistener.corosync.quorum import Quorum, QuorumChanged

    end = time.monotonic() + PATIENCE_S
    while True:
        try:
            quorum = Quorum()
            quorum.trackstart()
            break
        except (LibraryUnavailable, TryAgain):
            if time.monotonic() > end:
                raise TimeoutError(f"no corosync within {PATIENCE_S:g} s") from None
            time.sleep(0.05)
    yield {"kind": "ready", "wall": time.time_ns()}
    came: list[tuple[int, int, QuorumChanged]] = []
    while True:
        if select.select([quorum], [], [], LATER_S if came else None)[0]:
            wall, boottime = time.time_ns(), time.clock_gettime_ns(time.CLOCK_BOOTTIME)
            try:
                came += [(wall, boottime, value) for value in quorum.dispatch() if isinstance(value, QuorumChanged)]
            except CsError:
                return
            continue
        for wall, boottime, value in came:
            fact = {"kind": "quorum", "quorate": value.quorate, "ring": list(value.ring), "nodes": list(value.nodes)}
            yield fact | {"wall": wall, "boottime": boottime}
        came.clear()


def start(init: "Init", file: Path) -> "subprocess.Popen[Any]":
    """Run the program in the namespaces of `init`, with its output in `file`. It ends with them."""
    with file.open("w") as out:
        argv = [sys.executable, "-P", str(PROGRAM)]
        return init.popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.DEVNULL)


if __name__ == "__main__":
    for fact in watch():
        print(json.dumps(fact), flush=True)
