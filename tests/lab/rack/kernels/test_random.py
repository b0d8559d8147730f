"""Random faults on real DRBD, judged by what the guests have written and read.

KERNEL_SEEDS="100 160" plays other seeds.

From seed 1000 on, a run also has scrubs, offline copies, lost large frames, and programs that hold a mirror open. A seed fixes
the faults and their times, but not how DRBD's races end. The judge excuses only the writes that an operator's `discard` or
`repair` gives up.
"""

import os

import pytest

from lab.rack.kernels.random_runs import UPKEEP_FROM, Run
from lab.rack.kernels.teller import RealTeller

SEEDS = [*range(40), *range(UPKEEP_FROM, UPKEEP_FROM + 10)]
if "KERNEL_SEEDS" in os.environ:
    SEEDS = range(*map(int, os.environ["KERNEL_SEEDS"].split()))


@pytest.mark.parametrize("seed", SEEDS)
def test_no_guest_misses_a_write(pair, seed):
    teller = RealTeller(pair, patient=False)
    crashes = pair.crashes()
    run = Run(teller, seed)
    run.play()
    guests = list(teller.vm_world.mirrors.real_guests.values())
    reads = [each.reads for each in guests]
    run.say("advance 5s")
    assert len(guests) == len(run.names)
    assert all(each.reads > before for each, before in zip(guests, reads, strict=True))
    assert pair.crashes() == crashes
    print("acknowledged writes:", sum(each.acknowledged.bit_count() for each in teller.vm_world.mirrors.resources.values()))
