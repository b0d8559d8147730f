"""Plays docs/guide/backups.md on the README's mirrored cluster, with a share added. The page's `web` is `www` here."""

from lab import manual
from lab.rack.mirror_recipe import ThirdNodeRecipe
from lab.rack.recipe import SHARE
from lab.typist import Typist

WORDS = {"web": "www", "20G": "16M", "30G": "24M", "vm stop": "vm stop --force"}
NIGHTLY = "Back up every night"


def script(name):
    return (manual.TOP / "docs/examples" / name).read_text(encoding="utf-8")


def prepare(rack):
    rack.add_share("vers=3,nolock")
    for node in rack.pair:
        node.sh(f"mkdir -p {SHARE}/backup /srv/backup /etc/cron.d; mount --bind {SHARE}/backup /srv/backup")
    install = rack.command("virt-install").replace("/dev/mirror/web", f"{SHARE}/www.qcow2").replace("web", "www")
    rack.nodes[0].sh(f"cp /root/web.qcow2 {SHARE}/www.qcow2; {install}")
    rack.wait_for(lambda: "www" in rack.hosts(), "the VM is managed")


def back_up(rack, typist):
    typist.play("backups", "Reach a VM from any node")
    for node in rack.pair:
        typist.play("backups", NIGHTLY, on=node)


def restore_grow_and_clone(rack, typist):
    n1, n2 = rack.pair
    for step in manual.steps("backups", "Restore"):
        if step.host == "n2" and step.command.startswith("virt-xml"):
            typist.type("corolistener vm stop db")
        typist.type(step)
    typist.type("corolistener vm start db")
    for heading in ("Grow a disk", "Clone"):
        typist.play("backups", heading)
    rack.wait_for(lambda: {"shop", "crm"} <= rack.hosts().keys(), "the clones are managed")
    n1.sh(f"qemu-img dd -U if={SHARE}/shop.qcow2 of=/tmp/first count=1; cmp -n 512 /tmp/first /mnt/scribe.img")
    n2.sh("cmp -n 512 /dev/mirror/crm /mnt/scribe.img")
    assert str(24 << 20) in n1.sh("virsh domblkinfo shop vda | grep Capacity")


def fail_over(rack):
    """The job's host dies, and has left half a backup."""
    n1, n2 = rack.pair
    n1.sh("for each in /srv/backup/w*/*; do mv $each $each.unfinished; done; sync")
    n1.power_off()
    rack.wait_for(lambda: not n2.succeeds("corolistener vm uri www"), "the URI is refused", every_s=0.5)
    rack.wait_for(lambda: set(rack.hosts(n1).values()) == {n2} and {"www", "web"} <= rack.hosts(n1).keys(), "the VMs fail over")
    n2.sh("backup-vms /srv/backup")
    assert n2.sh("ls /srv/backup/www") == n2.sh("ls /srv/backup/web") == n2.sh("date +%F")


def test_the_page(package):
    with ThirdNodeRecipe(package) as rack, Typist(rack.nodes, WORDS) as typist:
        rack.found()
        prepare(rack)
        back_up(rack, typist)
        restore_grow_and_clone(rack, typist)
        fail_over(rack)
