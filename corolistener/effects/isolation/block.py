"""The routing rule that keeps the kernel's NFS client from a server. All functions block, and raise OSError.

- `unreachable` makes a hard mount wait. With `blackhole`, its writes fail.
- systemd-networkd removes foreign rules, but not those of the protocol `kernel`. Firewalls leave rules alone.
- A new rule goes behind all rules of its priority, and without a priority it gets one less than the second rule's. So only a
  block at priority 0 cannot be outranked later.
- Our own client passes by its source port. A mark would not do: rp_filter tests the replies against the rule, without a mark.
"""

import contextlib
import errno
import socket
from collections.abc import Iterator

from pyroute2 import IPRoute, NetlinkError
from pyroute2.netlink.diag import SS_ALL, SS_SYN_SENT, DiagSocket
from pyroute2.netlink.rtnl.fibmsg import FR_ACT_TO_TBL, FR_ACT_UNREACHABLE
from pyroute2.netlink.rtnl.ndmsg import NUD_INCOMPLETE

from corolistener.host.local_node import DISCARD
from corolistener.host.nfs.client import KERNEL_PORT, OWN_PORTS, Server

RTPROT_KERNEL = 2
RT_TABLE_LOCAL = 255
PRIORITY = 0
HIGHEST_PORT = 65534
"""The kernel accepts no higher port in a rule."""
MEMINFO = 1


@contextlib.contextmanager
def _translate_netlink_errors(done: int = 0) -> Iterator[None]:
    """Raise OSError for an error of netlink, unless it is `done`."""
    try:
        yield
    except NetlinkError as error:
        if error.code != done:
            raise OSError(f"netlink: {error}") from None


def _change_rule(command: str, server: Server) -> None:
    with IPRoute() as routes:
        routes.rule(
            command,
            priority=PRIORITY,
            iifname="lo",
            dst=server.address,
            dst_len=32,
            ip_proto=socket.IPPROTO_TCP,
            sport_range=f"{KERNEL_PORT}:{HIGHEST_PORT}",
            dport_range=f"{server.port}:{server.port}",
            action="unreachable",
            protocol=RTPROT_KERNEL,
        )


def refuse_earlier_rules(blocked: Server | None = None) -> None:
    """Raise OSError if a rule could route packets before the block of this server, or else before a new block.

    A probe cannot show that: a rule may select by the source or a mark, or its table may lack a route while a link is down.
    """
    with _translate_netlink_errors(), IPRoute() as routes:
        rules = list(routes.get_rules(family=socket.AF_INET))
    for rule in rules:
        if rule.get_attr("FRA_PRIORITY", 0) > PRIORITY:
            break
        if rule["action"] == FR_ACT_UNREACHABLE:
            target = (rule.get_attr("FRA_DST"), rule.get_attr("FRA_DPORT_RANGE"))
            if blocked is not None and target == (blocked.address, f"{blocked.port}:{blocked.port}"):
                return
        elif rule["action"] != FR_ACT_TO_TBL or rule["table"] != RT_TABLE_LOCAL:
            raise OSError("a block has no effect behind a routing rule of priority 0: give that rule another (`ip rule`)")
    if blocked is not None:
        raise OSError(f"the rule for {blocked.address} was removed")


def add_rule(server: Server) -> None:
    """Make sure that the rule exists, and that no other rule comes first."""
    with _translate_netlink_errors(errno.EEXIST):
        _change_rule("add", server)
    refuse_earlier_rules(server)
    with socket.socket() as probe:
        probe.setblocking(False)
        probe.bind(("", 0))
        if probe.connect_ex(server) != errno.ENETUNREACH:
            raise OSError(f"the rule for {server.address} has no effect: see `ip route show table local`")


def remove_rule(server: Server) -> None:
    with _translate_netlink_errors(errno.ENOENT):
        _change_rule("del", server)


def drop_packets_awaiting_arp() -> None:
    """Delete the unresolved neighbours. The kernel then drops their queues at once, and not only after its last ARP request.

    A route lookup would not tell which next hop an earlier packet has taken. So all go, and another program's `connect` may
    fail if it is resolving its peer just then.
    """
    with _translate_netlink_errors(), IPRoute() as routes:
        for each in list(routes.get_neighbours(family=socket.AF_INET, state=NUD_INCOMPLETE)):
            with _translate_netlink_errors(errno.ENOENT):
                routes.neigh("del", dst=each.get_attr("NDA_DST"), ifindex=each["ifindex"])


def is_drained(server: Server) -> bool:
    """Return whether no data waits below the rule: for a neighbour's address, in a queue of the device, or in its driver."""
    with _translate_netlink_errors(), DiagSocket() as diagnosis:
        diagnosis.bind()
        sockets = diagnosis.get_sock_stats(socket.AF_INET, SS_ALL & ~(1 << SS_SYN_SENT), extensions=MEMINFO)
    for each in sockets:
        blocked = (each["idiag_dst"], each["idiag_dport"]) == server and each["idiag_sport"] not in OWN_PORTS
        memory = each.get_attr("INET_DIAG_MEMINFO")
        if blocked and memory is not None and memory["idiag_tmem"]:
            return False
    return True


def rehearse_on_unused_port(server: Server) -> None:
    """Try all of this on a port that NFS does not use. That also loads the kernel's modules."""
    refuse_earlier_rules()
    harmless = Server(server.address, DISCARD)
    try:
        add_rule(harmless)
        is_drained(harmless)
    finally:
        remove_rule(harmless)
