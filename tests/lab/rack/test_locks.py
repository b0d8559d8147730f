"""The locks of a dead node on real servers: what `check` finds, and how the shipped storage hook ends them.

No cluster is founded. The test calls the hook as the daemon would after a proof.
"""

import shlex

from lab.machine import CHECKOUT, SHARED
from lab.rack.computer import Computer
from lab.rack.rack import Rack
from lab.rack.storages import ADDRESS

HOOK, IMAGE = f"{CHECKOUT}/vmmgr_hooks/storage", f"{SHARED}/web.img"
FINDINGS = f"""from corolistener.cli.checks import locks
from corolistener.effects.vm.settings import QEMU
locks.PATIENCE_S = 60
print(*locks.check_nfs_mount(QEMU, "{SHARED}"), locks.probe_image_lock("{SHARED}", "{IMAGE}", "n1"), sep="\\n")"""


def start_on_the_first(rack: Rack) -> tuple[Computer, Computer]:
    first, second = rack.nodes
    first.sh("virsh define /root/web.xml; virsh start web")
    second.write("/root/web.xml", first.sh("virsh dumpxml --inactive web"))
    second.sh("virsh define /root/web.xml")
    rack.writes()
    return first, second


def test_the_nfs_server_forgets_the_lost_node_and_no_other() -> None:
    with Rack("nfs4", nodes=2) as rack:
        first, second = start_on_the_first(rack)
        server = rack.storage.server
        key = second.sh("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub")
        server.sh(f"""
            install {HOOK} /usr/local/sbin/corolistener-storage
            mkdir -p /root/.ssh
            echo 'restrict,command="/usr/local/sbin/corolistener-storage expire" {key}' >/root/.ssh/authorized_keys
            systemctl unmask ssh; ssh-keygen -A; systemctl restart ssh
        """)
        second.sh(f"ssh-keyscan -T 60 {ADDRESS} >/root/.ssh/known_hosts")
        lease, lock = second.sh(f"{CHECKOUT}/.venv/bin/python -c {shlex.quote(FINDINGS)}").splitlines()
        assert (lease.endswith("timeout of 90 s"), "sees the lock that n1 holds" in lock) == (True, True), (lease, lock)

        second.sh(f"{HOOK} release n3 192.0.2.3 {IMAGE}; {HOOK} release n1 {first.address()} {SHARED}/other.img")
        assert "lock" in second.sh("virsh start web", check=False)
        first.power_off()
        second.sh(f"{HOOK} release n1 {first.address()} {IMAGE}")
        assert '4.2 n1"' not in server.sh("cat /proc/fs/nfsd/clients/*/info")
        second.sh("virsh start web")
        rack.wait_for(lambda: rack.witness.counts.starts == 2, "the guest boots again")


def test_ceph_refuses_the_old_instance_and_accepts_a_new_one_on_that_node() -> None:
    with Rack("ceph", nodes=2) as rack:
        first, second = start_on_the_first(rack)

        def ceph(*words: str) -> str:
            return rack.storage.server.run(["ceph", *words]).stdout

        for node in rack.nodes:
            node.write("/etc/ceph/ceph.client.libvirt.keyring", ceph("auth", "get", "client.libvirt"))
        first.sh(f"{HOOK} release n2 {second.address()} rbd:vms/web")
        assert not ceph("osd", "blocklist", "ls"), "the instance on the caller's node is spared"

        first.sh("virsh suspend web")
        second.sh(f"{HOOK} release n1 {first.address()} rbd:vms/web")
        (entry,) = ceph("osd", "blocklist", "ls").splitlines()
        assert not entry.split()[0].endswith("/0"), "an instance, not an address"
        for starts, (new, old) in enumerate(((second, first), (first, second)), 2):
            if old is second:
                old.sh("virsh destroy web")
                new.sh("virsh destroy web")
            new.sh("virsh start web")
            rack.wait_for(lambda starts=starts: rack.witness.counts.starts == starts, f"the guest boots on {new.name}")
        rack.witness.assert_no_step_back()
