"""Volumes that are active only where their VM runs: the shipped hook with real lvm2, and the daemons with real libvirt.

The nodes of the lab share one kernel, so a real volume would be active on all of them. They get a hook that makes links.
"""

import pytest

from lab import kernel_guest as guest
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.stories import noted
from lab.vm_stories import vms
from lab.waiting import wait_for

HOOK, WEB = "/etc/corolistener/storage", "/dev/vg0/web"
OWN_DEV = """
mkdir /run/dev; mount -t tmpfs dev /run/dev; cd /run/dev
for each in null zero full random urandom tty ptmx fd stdin stdout stderr kvm; do cp -a /dev/$each . || true; done
for each in shm pts; do mkdir $each; mount --rbind /dev/$each $each; done
umount --lazy /dev # or libvirt would look for the hidden mounts
mount --rbind /run/dev /dev
"""
LINKS = f"""#!/bin/sh
verb=$1 && shift
for path; do
    case $verb in
        activate) mkdir -p /dev/vg0 && ln -sf "{SHARED}/${{path##*/}}.img" "$path" ;;
        deactivate)
            [ ! -e /run/busy ] || {{ echo "$path: in use" >&2; exit 1; }}
            rm -f "$path" && rmdir --ignore-fail-on-non-empty /dev/vg0 ;;
        status)
            echo "reached $path"
            [ ! -e {SHARED}/web.img ] || if [ -e {WEB} ]; then echo active {WEB}; else echo inactive {WEB}; fi ;;
    esac
done
"""


def test_the_shipped_hook_with_real_lvm2() -> None:
    if reason := guest.cannot():
        pytest.skip(f"no guest here: {reason}")
    told = guest.play("", module="lab.guest_volumes", drivers="dm-mod loop")
    reached = "reached=[/dev/vg-0] lacks=[volume /dev/vg-0/gone]"
    assert told.lines == [
        f"after a boot: active=[/dev/vg-0/db, /dev/vg-0/web-1] {reached}",
        f"all off: active=[] {reached}",
        f"one on: active=[/dev/vg-0/web-1] {reached}",
        '/dev/vg-0/gone failed: Failed to find logical volume "vg-0/gone"',
        "/dev/vg-0/zero failed: only linear and striped volumes without snapshots can be shared",
        f"open: active=[/dev/vg-0/db, /dev/vg-0/web-1] {reached}",
        "/dev/vg-0/web-1 failed: Logical volume vg-0/web-1 in use.",
        *["reports: vg-0 db web-1 zero 7 16"] * 2,
        "storage lost: active=[/dev/vg-0/db] reached=[] lacks=[]",
    ], told.console
    assert told.ended, told


def test_a_volume_follows_its_vm(machine_can: None) -> None:
    settings = {"shared_storage": [SHARED, "/dev/vg0"], "activation": "lvm", "storage_hook": HOOK}
    with vms(vms=settings, before=_install) as lab:
        one, two, three = lab.cluster.nodes

        def active_on(*nodes) -> None:
            def found():
                return [node for node in lab.on if not node.run(["test", "-e", WEB], check=False).returncode]

            wait_for(lambda: found() == list(nodes), f"the volume is active on {[node.name for node in nodes]}")

        for node in (one, three):
            node.run([HOOK, "activate", WEB])
        three.hypervisor.define("web", domain_xml("web", WEB))
        three.hypervisor.virsh("start", "web")
        lab.cared_for("web")
        active_on(three)

        three.path("/run/busy").touch()
        one.cli("vm", "migrate", "web", "--to", "n2")
        wait_for(lambda: noted(three, "volume-failed", volume=WEB), "the source reports its failure")
        assert f"{WEB} is active on n3, where web does not run" in one.cli("check", check=False).stdout
        assert f"{WEB} is still active on n3: in use" in one.cli("vm", "migrate", "web", "--to", "n1", check=False).stderr
        three.path("/run/busy").unlink()
        active_on(two)

        one.cli("vm", "stop", "web", "--force")
        active_on()
        two.hypervisor.virsh("start", "web")
        lab.runs_on("web", two)
        active_on(two)

        lab.start("db", two)
        one.hypervisor.define("db", domain_xml("db", memory_mib=32))
        lab.cluster.storage.image("db").rename(lab.cluster.storage.directory / "away")
        said = one.cli("check", check=False).stdout
        (lab.cluster.storage.directory / "away").rename(lab.cluster.storage.image("db"))
        assert "db is defined here with another text than on n2" in said
        assert f"db does not start here: there is no disk {SHARED}/db.img" in said
        assert "each volume is active only where its VM runs" in said
        assert "web does not start" not in said

        two.power_off()
        active_on(lab.runs_on("web", one, three))


def _install(cluster) -> None:
    cluster.storage.create_image("web")  # a running daemon would notice a new volume only after 10 s
    for node in cluster.nodes:
        node.run(["sh", "-ec", OWN_DEV])
        node.path(HOOK).write_text(LINKS)
        node.path(HOOK).chmod(0o755)
