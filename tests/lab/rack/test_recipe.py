"""The README's recipe, with the package, real NFS and AppArmor."""

from lab import everyday
from lab.rack.nfs_story import Before
from lab.rack.recipe import SHARE

WITH_APPARMOR = (
    "import an image of root",
    "external snapshot and commit",
    "managedsave and start",
    "attach-disk",
    "delete",
)
"""The actions of a day at which libvirt changes a guest's profile or the owners of its files."""


def test_the_installation_raises_no_alarm(recipe):
    assert recipe.alarms() == []
    assert recipe.witness.counts.starts == 1
    assert 'bus="virtio"' in recipe.holder().sh("virsh dumpxml web --xpath //disk/target")


def test_a_power_loss(recipe):
    before = Before(recipe)
    lost = before.holder
    (heir,) = before.others
    assert "(enforce)" in lost.sh("cat /proc/$(cat /run/libvirt/qemu/web.pid)/attr/current")
    recipe.wait_for(lambda: lost.succeeds(recipe.command("corolistener plan")), "the plan promises the failover")
    lost.power_off()
    before.await_boot_of_guest()
    assert recipe.wait_for(recipe.holder, "the cluster knows where the VM runs") is heir
    assert recipe.ask("status")["arbiter"]["holders"], "the survivor has won the vote on the heartbeat file"
    assert before.logged("nfs-locks-ended", heir) == 1
    assert heir.name in heir.sh(f"timeout 10 {recipe.command('corolistener vm list')}", check=False)
    assert f"runs on {heir.name}" in recipe.typed(heir, "corolistener incident")
    assert recipe.repair() is heir
    assert before.new_starts() == 1
    failures = before.log_lines("vm-failed", heir)
    assert not failures, "\n".join(failures)


def test_a_reboot_migrates_the_guest_and_raises_no_alarm(recipe):
    before = Before(recipe)
    (other,) = before.others
    recipe.reboot(before.holder)
    assert recipe.holder() is other
    assert other.sh("ps -o user:20= -C qemu-system-x86_64") == "libvirt-qemu"
    assert before.new_starts() == 0
    assert recipe.alarms(before.at) == []


def test_a_restart_of_corosync_keeps_the_guest(recipe):
    before = Before(recipe)
    before.holder.sh("systemctl restart corosync")
    before.assert_unharmed()
    assert recipe.holder() is before.holder


def test_libvirts_tools_work_on_a_protected_vm(recipe):
    assert everyday.failures(recipe.nodes[1].sh, "managed", SHARE, WITH_APPARMOR, managed=True) == {}
    recipe.remove_other_vms()
