"""One story on real DRBD for each assumption of the simulator. `scripts/drbd-search --stories` plays the others."""

import pytest

from lab.rack.kernels.pair import KernelPair
from lab.rack.kernels.stories import play_story

ASSUMPTIONS = {
    "link-cut-then-host-dies": "A stale secondary calls itself UpToDate, and the copy that wrote alone wins their meeting.",
    "both-lose-power": "A copy that has crashed while connected is only Consistent, and a meeting finds the newer one.",
    "quick-reboot": "A frozen primary stays frozen until it gets the permit, or meets its peer.",
    "late-write": "After a forced disconnect, no write of the old primary reaches the new one.",
    "resync-source-dies": "The target of a broken resync stays Inconsistent, and the crashed source goes on feeding it.",
    "disk-dies-after-both-booted": "A disk that fails at a meeting calls the handler before DRBD serves the stale peer.",
    "name-used-again": "A primary without a permit of its own freezes. 0.6.0 lost writes here.",
    "grow-alone": "A disconnected primary can grow, keeps that size through a boot, and passes it on.",
    "recovery": "A stale copy can be forced, and the newer one keeps its data until it is made blank.",
    "create-degraded": "A copy that was forced alone feeds a blank peer completely.",
}


@pytest.fixture(scope="module")
def kernel_pair():
    with KernelPair() as made:
        yield made


@pytest.mark.parametrize("name", ASSUMPTIONS)
def test_the_copies_are_as_in_the_simulator(kernel_pair, name):
    print("DRBD must do this:", ASSUMPTIONS[name])
    with kernel_pair.printing_drbd_logs():
        play_story(kernel_pair, name)
