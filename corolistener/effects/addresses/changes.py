"""Adds an address to a device, or removes it, with pyroute2.

The kernel carries a request out and queues its answer before send() returns. So nothing here waits, and the cloud IP moves in
the step that decides it. If no answer is queued, it was lost, and the read fails.
"""

import socket
from enum import Enum
from ipaddress import ip_address, ip_network
from typing import Any

from pyroute2 import IPRSocket, NetlinkError
from pyroute2.netlink import NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST, nla, nlmsg
from pyroute2.netlink.rtnl import RTM_DELADDR, RTM_NEWADDR, RTM_NEWROUTE, RTM_SETLINK, rt_proto, rt_scope, rt_type
from pyroute2.netlink.rtnl.ifaddrmsg import IFA_F_NODAD, ifaddrmsg
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.rtmsg import rtmsg

from corolistener.effects.addresses.frames import Ip

HIGHEST = 0xFFFFFFFF
MAIN_TABLE = 254
NEW = NLM_F_CREATE | NLM_F_EXCL


class Verb(Enum):
    """Type and flags of the request."""

    ADD = (RTM_NEWADDR, NEW)
    CHANGE = (RTM_NEWADDR, NLM_F_REPLACE)
    REMOVE = (RTM_DELADDR, 0)


class DeviceSetting(nlmsg):  # type: ignore[misc]
    """pyroute2 describes a device's IPv4 settings only as the kernel reports them. A request nests them instead."""

    fields = ifinfmsg.fields
    nla_map = ((26, "IFLA_AF_SPEC", "Families"),)

    class Families(nla):  # type: ignore[misc]
        """The settings by address family."""

        nla_map = ((2, "AF_INET", "Inet"),)

        class Inet(nla):  # type: ignore[misc]
            """Those of IPv4."""

            nla_map = ((1, "IFLA_INET_CONF", "Values"),)

            class Values(nla):  # type: ignore[misc]
                """The numbers are from linux/ip.h."""

                nla_map = ((20, "PROMOTE_SECONDARIES", "uint32"),)


class Changes:
    """Has a socket of its own, so that no answer queues behind notifications. All methods raise OSError."""

    def open(self) -> None:
        self._netlink = IPRSocket(ext_ack=True, groups=0)
        self._netlink.socket.setblocking(False)

    def close(self) -> None:
        self._netlink.close()

    def change_address(self, verb: Verb, index: int, ip: Ip, prefix: int, peer: bytes = b"") -> None:
        """Add `ip` to the device `index`, or remove it. `peer`: the other end, if the address is point-to-point.

        An IPv6 address skips the detection of duplicates, which would make it unusable for a second. It is also deprecated, so
        that the node's own connections do not use it as their source, and break when it moves.
        """
        message = ifaddrmsg()
        message.update(family=socket.AF_INET, prefixlen=prefix, index=index)
        message["attrs"] = [("IFA_LOCAL", str(ip)), ("IFA_ADDRESS", str(ip_address(peer or ip.packed)))]
        if ip.version == 6:
            message.update(family=socket.AF_INET6, flags=IFA_F_NODAD)
            message["attrs"].append(("IFA_CACHEINFO", {"ifa_preferred": 0, "ifa_valid": HIGHEST}))
        self._send_request(message, *verb.value)

    def add_subnet_route(self, index: int, ip: Ip, prefix: int) -> None:
        """Add the route that an IPv4 address with this prefix would have, with the lowest priority.

        The kernel removes it together with `ip`, or when the device goes down.
        """
        subnet = ip_network((ip, prefix), strict=False).network_address
        message = rtmsg()
        message.update(family=socket.AF_INET, dst_len=prefix, table=MAIN_TABLE)
        message.update(proto=rt_proto["kernel"], scope=rt_scope["link"], type=rt_type["unicast"])
        message["attrs"] = [("RTA_DST", str(subnet)), ("RTA_PREFSRC", str(ip)), ("RTA_OIF", index), ("RTA_PRIORITY", HIGHEST)]
        self._send_request(message, RTM_NEWROUTE, NEW)

    def enable_promote_secondaries(self, index: int) -> None:
        """Make the device keep its secondary addresses when the primary is removed. /proc/sys may be read-only."""
        values = {"attrs": [("PROMOTE_SECONDARIES", 1)]}
        inet = {"attrs": [("IFLA_INET_CONF", values)]}
        message = DeviceSetting()
        message.update(index=index, attrs=[("IFLA_AF_SPEC", {"attrs": [("AF_INET", inet)]})])
        self._send_request(message, RTM_SETLINK, 0)

    def _send_request(self, message: Any, kind: int, flags: int) -> None:
        message["header"].update(type=kind, flags=NLM_F_REQUEST | NLM_F_ACK | flags)
        message.encode()
        try:
            self._netlink.socket.send(message.data)
            (answer,) = self._netlink.get()
        except OSError:
            # A new socket has no answer of an earlier request, and lets the lane's retry succeed.
            self.close()
            self.open()
            raise
        error = answer["header"]["error"]
        if isinstance(error, NetlinkError):
            raise OSError(*error.args)
        if error is not None:
            raise OSError(0, str(error))
