"""Runs inside the host of test_kvm.py: libvirt and systemd start a VM on NFS, and the daemon's effect isolates it.

The NAS is a network namespace of the same kernel. KVM's own count of exits shows whether the guest executes.
"""

import asyncio
import subprocess
import time
from pathlib import Path

from corolistener.core.protocol.actions import EndIsolation, Isolate
from corolistener.core.protocol.isolation_record import IsolatedVms
from corolistener.effects.isolation.effect import IsolationEffect
from lab import guest
from lab.hypervisor import MONITORS, domain_xml
from lab.waiting import wait_for

SHARE = "/srv/vms"
ON_NAS = Path("/srv/nas/web.img")
LIMIT_S = 300
STILL_S = 5
PLUG = "ip -n nas address add 192.0.2.10/24 dev nas"
CUT = "ip -n nas address flush dev nas"
SETUP = f"""
mkdir -m 777 {SHARE} {ON_NAS.parent} {MONITORS}
ip netns add nas
ip link add host up type veth peer name nas netns nas
ip address add 192.0.2.1/24 dev host
ip -n nas link set nas up
ip -n nas link set lo up
{PLUG}
ip netns exec nas sh -ec '
    mount -t nfsd nfsd /proc/fs/nfsd
    exportfs -o rw,sync,no_root_squash,no_subtree_check,fsid=0 192.0.2.1:{ON_NAS.parent}
    rpc.mountd -N 2 -N 3
    rpc.nfsd -N 3 --grace-time 10'
mount -t nfs -o vers=4.1 192.0.2.10:/ {SHARE}
systemctl start systemd-machined libvirtd
"""


def sh(lines: str) -> str:
    return subprocess.check_output(["sh", "-ec", lines], text=True).strip()


def exits() -> int:
    return int(Path("/sys/kernel/debug/kvm/exits").read_text())


def await_writes() -> None:
    before = guest.counts(ON_NAS).count
    wait_for(lambda: guest.counts(ON_NAS).count > before + 3, "the guest writes", LIMIT_S, 0.5)


def start() -> str:
    """Start the VM, and return its UUID."""
    sh(SETUP)
    ON_NAS.write_bytes(guest.image())
    xml = domain_xml("web", f"{SHARE}/web.img", kvm=True).replace("type='raw'", "type='raw' cache='none'")
    Path("/run/web.xml").write_text(xml)
    sh("virsh create /run/web.xml")
    await_writes()
    return sh("virsh domuuid web")


def let_a_write_hang() -> None:
    sh(CUT)
    wait_for(lambda: "unacked" in sh("ss -ti dst 192.0.2.10"), "a write waits", LIMIT_S, 0.5)
    time.sleep(STILL_S)
    before = exits()
    wait_for(lambda: exits() > before, "the guest executes without its storage", LIMIT_S, 0.5)


def assert_still(repair: str) -> None:
    before = (exits(), guest.counts(ON_NAS))
    sh(repair)
    time.sleep(STILL_S)
    assert (exits(), guest.counts(ON_NAS)) == before


async def story(uuid: str) -> None:
    effect = IsolationEffect("/run", lambda: [SHARE])
    isolate = Isolate(1, IsolatedVms(((uuid, 1),), (SHARE,), 0))

    async def obstacle() -> str:
        await effect.refresh_ability({SHARE: SHARE}, "", [uuid])
        return effect.ability.obstacle

    assert not await obstacle(), effect.ability
    let_a_write_hang()
    await effect.perform(isolate)
    assert_still(f"{PLUG}; ip rule add from 192.0.2.1 table main")
    await effect.perform(isolate)
    await effect.perform(EndIsolation(2, None))
    await_writes()
    assert guest.counts(ON_NAS).starts == 1
    assert sh("virsh domstate web") == "running"

    assert "priority 0" in await obstacle(), "the new rule would outrank the next block"
    sh("ip rule del from 192.0.2.1 table main")
    assert not await obstacle(), effect.ability


if __name__ == "__main__":
    asyncio.run(story(start()))
    print("story: passed")
