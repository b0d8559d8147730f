"""A migration from n2 to n3 loses its last answer (safety rules 53 and 54). The witness judges each run."""

import contextlib
import subprocess
from pathlib import Path

import pytest
from released.trees import oldest_member

from lab.install.test_upgrade import built, switch
from lab.stories import noted
from lab.vm_stories import vms
from lab.vms import last_answer
from lab.vms.test_user_migrations import FENCING, TIMERS, ends, start
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
URI = f"qemu+tcp://{{address}}:{last_answer.PORT}/system"
CABLE = "tc qdisc replace dev vmbr0 root pfifo limit 0"
AWAIT_RUN = "timeout 20 sh -c 'until virsh domstate web | grep -q running; do sleep 0.1; done'"


@contextlib.contextmanager
def migrating(by, before="", instead="", old=None):
    """The target runs the shell command `before` the last call, and the other one `instead` of its answer.

    The node with the id `old` runs the previous release.
    """
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False, vms={"migrate_uri": f"{URI}?unsafe=1"}) as made:
        n1, n2, n3 = made.on
        if old:
            switch(made, made.node(old), built(oldest_member()))
        n3.popen(["python3", "-c", Path(last_answer.__file__).read_text(), before, instead], stderr=subprocess.DEVNULL)
        start(made, "web", unlocked=("file.locking=off", "") if by == "cluster" else None)
        if by == "cluster":
            n1.cli("vm", "migrate", "web", "--to", "n3", "--no-wait")
        else:
            where = [URI.format(address=n3.address), f"tcp://{n3.address}"]
            options = ["--p2p"] if by == "p2p" else []
            n2.popen(["virsh", "migrate", "--live", "--unsafe", *options, "web", *where], stderr=subprocess.DEVNULL)
        yield made


def assert_source_has_not_run_again(made):
    first, *later = made.witness.intervals("web", "running")
    assert first.pid not in [each.pid for each in later], "the source has resumed its old memory"


@pytest.mark.parametrize("old", [None, 2, 3], ids=["today", "old-source", "old-target"])
def test_the_target_of_the_cluster_waits_and_the_guest_goes_on_at_the_source(old):
    with migrating("cluster", instead="sleep 3; virsh domstate web >/tmp/state", old=old) as made:
        n1, n2, n3 = made.on
        wait_for(lambda: noted(n1, "vm-not-moved"), "the move ends", 90)
        assert n3.path("/tmp/state").read_text().strip() == "paused"
        ends(made, [n2], boots=1)
        log = n3.path("/var/log/libvirt/qemu/web.log").read_text()
        assert old == 3 or "terminating on signal" not in log, "it could store metadata"
        assert ("custom-monitor" in n2.path("/run/libvirt/qemu/web.xml").read_text()) is (old == 2)


@pytest.mark.parametrize("by", ["virsh", "p2p"])
def test_the_lock_of_a_users_target_stops_the_source(by):
    with migrating(by, instead=AWAIT_RUN) as made:
        wait_for(lambda: noted(made.node(1), "vm-moved"), "the move ends", 90)
        ends(made, [made.node(3)], boots=1)
        log = made.node(2).path("/var/log/libvirt/qemu/web.log").read_text()
        assert "terminating on signal" not in log, "QEMU had the chance to close its images"
        assert_source_has_not_run_again(made)


def test_the_cable_of_a_users_target_fails():
    with migrating("virsh", before=CABLE) as made:
        _, n2, n3 = made.on
        made.witness.await_running("web", n3)
        n3.cut(carrier=True)
        wait_for(lambda: made.witness.starts("web") == 2, "the guest boots", 150)
        ends(made, [n2], boots=2)
        assert_source_has_not_run_again(made)
