"""The machine on which the figures were measured, and the place where they are written."""

import os
import platform
import re
import statistics
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from lab.machine import CHECKOUT

from bench.figures import Figure, markdown, notes, number

QUIET = 0.7
"""If the load average of the last minute is below this, the machine is free. A lab alone causes about 0.2."""
TITLE = "## Figures"
PAGE = "docs/performance.md"
HEADLINES = (
    "node killed, token 1000: SIGKILL → its VM runs elsewhere",
    "master killed: quorum callback → database writable",
)
"""README.md shows these figures below the comparison with the peers, in the same table."""
PEERS = (
    "corolistener and Pacemaker have the same [tuned timers](docs/fencing.md#tuned-timers). keepalived is shown with two\n"
    "intervals of its adverts. It has no quorum, and runs no VMs."
)


def here() -> str:
    """Return processor, memory, system and load of this machine."""
    model = re.search(r"^model name\s*:\s*(.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    total = re.search(r"^MemTotal:\s*(\d+)", Path("/proc/meminfo").read_text(), re.MULTILINE)
    system = re.search(r'^PRETTY_NAME="(.*)"$', Path("/etc/os-release").read_text(), re.MULTILINE)
    parts = [
        f"{os.cpu_count()} × {model[1] if model else platform.machine()}",
        f"{int(total[1]) / 1048576:.0f} GB" if total else "",
        system[1] if system else "",
        f"Linux {platform.release()}",
        f"Python {platform.python_version()}",
        f"load average {load():.1f} before",
    ]
    return ", ".join(part for part in parts if part)


def load() -> float:
    """Return the load average of the last minute."""
    return os.getloadavg()[0]


def quiet(wait_s: float, progress: Callable[[str], None]) -> None:
    """Wait until the machine is free, but not longer than `wait_s`."""
    end = time.monotonic() + wait_s
    while load() >= QUIET and time.monotonic() < end:
        progress(f"load average {load():.1f}: waiting for less than {QUIET}")
        time.sleep(min(10, max(0.1, end - time.monotonic())))


def section(figures: Sequence[Figure], where: str, command: str = "scripts/bench") -> str:
    """Return the section for PAGE."""
    below = [f"{each}  " for each in notes(figures)]
    return "\n".join([TITLE, "", f"`{command}` on {where}.", "", *markdown(figures), "", *below]).rstrip() + "\n"


def put(text: str, section: str) -> str:
    """Return the page with this section instead of the old one, or at the end."""
    old = re.search(rf"^{TITLE}\n.*?(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
    if old is None:
        return f"{text.rstrip()}\n\n{section}"
    rest = text[old.end() :]
    return text[: old.start()] + section + (f"\n{rest}" if rest else "")


STORAGE = """The VMs' disks are in a local directory, whose locks end with their node. On NFSv4, a VM also waits for
[the server's lease](docs/storage.md#the-time-of-a-failover)."""


def headlines(figures: Sequence[Figure]) -> str:
    """Return the section for README.md."""
    own = [replace(each, cell=(each.name, "corolistener")) for name in HEADLINES for each in figures if each.name == name]
    intro = f"Medians from the run in [{PAGE}]({PAGE}), which has the machine, the method and all other figures."
    peers = [PEERS] if any(each.cell for each in figures) else []
    return "\n".join([TITLE, "", intro, STORAGE, *peers, *comparison([*figures, *own])]) + "\n"


def comparison(figures: Sequence[Figure]) -> list[str]:
    """Return the lines of a table with a column for each program that the run has measured."""
    cells = {each.cell: each for each in figures if each.cell}
    units = {row: each.unit for (row, _), each in cells.items()}
    columns = list(dict.fromkeys(column for _, column in cells))
    shown = {cell: number(statistics.median(each.values)) for cell, each in cells.items()}
    rows = [["", *columns], ["---", *["---:"] * len(columns)]]
    rows += [[f"{row} ({unit})", *(shown.get((row, column), "") for column in columns)] for row, unit in units.items()]
    return ["", *(f"| {' | '.join(row)} |" for row in rows)] if cells else []


def write_pages(figures: Sequence[Figure], where: str, command: str, top: Path = CHECKOUT) -> None:
    """Replace the figures in PAGE and README.md, so that both show the same run."""
    for name, new in ((PAGE, section(figures, where, command)), ("README.md", headlines(figures))):
        path = top / name
        path.write_text(put(path.read_text(), new))
