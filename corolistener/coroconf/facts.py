"""The facts that corolistener needs from corosync.conf.

The sections and keys follow VMmanager's sample corosync.conf: totem (cluster_name, config_version), quorum
(expected_votes, two_node), ihttpd (count, port0 ...) and nodelist.node (ring0_addr ..., nodeid, name, prio, replication). Some
of these are not corosync's own keys, which is harmless because corosync ignores unknown keys.
"""

from ipaddress import IPv4Address
from itertools import count
from typing import NamedTuple

from corolistener.coroconf.addresses import parsed
from corolistener.coroconf.tree import Document, Entry, Section, integer
from corolistener.ids import NodeId

QNETD_PORT = 5403
ARBITER = "corolistener"
"""The model and the name of the quorum device that the daemon itself serves."""
TOKEN_MS = 3000
"""corosync's default for totem.token since 3.1.0."""
TOKEN_COEFFICIENT_MS = 650
"""corosync's default for totem.token_coefficient: the ms added to the token timeout for each node beyond the second."""
PRIO_MAX = 2**31 - 1
VERSION_MAX = 2**53 - 1
"""The highest config_version that we accept. corosync allows 64 bits, but a JSON number is exact only up to 53 bits."""
NODEID_MAX = 2**32 - 1
LINKS = 8
"""The maximum number of links: corosync 3 has links 0 to 7."""
FLAGS = ("wait_for_all", "last_man_standing", "auto_tie_breaker", "allow_downscale")
"""The options of votequorum, other than the vote counts and two_node. See votequorum(5)."""
ON_OFF = {"on": True, "yes": True, "1": True, "off": False, "no": False, "0": False}


class NodeFacts(NamedTuple):
    """One node of the nodelist. `addresses` are ring0_addr, ring1_addr ... in order. `line` is where the
    node's section starts."""

    nodeid: NodeId
    name: str
    addresses: tuple[str, ...]
    prio: int
    replication: bool | None
    votes: int
    line: int


class Facts(NamedTuple):
    """The values that corolistener reads from one corosync.conf.

    `expected_votes` is None if the key is missing or 0. corosync then sums the votes in the nodelist.
    """

    cluster_name: str
    config_version: int
    nodes: tuple[NodeFacts, ...]
    expected_votes: int | None
    two_node: bool
    qdevice: bool
    ports: tuple[int, ...]
    transport: str
    token_ms: int
    token_coefficient_ms: int
    device_votes: int = 0
    """The votes of the quorum device; 0 if there is no quorum device."""
    wait_for_all: bool = False
    last_man_standing: bool = False
    auto_tie_breaker: bool = False
    allow_downscale: bool = False
    arbiter: bool = False
    """True if the quorum device is the arbiter on the heartbeat disk."""

    def node(self, nodeid: int) -> NodeFacts | None:
        """The node with this id; None if it is not in the nodelist."""
        return next((node for node in self.nodes if node.nodeid == nodeid), None)

    @property
    def effective_token_ms(self) -> int:
        """The token timeout that corosync uses, in ms (corosync.conf(5), token_coefficient)."""
        return self.token_ms + max(0, len(self.nodes) - 2) * self.token_coefficient_ms


def read_facts(document: Document) -> Facts:
    """Extract the values that corolistener needs, with nodes in file order. Raises ConfigError for an invalid line."""
    nodes = _read_nodes(document)
    return Facts(
        cluster_name=document.get("totem.cluster_name") or "",
        config_version=document.integer("totem.config_version", 0, VERSION_MAX) or 0,
        nodes=nodes,
        expected_votes=document.integer("quorum.expected_votes") or None,
        two_node=bool(document.integer("quorum.two_node", 0, 255)),
        qdevice=bool(document.get("quorum.device.model")),
        arbiter=document.get("quorum.device.model") == ARBITER,
        ports=_read_ihttpd_ports(document),
        transport=document.get("totem.transport") or "knet",
        token_ms=document.integer("totem.token") or TOKEN_MS,
        token_coefficient_ms=_value_or_default(document.integer("totem.token_coefficient"), TOKEN_COEFFICIENT_MS),
        device_votes=_device_votes(document, nodes),
        **{flag: bool(document.integer(f"quorum.{flag}", 0, 255)) for flag in FLAGS},
    )


def qnetd_of(document: Document) -> tuple[str, int] | None:
    """Return host and port of corosync-qnetd, or None if the cluster uses none."""
    if document.get("quorum.device.model") != "net":
        return None
    port = document.get("quorum.device.net.port") or ""
    return document.get("quorum.device.net.host") or "", int(port) if port.isdecimal() else QNETD_PORT


def _device_votes(document: Document, nodes: tuple[NodeFacts, ...]) -> int:
    """Return the quorum device's votes; 0 without a device. corosync's default is the votes of all nodes minus one."""
    if not document.get("quorum.device.model"):
        return 0
    return _value_or_default(document.integer("quorum.device.votes"), max(0, sum(node.votes for node in nodes) - 1))


def _value_or_default(value: int | None, default: int) -> int:
    return default if value is None else value


def _read_nodes(document: Document) -> tuple[NodeFacts, ...]:
    lists = [each for each in document.sections("nodelist") if any(sub.name == "node" for sub in each.subsections)]
    if len(lists) > 1:
        # corosync numbers the nodes of each nodelist from 0, so the second list would overwrite the keys of the first list.
        raise document.refuse(lists[1].line, f"only one nodelist may have nodes, and the first is in line {lists[0].line}")
    nodes = tuple(read_node(document, section) for section in document.sections("nodelist.node"))
    seen: dict[int, int] = {}
    for node in nodes:
        if node.nodeid in seen:
            raise document.refuse(node.line, f"nodeid {node.nodeid} was already given in line {seen[node.nodeid]}")
        seen[node.nodeid] = node.line
    return nodes


def read_node(document: Document, section: Section) -> NodeFacts:
    """Read one `node { }` section. Raises ConfigError for a missing nodeid, an invalid value or a nested section."""
    if section.subsections:
        # corosync 3.1.7 reads the nested keys as keys of the node, and the inner closing brace as the end of the node.
        raise document.refuse(section.subsections[0].line, "a section inside a node")
    nodeid = section.entry("nodeid")
    if nodeid is None:
        raise document.refuse(section.line, without_nodeid(document)[section.line])
    return NodeFacts(
        nodeid=NodeId(integer(document, nodeid, 1, NODEID_MAX)),
        name=section.get("name") or "",
        addresses=tuple(address for link in range(LINKS) if (address := section.get(f"ring{link}_addr"))),
        prio=_integer_or_default(document, section.entry("prio"), 0, 0, PRIO_MAX),
        replication=_parse_on_off(document, section.entry("replication")),
        votes=_integer_or_default(document, section.entry("quorum_votes"), 1, 0, 2**32 - 1),
        line=section.line,
    )


def without_nodeid(document: Document) -> dict[int, str]:
    """Return an error message for each node that has no nodeid, keyed by line number. Each message suggests an id."""
    nodes = document.sections("nodelist.node")
    taken = {node.get("nodeid") for node in nodes}
    free = (number for number in count(1) if str(number) not in taken)
    made = document.get("totem.transport") in ("udp", "udpu")
    mask = 2**31 - 1 if document.get("totem.clear_node_high_bit") == "yes" else 2**32 - 1
    found = {}
    for node in nodes:
        if node.entry("nodeid") is None:
            address = parsed(node.get("ring0_addr") or "")
            if made and isinstance(address, IPv4Address):
                what = f"write nodeid: {int(address) & mask}, which corosync derives from the node's address"
            else:
                what = f"write nodeid: {next(free)}"
            found[node.line] = f"a node without nodeid: {what}"
    return found


def _integer_or_default(document: Document, entry: Entry | None, default: int, least: int, most: int) -> int:
    return default if entry is None else integer(document, entry, least, most)


def _parse_on_off(document: Document, entry: Entry | None) -> bool | None:
    if entry is None:
        return None
    if entry.value.lower() not in ON_OFF:
        raise document.refuse(entry.line, f"{entry.key} must be one of {', '.join(ON_OFF)}")
    return ON_OFF[entry.value.lower()]


def _read_ihttpd_ports(document: Document) -> tuple[int, ...]:
    """Return the ports in the ihttpd section, port0 first. Raises ConfigError if the number of ports
    differs from ihttpd.count."""
    entries = {entry.key: entry for entry in document.entries() if entry.path.startswith("ihttpd.")}
    ports = {key: entry for key, entry in entries.items() if key.startswith("port")}
    counted = entries.get("count")
    count = _integer_or_default(document, counted, 0, 0, 65535)
    missing = next((f"port{n}" for n in range(count) if f"port{n}" not in ports), None)
    if counted is not None and missing:
        raise document.refuse(counted.line, f"ihttpd has count {count}, but no {missing}")
    wanted = dict.fromkeys(f"port{n}" for n in range(count))
    extra = next((entry for key, entry in ports.items() if key not in wanted), None)
    if extra is not None:
        raise document.refuse(extra.line, f"ihttpd has {extra.key}, but count {count}")
    return tuple(integer(document, ports[key], 1, 65535) for key in wanted)
