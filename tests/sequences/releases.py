"""Compares the endings of sequences with those of an earlier release, whose own simulator plays them."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from released import trees

from .allowed import Allowance
from .events import PLAIN, Sequence
from .judge import Ending

WITHOUT_ISOLATION = ("bd7c233d", "9b847e69")
"""0.2.0 and 0.3.0."""
WITHOUT_HOLD = "6189e54a"
"""0.4.1."""
COMPARED = (*WITHOUT_ISOLATION, WITHOUT_HOLD)


def endings_of(release: str, sequences: list[Sequence], divided_by: int) -> dict[Sequence, Ending]:
    """Return how these sequences end with that release. Raises LookupError if this checkout lacks its commit."""
    source = trees.tree(release)
    if source is None:
        raise LookupError(f"this checkout lacks the commit {release}")
    with tempfile.TemporaryDirectory() as folder:
        asked, answered = Path(folder, "asked"), Path(folder, "answered")
        asked.write_text("".join(f"{each} =>\n" for each in sequences))
        words = [f"--list={asked}", f"--write={answered}", f"--divide={divided_by}", "--jobs=1"]
        path = f"{source}:{trees.CHECKOUT / 'tests'}"
        command = [sys.executable, "-P", "-m", "sequences", *words]
        subprocess.run(command, env={**os.environ, "PYTHONPATH": path}, stdout=subprocess.DEVNULL, check=False)
        found = json.loads(answered.read_text())
    return {each: Ending(*map(tuple, found[str(each)])) for each in sequences}


def worse(endings: dict[Sequence, Ending], release: str, divided_by: int) -> list[Sequence]:
    """Return the sequences in which more VMs are down or have lost their memory than with that release.

    A lack of room is left out: it differs only if one release has refused a drain.
    """
    costly = [sequence for sequence, ending in endings.items() if ending.wrong or set(ending.accepted) - {Allowance.NO_ROOM}]
    if release in WITHOUT_ISOLATION:
        costly = [each for each in costly if each.cluster in PLAIN and not each.has_daemon_event]
    former = endings_of(release, costly, divided_by)
    safe = (each for each in costly if not any("twice" in what for what in former[each].wrong))
    return [each for each in safe if _cost(endings[each]) > _cost(former[each])]


def _cost(ending: Ending) -> tuple[int, int]:
    return len(ending.down), len(ending.rebooted)
