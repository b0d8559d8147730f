"""The cost of a process: memory and processor time."""

import contextlib
import os
import re
import time
from collections.abc import Sequence
from pathlib import Path

from lab.node import Node

MAPPING = re.compile(r"^\w+-\w+ \S+ (\w+) \S+ \d+ +(/[^\n]*).*?^Rss: +(\d+).*?^Anonymous: +(\d+)", re.MULTILINE | re.DOTALL)
"""A mapping of a file in /proc/PID/smaps: offset, path, resident kB, and the kB of these that are private copies."""
SWITCHES = re.compile(r"(?m)^voluntary_ctxt_switches:\s+(\d+)")


def family(node: Node, roots: Sequence[int | None]) -> list[int]:
    """Return these processes and their descendants, each once."""
    found = [pid for pid in roots if pid]
    every = node.processes()
    for parent in found:
        found += [each.pid for each in every if each.parent == parent and each.pid not in found]
    return found


def spent(pid: int) -> float:
    """Return the seconds that all threads of a process have run, also those that have ended."""
    return time.clock_gettime(~pid << 3 | 2)  # the id that clock_getcpuclockid(3) returns on Linux


def shares(pids: Sequence[int], seconds: float) -> list[float]:
    """Return the percentage of a core that each process uses in the next `seconds`."""
    before, begin = [spent(pid) for pid in pids], time.perf_counter()
    time.sleep(seconds)
    return [(spent(pid) - was) / (time.perf_counter() - begin) * 100 for pid, was in zip(pids, before, strict=True)]


def wake_ups(pids: Sequence[int]) -> dict[str, int]:
    """Return the voluntary context switches of each thread of these processes."""
    found = {}
    for pid in pids:
        for status in Path(f"/proc/{pid}/task").glob("*/status"):
            with contextlib.suppress(OSError):  # a short-lived thread
                found[status.parent.name] = int(SWITCHES.findall(status.read_text())[0])
    return found


def rollup(pid: int) -> dict[str, float]:
    """Return the values of smaps_rollup in MB."""
    rows = [row.split() for row in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]]
    return {row[0].rstrip(":"): int(row[1]) / 1024 for row in rows}


def spent_by(pids: Sequence[int]) -> float:
    """Return the seconds that these processes have run, with their threads and children that have ended."""
    total = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):  # a short-lived child
            ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
            total += time.clock_gettime(~pid << 3 | 2) + sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")  # clock_getcpuclockid
    return total


def together(pids: Sequence[int]) -> float:
    """Return the MB that these processes would need on a machine of their own: their anonymous memory, and each mapping of a
    file once, with the most pages that one of the processes has resident. Pss would divide libraries among the lab's nodes."""
    files: dict[tuple[str, ...], int] = {}
    anonymous = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):  # a short-lived child
            for offset, path, resident, copied in MAPPING.findall(Path(f"/proc/{pid}/smaps").read_text()):
                files[path, offset] = max(files.get((path, offset), 0), int(resident) - int(copied))
            anonymous += rollup(pid)["Pss_Anon"]
    return anonymous + sum(files.values()) / 1024
