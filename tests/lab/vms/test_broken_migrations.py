"""A live migration without common locks breaks at its worst moment (safety rule 54).

scripts/break-migrations plays all other breaks.
"""

import pytest

from lab import disk, guest
from lab.vms import proofreader
from lab.vms.broken_migrations import Break, running
from lab.waiting import wait_for

pytestmark = pytest.mark.long


def test_the_guest_reads_what_it_has_written(machine_can, tmp_path):
    """The target's cable fails in the last call. If the target did not wait for its source, both would run the guest."""
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")
    with running(tmp_path, seed=0) as run:
        run.play(Break("target-finish-call", "target-unfenced"))


def test_the_guest_complains_if_its_disk_changes_under_it(make_cluster):
    cluster = make_cluster(nodes=1, corosync=False, hypervisor=True)
    hypervisor = cluster.node(1).hypervisor
    image = cluster.storage.image("web")
    image.write_bytes(proofreader.image())
    hypervisor.define("web")
    hypervisor.virsh("start", "web")
    wait_for(lambda: guest.counts(image).count > 2, "the guest writes")
    hypervisor.virsh("suspend", "web")
    assert not proofreader.complaint(image)

    with image.open("r+b") as file:
        file.write(proofreader.image()[: 3 * guest.SECTOR])
    hypervisor.virsh("resume", "web")
    wait_for(lambda: "and then read" in proofreader.complaint(image), "the guest complains")
