"""Makes a Pacemaker cluster with Debian's pcs, on hosts with the layer "pcs"."""

from collections.abc import Sequence

from lab.cluster import Host, wait_for
from lab.machine import LIMIT_S

PASSWORD = "only-in-the-lab"


def set_up(hosts: Sequence[Host], address: str) -> int:
    """Make a cluster that holds the address. Return the number of commands, when all nodes run and one has the address."""
    nodes = " ".join(f"{each.name} addr={each.address}" for each in hosts)
    typed = [(each, f"echo hacluster:{PASSWORD} | chpasswd") for each in hosts]
    on_first = (
        "pcs cluster destroy",  # Debian's sample cluster; with it, the next command stores nothing
        f"pcs host auth {nodes} -u hacluster -p {PASSWORD}",
        f"pcs cluster setup web {nodes} --start --enable --wait={2 * LIMIT_S} --force",  # the others have that sample too
        "pcs property set stonith-enabled=false",
        f"pcs resource create vip ocf:heartbeat:IPaddr2 ip={address} cidr_netmask=24 nic=vmbr0",
    )
    typed += [(hosts[0], each) for each in on_first]
    for host, command in typed:
        host.run(["sh", "-c", f"{command} >&2"], timeout=4 * LIMIT_S)
    wait_for(lambda: any(each.holds(address) for each in hosts), "Pacemaker holds the address", every=0.2)
    return len(typed)
