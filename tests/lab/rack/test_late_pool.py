"""A `netfs` pool of libvirt mounts the share instead of fstab, and the NAS boots last."""

from lab.rack.computer import RING
from lab.rack.recipe import SHARE, Recipe


def test_the_pool_is_started_when_the_nas_is_back(machine_can):
    with Recipe(nodes=1) as rack:
        (node,) = rack.nodes
        server, _, export = node.sh(f"findmnt -no SOURCE {SHARE}").partition(":")
        node.sh(f"""
            umount {SHARE}
            sed -i '\\|{SHARE}|d' /etc/fstab
            systemctl daemon-reload
            virsh pool-define-as vms netfs --source-host {server} --source-path {export} --target {SHARE}
            virsh pool-autostart vms
            virsh pool-start vms
        """)
        rack.found()
        starts = rack.witness.counts.starts

        rack.storage.server.cut(RING)
        node.power_off()
        node.power_up()
        node.await_up()
        rack.wait_for(lambda: node.succeeds("journalctl -b -u corolistener | grep autostart-waits"), "the start has failed")
        rack.storage.server.heal()
        rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again")
        assert not node.succeeds("journalctl -b -u corolistener | grep 'hypervisor-away.*does not answer'")
