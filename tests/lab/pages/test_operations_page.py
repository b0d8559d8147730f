"""The tasks of operations.md that need no systemd, on the README's pair. tests/lab/install/test_manual.py plays the others."""

from functools import partial

import pytest

from lab import manual
from lab.cluster import wait_for
from lab.pages.pair import await_protected, pair
from lab.sites import LIMIT_S
from lab.typist import Typist
from lab.vm_stories import Vms

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]
steps = partial(manual.steps, "operations")
LOOKS = """```console
n1# corolistener status
All is well: 2 nodes are online, 1 VM runs, and any one node may fail

cluster:      lab; 2 of 2 nodes, and the heartbeat disk
VMs:          1 running
tolerates:    the loss of any node
...
node  address    state   VMs
n1    192.0.2.1  online  0            master, this node
n2    192.0.2.2  online  1
n1# corolistener vm list
name  host  state    memory  protected
web   n2    running  16 MiB  yes
n1# corolistener plan --lose n2
vm   from  to  left there  because
web  n2    n1  ... GiB     that node has the most free memory
if n2 were lost, 1 of 1 VM would go to other nodes
the VMs of a dead node fail over after 15.9 s...
```"""
"""What an operator looks at before planned work."""


def maintain(typist: Typist) -> None:
    *changes, listing = steps("Maintenance")
    for step in changes:
        typist.type(step)
    typist.repeat(listing, limit_s=LIMIT_S)


def change_the_file(made: Vms, typist: Typist) -> None:
    typist.play("operations", "Change corosync.conf")
    wait_for(lambda: "timestamp: hires" in made.node(2).corosync_conf, "n2 has the file")


def test_the_tasks_boot_no_vm() -> None:
    with pair() as made, Typist(made.cluster.nodes) as typist:
        for step in manual.steps_in(LOOKS):
            typist.repeat(step)
        maintain(typist)
        typist.play("operations", "Work on the network, the storage or corosync")
        typist.play("operations", "Stop all decisions")
        change_the_file(made, typist)
        await_protected(made)
        assert made.witness.starts("web") == 1
