"""Plays what docs/guide/backups.md says about a mirror with a qcow2 image, and the live import of docs/guide/mirrors.md.

The guest of `web` counts in sector 1. QEMU's monitor writes the other data.
"""

import time

from lab import manual
from lab.rack.mirror_recipe import FIRST_PORT, MirrorRecipe
from lab.rack.scribe import BOOTED, FAILED, WROTE, Scribe
from lab.rack.test_backups import script, steps
from lab.typist import Typist

SIZES = {"20G": "16M", "10G": "4M", "30G": "20M", "40G": "24M", "50G": "36M", "35G": "28M"}
WORDS = SIZES | {"20 GiB": "16 MiB", "30 GiB": "20 MiB", "--memory 1024": "--memory 8"}
SNAPSHOTS = "Snapshots on a mirror"
FULL = "A mirror is full"
CHANGES = "Back up only the changes"
MONDAY, TUESDAY, WEDNESDAY = "2030-01-07", "2030-01-08", "2030-01-09"


def step(heading, beginning):
    return next(each for each in manual.steps("backups", heading) if each.command.startswith(beginning))


def write(node, *orders):
    disk = "virtio-disk0/virtio-backend"
    calls = (f'qemu-monitor-command web --hmp \\"qemu-io -d {disk} \\\\\\"write {each}\\\\\\"\\"' for each in orders)
    assert "rror" not in node.sh(f'virsh "{";".join(calls)}"')


def count(rack):
    return rack.scribes["web"].reports(WROTE)[-1].count


def count_in(node, path):
    node.sh(f"qemu-img dd -f qcow2 if={path} of=/tmp/head count=2")
    return int(node.sh("od -An -tu4 -j524 -N4 /tmp/head"))


def prepare(rack):
    rack.scribes["web"] = Scribe(rack.lab, FIRST_PORT + 12)
    for node in rack.nodes:
        node.write("/usr/local/sbin/backup-changes", script("backup-changes"))
        node.write("/usr/local/sbin/backup-vms", script("backup-vms"))
        node.sh("chmod +x /usr/local/sbin/backup-*; mkdir -p /srv/backup; mount --bind /srv/backup /srv/backup")


def create(rack, typist):
    """Return the guest's counts before and after its snapshot."""
    typist.type(step(SNAPSHOTS, "corolistener mirror create"))
    option = rack.scribes["web"].option
    install = f"{step(SNAPSHOTS, 'virt-install').command} {option}"
    assert "destroy as a raw disk" in typist.type(f"{rack.command('virt-install')} {option}", code=1)
    assert "IDE can lose a write" in typist.type(install.replace(",bus=virtio", ""), code=1)
    typist.type(install)
    rack.settle()
    before = count(rack)
    typist.type(step(SNAPSHOTS, "virsh snapshot-create-as"))
    after = count(rack)
    typist.repeat(step(SNAPSHOTS, "corolistener mirror list"))
    return before, after


def fill_and_grow(rack, typist):
    """A snapshot shares the guest's sector, and other data takes the last cluster. So the next write finds no room."""
    n1 = rack.nodes[0]
    scribe = rack.scribes["web"]
    since = time.time()
    write(n1, "1M 14M")
    n1.sh("virsh suspend web; virsh snapshot-create-as web old")
    write(n1, *(f"{offset}k 64k" for offset in range(1024, 6 * 1024, 64)))
    n1.sh("virsh resume web")
    rack.wait_for(lambda: "its storage is full" in str(rack.ask("vms")), "the guest pauses")
    stuck = count(rack)
    rack.wait_for(lambda: any(each["code"] == "mirror-full" for each in rack.ask("status")["health"]["findings"]), "a warning")
    typist.repeat(step(FULL, "corolistener status"))
    assert count(rack) == stuck
    typist.type(step(FULL, "corolistener mirror grow"))
    rack.writes()
    assert scribe.lost(since) == 0
    assert scribe.reports(BOOTED, since) + scribe.reports(FAILED, since) == []
    assert f" {16 << 20}" in n1.sh("virsh domblkinfo web vda | grep Capacity")
    for each in manual.steps("backups", FULL)[2:]:
        typist.type(each)
    assert f" {28 << 20}" in n1.sh("virsh domblkinfo web vda | grep Capacity")


def back_up_and_restore(rack, typist):
    n1 = rack.nodes[0]
    typist.type(f"backup-changes web {MONDAY}")
    write(n1, "-P 7 2M 64k", "-z 3M 64k")
    rack.writes()
    before = count(rack)
    typist.type(f"backup-changes web {TUESDAY}")
    assert int(n1.sh(f"stat -c %s /srv/backup/web/{TUESDAY}/vda.qcow2")) < 1 << 20
    restore = step(CHANGES, "corolistener mirror create").command
    typist.type(restore.replace("$(date +%F)", TUESDAY))
    assert count_in(n1, f"/srv/backup/web/{MONDAY}/vda.qcow2") < before <= count_in(n1, "/dev/mirror/web2")
    n1.sh("qemu-io -r -f qcow2 /dev/mirror/web2 -c 'read -P 7 2M 64k' -c 'read -P 0 3M 64k' -c 'read -P 0xcd 4M 1M'")


def fail_over(rack, typist):
    """The backups are on each host's own disk here."""
    n1, n2 = rack.nodes
    n2.sh(f"mkdir -p /srv/backup/web/{TUESDAY}")
    since = time.time()
    n1.power_off()
    rack.wait_for(lambda: rack.scribes["web"].reports(BOOTED, since), "the VM fails over")
    rack.writes()
    assert rack.scribes["web"].lost() == 0
    assert n2.sh("virsh checkpoint-list web --name") == TUESDAY
    typist.type(f"backup-changes web {WEDNESDAY}", on=n2)
    assert "backing" not in n2.sh(f"qemu-img info /srv/backup/web/{WEDNESDAY}/vda.qcow2")
    typist.type(step(CHANGES, "for each in"), on=n2)


def revert(rack, typist, before, after):
    since = time.time()
    typist.type(step(SNAPSHOTS, "virsh snapshot-revert"), on=rack.nodes[1])
    rack.writes()
    assert before <= min(each.count for each in rack.scribes["web"].reports(WROTE, since)) <= after + 2
    rack.repair()
    typist.type("corolistener vm migrate web --to n1")
    rack.writes()
    assert "before-upgrade" in rack.nodes[0].sh("virsh snapshot-list web")


def import_live_and_back_up(rack, typist):
    n1 = rack.nodes[0]
    scribe = rack.scribes["db"] = Scribe(rack.lab, FIRST_PORT + 11)
    image = "/var/lib/libvirt/images/db.qcow2"
    install = rack.command("virt-install").replace("/dev/mirror/web", image).replace("web", "db")
    n1.sh(f"cp /root/web.qcow2 {image}; qemu-img resize {image} 16M; {install} {scribe.option}")
    rack.writes(vms=("db",))
    with Typist(rack.nodes, WORDS | {"21474836480": str(16 << 20)}) as importer:
        importer.play("mirrors", "Move a running VM to a mirror")
    rack.wait_for(lambda: "db" in rack.hosts(), "the VM is managed")
    rack.writes(vms=("db",))
    assert scribe.lost() == 0
    acknowledged = scribe.reports(WROTE)[-1].count
    assert rack.stored(rack.nodes[1], "db") >= acknowledged
    n1.sh("mount --bind /srv/backup /srv/backup")  # it has booted since
    typist.type("backup-vms /srv/backup")
    assert int(n1.sh("stat -c %s /srv/backup/db/*/vda.qcow2")) < 1 << 20
    assert count_in(n1, "$(echo /srv/backup/db/*/vda.qcow2)") >= acknowledged


def restore_grow_and_clone(rack):
    """The page has db on n2."""
    n1 = rack.nodes[0]
    with Typist(rack.nodes, WORDS | {"vm stop": "vm stop --force"}) as typist:
        for each in steps(on_mirror=True):
            if each.command.startswith("virt-xml"):
                typist.type("corolistener vm stop db")
                typist.type(each, on=n1)
                typist.type("corolistener vm start db")
            else:
                typist.type(each, on=n1)
    rack.wait_for(lambda: "crm" in rack.hosts(), "the clone is managed")
    n1.sh("cmp -n 512 /dev/mirror/crm /mnt/scribe.img")


def test_the_pages(package):
    with MirrorRecipe(package) as rack, Typist(rack.nodes, WORDS) as typist:
        rack.form()
        prepare(rack)
        counts = create(rack, typist)
        fill_and_grow(rack, typist)
        back_up_and_restore(rack, typist)
        fail_over(rack, typist)
        revert(rack, typist, *counts)
        import_live_and_back_up(rack, typist)
        restore_grow_and_clone(rack)
