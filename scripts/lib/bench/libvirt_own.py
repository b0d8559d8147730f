"""Starts or removes many VMs through libvirt-python, from parallel threads. Each thread has its own connection.

On a node, `libvirt_own.py WHAT PARALLEL NAME…` does WHAT to every VM. WHAT is one of:

    start    define from /tmp/NAME.xml, create suspended, resume: like the daemon
    end      destroy and undefine
"""

import contextlib
import queue
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from lab.node import Node

PROGRAM = Path(__file__).resolve()
LIMIT_S = 180.0
Connection = Any
Work = Callable[[Connection, str], None]


def _start(connection: Connection, name: str) -> None:
    import libvirt

    domain = connection.defineXML(Path(f"/tmp/{name}.xml").read_text())
    domain.createWithFlags(libvirt.VIR_DOMAIN_START_PAUSED)
    domain.resume()


def _end(connection: Connection, name: str) -> None:
    import libvirt

    domain = connection.lookupByName(name)
    with contextlib.suppress(libvirt.libvirtError):
        domain.destroy()
    domain.undefineFlags(libvirt.VIR_DOMAIN_UNDEFINE_NVRAM)


WORKS: dict[str, Work] = {"start": _start, "end": _end}


def work(what: str, parallel: int, names: Sequence[str]) -> None:
    """Do `what` to every VM."""
    import libvirt

    turn: queue.SimpleQueue[str] = queue.SimpleQueue()
    for name in names:
        turn.put(name)
    connections = [libvirt.open("qemu:///system") for _ in range(min(parallel, len(names)))]
    failed: list[BaseException] = []

    def run(connection: Connection) -> None:
        try:
            with contextlib.suppress(queue.Empty):
                while True:
                    WORKS[what](connection, turn.get_nowait())
        except libvirt.libvirtError as error:
            failed.append(error)

    threads = [threading.Thread(target=run, args=(connection,)) for connection in connections]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failed:
        sys.exit(str(failed[0]))


def on(what: str, parallel: int, where: "Mapping[Node, Sequence[str]]") -> None:
    """Run the program on these nodes at once. Raises AssertionError if one fails."""
    running = []
    try:
        for node, names in where.items():
            if names:
                argv = [sys.executable, "-P", str(PROGRAM), what, str(parallel), *names]
                running.append(node.popen(argv, stderr=subprocess.PIPE))
        told = [each.communicate(timeout=LIMIT_S) for each in running]
    finally:
        for each in running:
            each.kill()
            each.wait()
    wrong = [said for each, (_, said) in zip(running, told, strict=True) if each.returncode]
    assert not wrong, f"libvirt's own {what}: {wrong}"


if __name__ == "__main__":
    work(sys.argv[1], int(sys.argv[2]), sys.argv[3:])
