"""The machine and the commit on which figures are measured, and the data file that keeps them."""

import json
import os
import platform
import re
import subprocess
import time
import tomllib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from lab.machine import CHECKOUT

from bench.figures import Row

QUIET = 0.7
"""If the load average of the last minute is below this, the machine is free. A lab alone causes about 0.2."""
DATA = "scripts/lib/bench/figures.toml"
HEAD = f"""\
# Written by `scripts/bench --record PART`: the last run of each part. docs/reference/performance.md shows a selection.
# A figure is: {", ".join(Row._fields)}.
"""


class Run(NamedTuple):
    """The recorded run of a part. `load`: the load average before and after it; `notes`: how the figures were measured."""

    command: str
    commit: str
    machine: str
    load: str
    figures: list[Row]
    notes: list[str]


def machine() -> str:
    """Return the processor and the distribution of this machine."""
    model = re.search(r"^model name\s*:\s*(.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    system = re.search(r'^PRETTY_NAME="(.*)"$', Path("/etc/os-release").read_text(), re.MULTILINE)
    parts = [
        f"{os.cpu_count()} × {model[1] if model else platform.machine()}",
        system[1] if system else "",
    ]
    return ", ".join(part for part in parts if part)


def commit(top: Path = CHECKOUT) -> str:
    """Return the checkout's commit, and whether its code has changed since. Pages and figures do not count as code."""

    def git(*words: str) -> str:
        return subprocess.run(["git", "-C", top, *words], capture_output=True, text=True, check=False).stdout.strip()

    changed = git("status", "--porcelain", "--", ":!*.md", f":!{DATA}")
    return (git("rev-parse", "--short=8", "HEAD") or "unknown") + (" with changes" if changed else "")


def load() -> float:
    """Return the load average of the last minute."""
    return os.getloadavg()[0]


def quiet(wait_s: float, progress: Callable[[str], None]) -> None:
    """Wait until the machine is free, but not longer than `wait_s`."""
    end = time.monotonic() + wait_s
    while load() >= QUIET and time.monotonic() < end:
        progress(f"load average {load():.1f}: waiting for less than {QUIET}")
        time.sleep(min(10, max(0.1, end - time.monotonic())))


def read(top: Path = CHECKOUT) -> dict[str, Run]:
    """Return the recorded runs, by part."""
    tables = tomllib.loads((top / DATA).read_text(encoding="utf-8"))
    return {part: Run(**{**table, "figures": [Row(*row) for row in table["figures"]]}) for part, table in tables.items()}


def write(runs: Mapping[str, Run], top: Path = CHECKOUT) -> None:
    """Write the data file, with a line for each figure."""
    lines = [HEAD]
    for part, run in sorted(runs.items()):
        lines.append(f"[{_toml(part)}]")
        for key, value in run._asdict().items():
            if isinstance(value, list) and value:
                lines += [f"{key} = [", *(f"  {_toml(each)}," for each in value), "]"]
            else:
                lines.append(f"{key} = {_toml(value)}")
        lines.append("")
    (top / DATA).write_text("\n".join(lines), encoding="utf-8")


def _toml(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)
