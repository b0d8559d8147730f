"""Who may open the images on real NFS: with a squashed root, and after the end of an outdated instance."""

from lab.machine import CHECKOUT, SHARED
from lab.rack.computer import RING
from lab.rack.rack import Rack
from lab.rack.recipe import SHARE, Recipe
from lab.rack.test_recipe import failed_writes

BYTES_READ = f"awk '/mounted on/ {{ ours = $5 == \"{SHARE}\" }} ours && /bytes:/ {{ print $4 }}' /proc/self/mountstats"


def test_a_share_that_squashes_root():
    with Recipe(export="rw,sync,root_squash") as rack:
        n1, n2 = rack.nodes
        server = rack.storage.server
        server.sh(f"chmod 700 {SHARE}")
        n1.sh(f"umount {SHARE}; mount {SHARE}")
        assert "cannot enter it" in n1.sh(f"! {rack.command('corolistener init')} --dry-run")
        server.sh(f"install -m 600 /mnt/web.qcow2 {SHARE}; chmod 755 {SHARE}; chown -R libvirt-qemu: {SHARE}; sync")
        n1.sh(f"umount {SHARE}; mount {SHARE}")

        n1.sh(f"python3 -I {CHECKOUT}/corolistener/host/storage_probe.py {SHARE}/web.qcow2")
        assert int(n1.sh(BYTES_READ)) > 0, "the flush has opened the image"

        rack.form()
        assert server.sh(f"stat -c %U {SHARE}/.corolistener/heartbeat-*") == "libvirt-qemu"
        rack.start_vm()
        rack.shrink_vm()
        n1.sh("corolistener vm migrate web")
        assert rack.settle() is n2
        n2.power_off()
        rack.wait_for(lambda: rack.witness.counts.starts == 3, "the guest boots again")
        rack.witness.assert_no_step_back()


def test_an_outdated_instance_ends_while_its_successor_writes():
    """Without locks and a heartbeat file, a node that is cut off keeps its suspended instance until it returns."""
    with Rack("nolock") as rack:
        rack.storage.init += " --disk none"
        rack.found()
        old = rack.settle()
        old.cut(RING)
        rack.wait_for(lambda: rack.witness.counts.starts == 2, "the guest boots again")
        assert old.sh("virsh domstate web") == "paused"
        new = rack.repair()
        rack.wait_for(lambda: not old.sh("virsh list --name"), "the outdated instance has ended")
        rack.writes()
        assert (failed_writes(new), old.sh(f"stat -c %U {SHARED}/web.img")) == (0, "libvirt-qemu")
        rack.witness.assert_no_step_back()


def test_a_second_vm_with_the_same_image(package):
    with Recipe(package) as rack:
        rack.found()
        n1, n2 = rack.nodes
        disk = f"--disk {SHARE}/web.qcow2,"
        second = rack.command("virt-install").replace("--name web --memory 1024", "--name twin --memory 64 --check all=off")
        n2.sh(f"ln -s {SHARE} /srv/link")
        assert "lock" in n2.sh(f"! {second.replace(disk, '--disk /srv/link/web.qcow2,')} 2>&1")
        rack.writes()
        assert failed_writes(n1) == 0

        n2.sh(second.replace(disk, f"--disk {SHARE}/twin.qcow2,size=0.01,"))
        assert "lock" in n2.sh(f"! virsh attach-disk twin {SHARE}/web.qcow2 vdb --subdriver qcow2 2>&1")
        rack.wait_for(lambda: n1.succeeds("journalctl -u corolistener | grep vm-image-given-back"), "the image is given back")
        failed = failed_writes(n1)
        rack.writes()
        assert failed_writes(n1) == failed
