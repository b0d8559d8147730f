"""Live migrations without common locks break at each of libvirt's calls, and in the stream of memory (safety rule 54).

MIGRATION_SEEDS="10 20" plays another range of seeds. With `-s`, the test prints how each migration has ended.

The cluster's migrations are broken by a reset connection, a stall, or the cable of either node.
The guest compares its disk with its memory before each write, and must write again after the repair. A boot is no failure. Each
seed plays four of the 40 breaks, and seeds 0 to 9 play all. A seed does not fix how races end.
"""

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from sabotages.test_sabotages import TABLE, sabotaged

from lab import disk
from lab.machine import CHECKOUT
from lab.vms.broken_migrations import BREAKS, ROUND, drawn, running

pytestmark = pytest.mark.long
SEEDS = range(*map(int, os.environ.get("MIGRATION_SEEDS", f"0 {ROUND}").split()))


@pytest.fixture(autouse=True)
def can(machine_can):
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")


@pytest.fixture
def impatient():
    """A copy of the product. It is in .venv, because each node has its own /tmp."""
    with tempfile.TemporaryDirectory(dir=CHECKOUT / ".venv") as directory:
        top = Path(directory)
        for name in ("corolistener", "vmmgr_hooks", "conf"):
            shutil.copytree(CHECKOUT / name, top / name)
        with sabotaged(top, [TABLE["54"]["the target does not wait for its source"]]):
            yield top


def play(run, breaks):
    for each in breaks:
        run.play(each)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_guest_reads_what_it_has_written(tmp_path, seed):
    with running(tmp_path, seed) as run:
        play(run, drawn(seed))


def test_old_memory_meets_a_changed_disk_if_the_target_does_not_wait(tmp_path, impatient):
    """The target's cable fails in the last call. The first complaint counts."""
    breaks = [each for each in BREAKS if each.point == "target-finish-call" and each.fault == "target-unfenced"]
    with (
        running(tmp_path, 0, product=impatient) as run,
        pytest.raises(AssertionError, match=r"^writes are lost") as found,
    ):
        play(run, breaks)
    print(found.value)
