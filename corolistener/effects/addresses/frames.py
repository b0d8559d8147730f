"""Builds Ethernet frames that announce or query an address, and the kernel filters for receiving such frames. No I/O.

An IPv4 announcement is a broadcast ARP request whose sender and target are the address itself (RFC 5227, 2.3 and 3). Every IP
stack must process requests, but protections against cache poisoning often drop unsolicited replies. Linux ignores most changes
to an ARP entry for one second after an update, but accepts this kind of request. Switches learn the MAC address from any frame.
A request has another advantage: if a second machine has the address, that machine replies, and we detect the conflict.

An IPv6 announcement is an unsolicited neighbour advertisement to all nodes, with the override flag (RFC 4861, 7.2.6).

Queries (see `probe_frame`) are the probes of duplicate address detection (RFC 5227, 2.1.1; RFC 4862, 5.4.2). They have no
sender address, so they change no neighbour cache.
"""

import struct
from ipaddress import IPv4Address, IPv6Address

Ip = IPv4Address | IPv6Address

ETHERTYPE_ARP = 0x0806
ETHERTYPE_IPV6 = 0x86DD
EVERYBODY = b"\xff" * 6
NO_MAC = b"\0" * 6
ARP_REQUEST = 1
ICMPV6 = 58
SOLICITATION = 135
ADVERTISEMENT = 136
OVERRIDE = 1 << 29
TARGET_LINK_LAYER_ADDRESS = b"\x02\x01"
UNSPECIFIED = bytes(16)
ALL_NODES = IPv6Address("ff02::1").packed


def ethertype(ip: Ip) -> int:
    """Return the EtherType for resolving this address: ARP for an IPv4 address, and IPv6 for an IPv6 address."""
    return ETHERTYPE_ARP if ip.version == 4 else ETHERTYPE_IPV6


def announcement_frame(ip: Ip, mac: bytes) -> bytes:
    """Return the frame that announces that `ip` is at the MAC address `mac` (6 bytes)."""
    if isinstance(ip, IPv4Address):
        return _arp_request_frame(mac, sender=ip.packed, target=ip.packed)
    body = struct.pack("!I", OVERRIDE) + ip.packed + TARGET_LINK_LAYER_ADDRESS + mac
    return _icmpv6_frame(mac, ADVERTISEMENT, body, source=ip.packed, destination=ALL_NODES)


def probe_frame(ip: Ip, mac: bytes) -> bytes:
    """Return a probe frame from `mac` that asks which machine has `ip`. The frame does not claim the address."""
    if isinstance(ip, IPv4Address):
        return _arp_request_frame(mac, sender=bytes(4), target=ip.packed)
    group = IPv6Address("ff02::1:ff00:0").packed[:13] + ip.packed[13:]
    return _icmpv6_frame(mac, SOLICITATION, bytes(4) + ip.packed, source=UNSPECIFIED, destination=group)


def claimant_mac(frame: bytes) -> bytes:
    """Return the MAC (6 bytes) of the machine that claims the IP address. The frame must have passed `conflict_filter`."""
    return frame[22:28] if frame[12:14] == struct.pack("!H", ETHERTYPE_ARP) else frame[6:12]


def _arp_request_frame(mac: bytes, sender: bytes, target: bytes) -> bytes:
    head = struct.pack("!6s6sHHHBBH", EVERYBODY, mac, ETHERTYPE_ARP, 1, 0x0800, 6, 4, ARP_REQUEST)
    return head + mac + sender + NO_MAC + target


def _icmpv6_frame(mac: bytes, kind: int, body: bytes, source: bytes, destination: bytes) -> bytes:
    message = bytes((kind, 0, 0, 0)) + body
    pseudo = source + destination + struct.pack("!II", len(message), ICMPV6)
    message = message[:2] + struct.pack("!H", internet_checksum(pseudo + message)) + message[4:]
    hop_limit = 255  # receivers ignore a packet with a lower hop limit, because a router may have forwarded it
    packet = struct.pack("!IHBB", 6 << 28, len(message), ICMPV6, hop_limit) + source + destination + message
    return b"\x33\x33" + destination[12:] + mac + struct.pack("!H", ETHERTYPE_IPV6) + packet


def internet_checksum(even: bytes) -> int:
    """The Internet checksum (RFC 1071) of an even number of bytes."""
    total: int = sum(struct.unpack(f"!{len(even) // 2}H", even))
    total = (total & 0xFFFF) + (total >> 16)
    return ~(total + (total >> 16)) & 0xFFFF


# -- filters: classic BPF programs, sequences of 8-byte instructions (the kernel's Documentation/networking/filter.rst)

LOAD_WORD = 0x20
LOAD_HALF = 0x28
LOAD_BYTE = 0x30
JUMP_EQUAL = 0x15
RETURN = 0x06
AUXILIARY = -0x1000 & 0xFFFFFFFF
PACKET_TYPE = AUXILIARY + 4
INTERFACE = AUXILIARY + 8
PACKET_OTHERHOST = 3

DEAF = struct.pack("=HBBI", RETURN, 0, 0, 0)
"""The filter that rejects every frame."""


def conflict_filter(ip: Ip, interface: int) -> bytes:
    """Return a BPF filter that accepts frames in which another machine claims `ip`. `interface` is the device index.

    Our own frames never reach the filter, because a socket that is bound to one protocol receives only incoming frames. The
    filter rejects frames of a VLAN that is not configured here, because they belong to another network. The filter recognizes
    such frames by the mark PACKET_OTHERHOST, because the kernel has already removed their VLAN tag.
    """
    address = struct.unpack(f"!{len(ip.packed) // 4}I", ip.packed)
    if ip.version == 4:
        tests = [(LOAD_WORD, 14, 0x00010800), (LOAD_HALF, 18, 0x0604), (LOAD_WORD, 28, address[0])]
    else:
        tests = [(LOAD_BYTE, 20, ICMPV6), (LOAD_BYTE, 54, ADVERTISEMENT)]
        tests += [(LOAD_WORD, 62 + 4 * n, word) for n, word in enumerate(address)]
    tests.insert(0, (LOAD_WORD, INTERFACE, interface))
    code = [(LOAD_WORD, 0, 0, PACKET_TYPE), (JUMP_EQUAL, 2 * len(tests) + 1, 0, PACKET_OTHERHOST)]
    for left, (load, offset, value) in zip(range(len(tests), 0, -1), tests, strict=True):
        code += [(load, 0, 0, offset), (JUMP_EQUAL, 0, 2 * left - 1, value)]
    code += [(RETURN, 0, 0, 0xFFFF), (RETURN, 0, 0, 0)]
    return b"".join(struct.pack("=HBBI", *instruction) for instruction in code)
