"""Plays docs/guide/backups.md on the README's cluster. The page's `web` is `www` here. test_snapshots.py plays the mirrors."""

import re

from lab import manual
from lab.rack.recipe import SHARE
from lab.typist import Typist

WORDS = {"web": "www", "20G": "16M", "30G": "24M", "vm stop": "vm stop --force"}
HEADINGS = ("Reach a VM from any node", "Back up every night", "Restore", "Grow a disk", "Clone")


def script(name):
    return (manual.TOP / "docs/examples" / name).read_text(encoding="utf-8")


def steps(on_mirror):
    """Return the commands about the VM on a mirror, or all others."""
    found = [step for heading in HEADINGS for step in manual.steps("backups", heading)]
    return [step for step in found if bool(re.search(r"\b(db2?|crm)\b", step.command)) == on_mirror]


def test_the_page(recipe):
    n1 = recipe.nodes[0]
    n1.sh("mkdir -p /srv/backup /etc/cron.d; mount --bind /srv/backup /srv/backup")
    n1.sh(f"cp /root/web.qcow2 {SHARE}/www.qcow2; {recipe.command('virt-install').replace('web', 'www')}")
    recipe.wait_for(lambda: "www" in recipe.running_vms(), "the VM is managed")
    with Typist(recipe.nodes, WORDS) as typist:
        for step in steps(on_mirror=False):
            typist.type(step)
    recipe.wait_for(lambda: "shop" in recipe.running_vms(), "the clone is managed")
    n1.sh(f"qemu-img dd -U if={SHARE}/shop.qcow2 of=/tmp/first count=1; cmp -n 512 /tmp/first /mnt/guest.img")
    assert str(24 << 20) in n1.sh("virsh domblkinfo shop vda | grep Capacity")

    n1.sh("for each in /srv/backup/www/*; do mv $each $each.unfinished; done; backup-vms /srv/backup")
    assert n1.sh("ls /srv/backup/www") == n1.sh("date +%F"), "the next run repeats an interrupted backup"
    n1.sh("rm /etc/cron.d/backup-vms; umount /srv/backup")
    recipe.remove_other_vms()
