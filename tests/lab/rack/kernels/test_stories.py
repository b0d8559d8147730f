"""The simulator's stories about mirrors on real DRBD. A difference is a fault of sim/drbd or of the product.

States and data are compared at each `mirrors` and at the end, except the data of a resync's target. A state may come ten
seconds late.
"""

import pytest
from gate import TESTS

from corolistener.sim.runs import script
from lab.rack.kernels.teller import RealTeller

ONLY_SIMULATED = {
    "successor": "it needs a third kernel",
    "grow-without-room": "test_mirror_dead_host plays it with a real volume group",
    "cut-at-end-of-resync": "it cuts the link between two packets",
    "link-drops-large-frames": "its pauses begin when DRBD gives up, and that varies",
    "link-stalls-without-a-resync": "likewise",
}
STORIES = [path for path in sorted(TESTS.glob("scenarios/mirrors/*.txt")) if path.stem not in ONLY_SIMULATED]
LOOKS = 100
"""DRBD draws its timers, so a state may come ten seconds later than in the simulator."""
NOTICE_MS = 2000
"""The daemons must have seen a late state before the story's next command."""


def shown(teller):
    """During a resync, the target's data is undefined: the few real blocks are soon overwritten."""
    teller.extra = []
    teller.do_mirrors()
    return [each.replace("inconsistent connected lacks-writes", "inconsistent connected") for each in teller.extra]


def compare(real, simulated):
    expected = shown(simulated)
    first = shown(real)
    if first == expected:
        return
    for _ in range(LOOKS):
        real.w.pass_time(100)
        if shown(real) == expected:
            real.w.pass_time(NOTICE_MS)
            return
    assert shown(real) == expected, f"at first: {first}"


@pytest.mark.parametrize("path", STORIES, ids=lambda path: path.stem)
def test_the_copies_are_as_in_the_simulator(pair, path):
    simulated = script.Teller()
    real = RealTeller(pair, patient=True)
    for block in script.parse(path.read_text()).blocks:
        for command in block.commands:
            simulated.play([command])
            print(f"> {command}", *real.play([command]), sep="\n")
            if command == "mirrors":
                compare(real, simulated)
    compare(real, simulated)
