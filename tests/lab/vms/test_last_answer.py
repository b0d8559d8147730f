"""A migration from n2 to n3 loses its last answer (safety rule 54). The image has no lock, and the witness judges each run."""

import contextlib
import json
import subprocess
from pathlib import Path

import pytest

from lab.stories import noted
from lab.vm_stories import vms
from lab.vms import last_answer
from lab.vms.test_user_migrations import FENCING, TIMERS, ends, half_way, hurry, site, start
from lab.waiting import wait_for

pytestmark = pytest.mark.usefixtures("machine_can")
URI = f"qemu+tcp://{{address}}:{last_answer.PORT}/system"
CABLE = "tc qdisc replace dev vmbr0 root pfifo limit 0"
AWAIT_GO = "touch /tmp/asked; timeout 60 sh -c 'until [ -e /tmp/go ]; do sleep 0.1; done'"
AWAIT_RUN = "timeout 20 sh -c 'until virsh domstate web | grep -q running; do sleep 0.1; done'"


@contextlib.contextmanager
def migrating(by, before="", instead=""):
    """The target runs the shell command `before` the last call, and the other one `instead` of its answer."""
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False, vms={"migrate_uri": f"{URI}?unsafe=1"}) as made:
        n1, n2, n3 = made.on
        n3.popen(["python3", "-c", Path(last_answer.__file__).read_text(), before, instead], stderr=subprocess.DEVNULL)
        start(made, "web")
        if by == "cluster":
            n1.cli("vm", "migrate", "web", "--to", "n3", "--no-wait")
        else:
            where = [URI.format(address=n3.address), f"tcp://{n3.address}"]
            options = ["--p2p"] if by == "p2p" else []
            n2.popen(["virsh", "migrate", "--live", "--unsafe", *options, "web", *where], stderr=subprocess.DEVNULL)
        yield made
        first, *later = made.witness.intervals("web", "running")
        assert first.pid not in [each.pid for each in later], "the source has resumed its old memory"


def is_latched(node):
    asked = '{"execute": "query-named-block-nodes"}'
    return "corolistener-latch" in node.hypervisor.virsh("qemu-monitor-command", "web", asked)


@pytest.mark.parametrize("by", ["cluster", "virsh", "p2p"])
def test_the_connection_is_reset(by):
    with migrating(by, instead=AWAIT_RUN) as made:
        wait_for(lambda: noted(made.node(1), "vm-moved"), "the move ends", 90)
        ends(made, [made.node(3)], boots=1)
        log = made.node(2).path("/var/log/libvirt/qemu/web.log").read_text()
        assert "terminating on signal" not in log, "QEMU had the chance to close its images"


@pytest.mark.parametrize("by", ["cluster", "virsh"])
def test_the_cable_of_the_target_fails(by):
    with migrating(by, before=CABLE) as made:
        _, n2, n3 = made.on
        made.witness.await_running("web", n3)
        n3.cut(carrier=True)
        wait_for(lambda: made.witness.starts("web") == 2, "the guest boots", 150)
        ends(made, [n2], boots=2)


def test_a_fragile_image_goes_on_at_the_source_and_then_migrates():
    """The image is a second one, below /dev. The relay on n1 drops no answer."""
    image = "/dev/shm/lazy.qcow2"
    with vms(timers=TIMERS, fencing=FENCING, disk_faults=False, vms={"migrate_uri": f"{URI}?unsafe=1"}) as made:
        n1, n2, n3 = made.on
        relay = Path(last_answer.__file__).read_text()
        n3.popen(["python3", "-c", relay, "", "sleep 3; virsh domstate web >/tmp/state"], stderr=subprocess.DEVNULL)
        n1.popen(["python3", "-c", relay.replace("FINISH = 306", "FINISH = -1"), "", ""], stderr=subprocess.DEVNULL)
        start(made, "web")
        for node in made.on:
            node.run(["sh", "-ec", f"qemu-img create -f qcow2 -o lazy_refcounts=on {image} 1M; chmod 666 {image}"])
        node = {"node-name": "lazy", "driver": "qcow2", "file": {"driver": "file", "filename": image}}
        n2.hypervisor.virsh("qemu-monitor-command", "web", json.dumps({"execute": "blockdev-add", "arguments": node}))
        assert n1.cli("vm", "migrate", "web", "--to", "n3", check=False).returncode == 1
        assert n3.path("/tmp/state").read_text().strip() == "paused"
        ends(made, [n2], boots=1)
        wait_for(lambda: not n3.hypervisor.processes(), "the target has ended")
        assert "terminating on signal" not in n3.path("/var/log/libvirt/qemu/web.log").read_text(), "it could store metadata"
        n1.cli("vm", "migrate", "web", "--to", "n1")
        ends(made, [n1], boots=1)


def test_the_source_needs_no_daemon():
    with migrating("p2p", before=AWAIT_GO) as made:
        n1, n2, n3 = made.on
        wait_for(n3.path("/tmp/asked").exists, "the last page is sent", 60)
        n2.pause_daemon()
        n3.path("/tmp/go").touch()
        wait_for(lambda: "None" in n2.hypervisor.virsh("domjobinfo", "web"), "libvirt has given up")
        assert "mmap failed" in n2.hypervisor.ask("resume", "web").stderr
        n2.kill_daemon()
        wait_for(lambda: noted(n1, "vm-moved"), "the move ends", 90)
        ends(made, [n3], boots=1)


def test_a_new_daemon_releases_the_latch_of_an_early_failure():
    with site() as made, half_way(made) as client:
        n2 = made.node(2)
        n2.pause_daemon()
        n2.hypervisor.virsh("domjobabort", "web")
        hurry(n2)
        assert client.wait(60)
        assert "<taint flag='custom-monitor'/>" in n2.path("/run/libvirt/qemu/web.xml").read_text()
        assert is_latched(n2)
        n2.kill_daemon()
        wait_for(lambda: not is_latched(n2), "the latch is released", 60, 0.5)
        ends(made, [n2], boots=1)
