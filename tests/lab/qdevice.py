"""A real quorum device: corosync-qnetd on a station, and corosync-qdevice on every node. TLS is off.

    with Cluster(2, qdevice.conf) as cluster:
        device = Qnetd(cluster)
        for node in cluster.nodes:
            node.start_all(pull=False)
        device.await_votes()

`Node.cut` also cuts a node off from the device. `cut_ring` separates the nodes, and leaves both connected to the device.
"""

import re
from collections.abc import Sequence
from typing import Any

from lab.cluster import FIRST_STATION, NETWORK, Cluster, Node, plain_conf, wait_for
from lab.texts import Listed

ADDRESS = f"{NETWORK}.{FIRST_STATION}"
"""The address of the first station. So make `Qnetd` before any other station."""
SHORT, USUAL = (1500, 4000), (10_000, 30_000)
"""`timeout` and `sync_timeout` in ms: those of `corolistener config qdevice`, and corosync's defaults."""


def conf(nodes: Sequence[Listed], *, timeouts: tuple[int, int] = SHORT, quorum: str = "", **timers: Any) -> str:
    """Return a corosync.conf with the device."""
    net = f"\t\tnet {{\n\t\t\thost: {ADDRESS}\n\t\t\talgorithm: ffsplit\n\t\t\ttls: off\n\t\t}}\n"
    device = f"\t\tmodel: net\n\t\tvotes: 1\n\t\ttimeout: {timeouts[0]}\n\t\tsync_timeout: {timeouts[1]}\n{net}"
    return plain_conf(nodes, quorum=f"{quorum}\tdevice {{\n{device}\t}}\n", **timers)


def start(node: Node) -> None:
    """Start corosync-qdevice. It ends when corosync does, and is started again, as by its unit."""
    directory = ["mkdir", "-p", "/run/corosync-qdevice"]
    node.start("qdevice", ["corosync-qdevice", "-f"], restart="always", before=directory, delay_s=0.5, burst=1000)


def votes(node: Node) -> bool:
    """Return whether the device casts its vote on this node, according to votequorum."""
    shown = node.run(["corosync-quorumtool", "-s"], check=False).stdout
    return bool(re.search(r" A,V,\w+ .*\(local\)", shown))


def cut_ring(node: Node) -> None:
    """Drop all packets between this node and the other nodes, until `heal_ring` or the node's next boot."""
    node.harmed = True
    others = ", ".join(each.address for each in node.cluster.others(node))
    chains = (
        f"chain {hook} {{ type filter hook {hook} priority 0; ip {end} {{ {others} }} drop; }}\n"
        for hook, end in (("input", "saddr"), ("output", "daddr"))
    )
    node.run(["nft", "-f", "-"], input=f"table ip ring {{\n{''.join(chains)}}}\n")


def heal_ring(node: Node) -> None:
    """Undo `cut_ring`."""
    node.run(["nft", "delete", "table", "ip", "ring"])


class Qnetd:
    """The device's server. With `at_boot`, `Node.start_all` starts corosync-qdevice too.

    With `fresh`, it runs as after Debian's installation: it offers TLS, and asks those who accept for a certificate.
    """

    def __init__(self, cluster: Cluster, *, at_boot: bool = True, fresh: bool = False) -> None:
        self.options = [] if fresh else ["-s", "off"]
        assert not cluster.stations, f"the device must be the first station, at {ADDRESS}"
        self.cluster, self.station = cluster, cluster.add_station()
        for node in cluster.nodes if at_boot else ():
            node.at_boot.append(start)
        if fresh:
            self.station.run(["sh", "-c", "mkdir -p /etc/corosync/qnetd && corosync-qnetd-certutil -i"])
        self.start()

    def start(self) -> None:
        """Start the server. Return when it listens."""
        argv = ["corosync-qnetd", "-f", "-4", "-l", ADDRESS, *self.options]
        self.station.start("qnetd", argv, before=["mkdir", "-p", "/run/corosync-qnetd"])
        wait_for(lambda: self.station.run(["ss", "-Hltn", "sport = 5403"]).stdout, "corosync-qnetd listens")

    def stop(self) -> None:
        self.station.stop("qnetd")

    def await_votes(self, *nodes: Node) -> None:
        """Wait until the device votes on these nodes (default: on all that are on)."""
        asked = nodes or [node for node in self.cluster.nodes if node.on]
        wait_for(lambda: all(map(votes, asked)), "the quorum device votes")
