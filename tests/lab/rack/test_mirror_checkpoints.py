"""A VM with the checkpoints of incremental backups on its mirror migrates (safety rule 54)."""

import sys
import time

from lab.rack.mirror_recipe import MirrorRecipe
from lab.rack.relay import relaying, route_migrations_through_relay
from lab.rack.scribe import BOOTED, FAILED, WROTE
from lab.rack.test_snapshots import MONDAY, SNAPSHOTS, TUESDAY, WEDNESDAY, WORDS, count, count_in, prepare, step, write
from lab.typist import Typist

LIMIT_S = 240


def create(rack, typist):
    typist.type(step(SNAPSHOTS, "corolistener mirror create"))
    typist.type(f"{step(SNAPSHOTS, 'virt-install').command} {rack.scribes['web'].option}")
    rack.repair()
    typist.type(f"backup-changes web {MONDAY}")
    write(rack.nodes[0], "-P 7 2M 64k")


def assert_runs_on(rack, host, since):
    rack.wait_for(lambda: rack.holder() is host and rack.is_whole(), f"web is on {host.name}", LIMIT_S)
    rack.writes()
    scribe = rack.scribes["web"]
    print(f"web on {host.name}: {scribe.lost(since)} writes lost, stalled {scribe.stall_s(since):.1f} s", file=sys.stderr)
    assert scribe.lost(since) == 0
    assert scribe.reports(BOOTED, since) + scribe.reports(FAILED, since) == []


def back_up_changes(rack, node, day, last):
    """The backups are on each host's own disk here. Return the new one, which must be incremental."""
    before = count(rack)
    node.sh(f"mkdir -p /srv/backup/web/{last}; cd /srv/backup/web/{last}; qemu-img create -f qcow2 vda.qcow2 16M")
    node.sh(f"backup-changes web {day}")
    backup = f"/srv/backup/web/{day}/vda.qcow2"
    assert f"../{last}/vda.qcow2" in node.sh(f"qemu-img info {backup}")
    assert count_in(node, backup) >= before
    return backup


def drain(rack, typist):
    n1, n2 = rack.nodes
    since = time.time()
    typist.type("corolistener drain n1")
    assert_runs_on(rack, n2, since)
    assert not rack.scribes["web"].ran_twice(since)
    backup = back_up_changes(rack, n2, TUESDAY, MONDAY)
    n2.sh(f"qemu-io -r -f qcow2 {backup} -c 'read -P 7 2M 64k'")
    typist.type("corolistener maintenance n1 off")
    assert_runs_on(rack, n1, since)  # it returns by itself


def lose_last_answer(rack):
    """libvirt resumes the source, so the target must not have run."""
    n1, n2 = rack.nodes
    route_migrations_through_relay(rack)
    rack.writes()
    since = time.time()
    with relaying(rack, n2, hold_s=5) as await_last_answer:
        assert not n1.succeeds("corolistener vm migrate web --to n2")
        await_last_answer()
    assert_runs_on(rack, n1, since)
    assert len({each.sender for each in rack.scribes["web"].reports(WROTE, since)}) == 1
    back_up_changes(rack, n1, WEDNESDAY, TUESDAY)


def test_a_drain_and_a_lost_answer(package):
    with MirrorRecipe(package) as rack, Typist(rack.nodes, WORDS) as typist:
        rack.form()
        prepare(rack)
        create(rack, typist)
        drain(rack, typist)
        lose_last_answer(rack)
        rack.nodes[0].sh("virsh suspend web; qemu-img check -U -f qcow2 /dev/mirror/web || [ $? = 3 ]")  # 3: only leaks
