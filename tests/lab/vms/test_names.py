"""Shares, other mounts, snapshots and checkpoints have odd names, on real nodes."""

import html
import os
import random

from support.odd_names import BLANKS, NOT_UTF8, PRINTABLE, escaped

from lab.hypervisor import QEMU_UID, domain_xml
from lab.machine import SHARED
from lab.stories import status
from lab.vm_stories import lines_of_check, vms
from lab.vms.test_belongings import holder, start
from lab.waiting import wait_for

SHARE = "/var/lib/my nas-1, 50% \\040 ä共 'a' \"b\" & $c [d]"
ODD = "/var/lib/" + "".join(BLANKS + NOT_UTF8)
KINDS = ("snapshot", "checkpoint")
TIMERS = {"token": 3000, "coefficient": 0}


def records(node):
    return [sorted(node.hypervisor.virsh(f"{kind}-list", "db", "--name").split("\n")) for kind in KINDS]


def names():
    dice = random.Random(1)
    drawn = ["s" + "".join(dice.choices(PRINTABLE, k=8)) for _ in range(6)]
    return ["TMP-1", "TMP2-1", "a.new", "a.xml", " blanks ", "--help", "a\tb\nc", "ä" * 60, *drawn]


def test_a_vm_on_an_odd_share_moves_with_records_of_any_name(machine_can):
    def attach(cluster):
        for node in cluster.nodes:
            node.run(["mkdir", SHARE, ODD])
            node.run(["mount", "--bind", SHARED, SHARE])
            node.run(["mount", "-t", "tmpfs", "", ODD])

    with vms(2, verdict=False, before=attach, vms={"shared_storage": [SHARE]}, timers=TIMERS) as made:
        made.witness.stop()  # it reads only raw images
        n1, n2 = made.on
        start(made, n1, "db", domain_xml("db", html.escape(f"{SHARE}/db.qcow2")).replace("'raw'", "'qcow2'"))
        for name in names():
            n1.hypervisor.virsh("snapshot-create-as", "db", f"--name={name}")
        for name in ("TMP-1", "TMP2-1", "a.new", "a.xml", "--help"):  # libvirt's schema allows little more
            n1.hypervisor.virsh("checkpoint-create-as", "db", f"--name={name}")
        before = records(n1)
        n1.cli("vm", "migrate", "db")
        assert holder(made, "db") is n2
        wait_for(lambda: records(n2) == before, "all records have arrived", every=0.5)
        assert [line for line in lines_of_check(n1) if line.startswith("error") and "vms" in line] == []
        n2.cli("vm", "stop", "db", "--force")
        assert (made.cluster.storage.directory / "db.qcow2").stat().st_uid == QEMU_UID


def test_a_link_leads_to_a_late_share_with_a_long_name_that_is_no_text(machine_can):
    point = f"{ODD}/{'long' * 60}"

    def attach(cluster):
        node = cluster.node(1)
        node.path(point).mkdir(parents=True)
        node.path("/var/lib/vms").symlink_to(point)
        node.path("/etc/fstab").unlink(missing_ok=True)
        node.path("/etc/fstab").write_bytes(b"/run/export " + escaped(point) + b" none bind\n")

    with vms(1, verdict=False, before=attach, vms={"shared_storage": ["/var/lib/vms"]}) as made:
        node = made.node(1)
        wait_for(lambda: status(node).get("health", {}).get("storages"), "the missing share is shown", every=0.5)
        os.symlink(SHARED, node.path("/run/export"))
        wait_for(lambda: not status(node)["health"]["storages"], "the daemon has mounted it", every=0.5)
