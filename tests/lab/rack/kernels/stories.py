"""Plays a story of the simulator on real DRBD too. A difference is a fault of sim/drbd or of the product.

States and data are compared at each `mirrors` and at the end, except the data of a resync's target.
"""

from corolistener.sim.runs import script
from lab.machine import CHECKOUT
from lab.rack.kernels.teller import RealTeller

FOLDER = CHECKOUT / "tests/scenarios/mirrors"
ONLY_SIMULATED = {
    "successor": "it needs a third kernel",
    "grow-without-room": "the kernels' volume groups are never full",
    "cut-at-end-of-resync": "it cuts the link between two packets",
    "link-drops-large-frames": "its pauses begin when DRBD gives up, and that varies",
    "link-stalls-without-a-resync": "its pauses begin when DRBD gives up, and that varies",
}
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
    assert shown(real) == expected, f"simulated: {expected}\nreal: {shown(real)}\nreal, at first: {first}"


def playable_stories():
    """Return the names of the stories that two kernels can play."""
    return [path.stem for path in sorted(FOLDER.glob("*.txt")) if path.stem not in ONLY_SIMULATED]


def play_story(pair, name):
    """Raise AssertionError if the real copies differ from the simulated ones, and Violated if a guest misses a write."""
    simulated = script.Teller()
    real = RealTeller(pair, patient=True)
    for block in script.parse((FOLDER / f"{name}.txt").read_text()).blocks:
        for command in block.commands:
            simulated.play([command])
            print(f"> {command}", *real.play([command]), sep="\n")
            if command == "mirrors":
                compare(real, simulated)
    compare(real, simulated)
