"""A migration from n2 to n3 loses its last answer (safety rules 53 and 54). The witness judges each run."""

import subprocess

import pytest
from released.trees import oldest_member

from lab.install.test_upgrade import built, switch
from lab.stories import noted
from lab.vms import last_answer
from lab.vms.common import CALM
from lab.vms.migrations import FENCING, assert_ends_on, start_on_n2
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
URI = f"qemu+tcp://{{address}}:{last_answer.PORT}/system"
CABLE = "tc qdisc replace dev vmbr0 root pfifo limit 0"
AWAIT_RUN = "timeout 20 sh -c 'until virsh domstate {} | grep -q running; do sleep 0.1; done'"
CLUSTER = {"timers": CALM, "fencing": FENCING, "disk_faults": False, "vms": {"migrate_uri": f"{URI}?unsafe=1"}}


def start_relay(target, before="", instead=""):
    """The target runs the shell command `before` the last call, and the other one `instead` of its answer."""
    target.stop("relay")
    target.start("relay", ["python3", "-I", last_answer.__file__, before or ":", instead or ":"])
    wait_for(lambda: target.run(["ss", "-Hltn", f"sport = :{last_answer.PORT}"]).stdout, "the relay listens")


def begin_users_migration(made, name, *options):
    _, n2, n3 = made.on
    start_on_n2(made, name)
    where = [URI.format(address=n3.address), f"tcp://{n3.address}"]
    n2.popen(["virsh", "migrate", "--live", "--unsafe", *options, name, *where], stderr=subprocess.DEVNULL)


def assert_source_has_not_run_again(made, name):
    first, *later = made.witness.intervals(name, "running")
    assert first.pid not in [each.pid for each in later], "the source has resumed its old memory"


@pytest.mark.parametrize("name", ["today", "old-source"])
def test_the_target_of_the_cluster_waits_and_the_guest_goes_on_at_the_source(made, name):
    n1, n2, n3 = made.on
    is_old = name == "old-source"
    if is_old:
        switch(made, n2, built(oldest_member()))
    start_relay(n3, instead=f"sleep 3; virsh domstate {name} >/tmp/{name}.state")
    start_on_n2(made, name, unlocked=("file.locking=off", ""))
    n1.cli("vm", "migrate", name, "--to", "n3", "--no-wait")
    wait_for(lambda: noted(n1, "vm-not-moved", vm=name), "the move ends", 90)
    assert n3.path(f"/tmp/{name}.state").read_text().strip() == "paused"
    assert_ends_on(made, name, [n2], boots=1)
    log = n3.path(f"/var/log/libvirt/qemu/{name}.log").read_text()
    assert "terminating on signal" not in log, "it could store metadata"
    assert ("custom-monitor" in n2.path(f"/run/libvirt/qemu/{name}.xml").read_text()) is is_old
    if is_old:
        switch(made, n2, None)


@pytest.mark.parametrize(("name", "options"), [("virsh", []), ("p2p", ["--p2p"])], ids=["virsh", "p2p"])
def test_the_lock_of_a_users_target_stops_the_source(made, name, options):
    n1, n2, n3 = made.on
    start_relay(n3, instead=AWAIT_RUN.format(name))
    begin_users_migration(made, name, *options)
    wait_for(lambda: noted(n1, "vm-moved", vm=name), "the move ends", 90)
    assert_ends_on(made, name, [n3], boots=1)
    log = n2.path(f"/var/log/libvirt/qemu/{name}.log").read_text()
    assert "terminating on signal" not in log, "QEMU had the chance to close its images"
    assert_source_has_not_run_again(made, name)


def test_the_cable_of_a_users_target_fails(made):
    _, n2, n3 = made.on
    start_relay(n3, before=CABLE)
    begin_users_migration(made, "web")
    made.witness.await_running("web", n3)
    n3.cut(carrier=True)
    wait_for(lambda: made.witness.starts("web") == 2, "the guest boots", 150)
    assert_ends_on(made, "web", [n2], boots=2)
    assert_source_has_not_run_again(made, "web")
