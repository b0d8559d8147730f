"""libvirt gives an image to root when an instance ends. On real NFS, the writes of the guest that runs elsewhere would fail."""

from lab.rack.nfs_story import Before
from lab.rack.recipe import SHARE

IMAGE = f"{SHARE}/web.qcow2"
HOOKS = "/etc/libvirt/hooks/qemu.d"


def failed_writes(node):
    said = node.sh("""virsh qemu-monitor-command web --pretty '{"execute": "query-blockstats"}' | grep failed_wr_operations""")
    return sum(int(line.split()[1].strip(",")) for line in said.splitlines())


def test_no_instance_that_ends_elsewhere_takes_the_image(recipe):
    before = Before(recipe)
    holder = before.holder
    (other,) = before.others
    failed = failed_writes(holder)
    other.write("/root/web.xml", holder.sh("virsh dumpxml --inactive web"))
    assert "belongs on" in other.sh("virsh create /root/web.xml", check=False)

    other.write(f"{HOOKS}/fails", '#!/bin/sh\n[ "$2" != started ]\n')
    other.sh(f"chmod +x {HOOKS}/fails")
    assert "Hook script execution failed" in holder.sh("corolistener vm migrate web", check=False)
    other.sh(f"rm {HOOKS}/fails")

    # A start that passes the hook gets the image's owner set, fails on its lock, and ends like an outdated instance.
    other.sh(f"""cp {HOOKS}/corolistener /root/hook; sed -i '2i [ "$2" != prepare ] || exit 0' {HOOKS}/corolistener""")
    assert "lock" in other.sh("virsh create /root/web.xml", check=False)
    recipe.writes()
    assert failed_writes(holder) == failed
    assert before.new_starts() == 0

    other.sh(f"sed -i '2i exit 0' {HOOKS}/corolistener")
    assert "lock" in other.sh("virsh create /root/web.xml", check=False)
    recipe.wait_for(lambda: failed_writes(holder) > failed, "without the hook, the guest's writes fail", 60, 0.1)
    other.sh(f"chown libvirt-qemu: {IMAGE}; cp /root/hook {HOOKS}/corolistener")


def test_a_second_vm_with_the_same_image(recipe):
    before = Before(recipe)
    holder = before.holder
    (other,) = before.others
    failed = failed_writes(holder)
    disk = f"--disk {IMAGE},"
    second = recipe.command("virt-install").replace("--name web", "--name twin --check all=off")
    other.sh(f"ln -sfT {SHARE} /srv/link")
    assert "lock" in other.sh(f"! {second.replace(disk, '--disk /srv/link/web.qcow2,')} 2>&1")
    recipe.writes()
    assert failed_writes(holder) == failed

    other.sh(second.replace(disk, f"--disk {SHARE}/twin.qcow2,size=0.01,"))
    assert "lock" in other.sh(f"! virsh attach-disk twin {IMAGE} vdb --subdriver qcow2 2>&1")
    before.await_log("vm-image-given-back", holder)
    failed = failed_writes(holder)
    recipe.writes()
    assert failed_writes(holder) == failed
    recipe.remove_other_vms()
