"""The tasks of operations.md that need no systemd, on the README's pair. tests/lab/install/test_manual.py plays the others."""

from functools import partial

import pytest

from lab import manual
from lab.cluster import wait_for
from lab.pages.pair import pair, whole
from lab.sites import LIMIT_S
from lab.typist import Typist
from lab.vm_stories import Vms

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]
steps = partial(manual.steps, "operations")


def maintain(typist: Typist) -> None:
    *changes, listing = steps("Maintenance")
    for step in changes:
        typist.type(step)
    typist.repeat(listing, limit_s=LIMIT_S)


def change_the_file(made: Vms, typist: Typist) -> None:
    typist.play("operations", "Change corosync.conf")
    wait_for(lambda: "timestamp: hires" in made.node(2).corosync_conf, "n2 has the file")
    edit, why = steps("Move the master")
    typist.type(edit)
    typist.repeat(why)


def test_the_tasks_boot_no_vm() -> None:
    with pair() as made, Typist(made.cluster.nodes) as typist:
        for step in steps("Look at the cluster"):
            typist.repeat(step)
        maintain(typist)
        typist.play("operations", "Work on the network, the storage or corosync")
        typist.play("operations", "Stop all decisions")
        change_the_file(made, typist)
        whole(made)
        assert made.witness.starts("web") == 1
