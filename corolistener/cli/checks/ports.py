"""The table of the ports that must be open between the nodes. `check`, `init` and `join` verify these ports."""

import contextlib
import socket
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple
from urllib.parse import urlsplit

from corolistener.cli.checks.findings import OK, WARNING, Finding, Found
from corolistener.cli.checks.time_limits import remote_timeout_s
from corolistener.cli.common import tls
from corolistener.core.model.mirrors import MIRRORS_MOST
from corolistener.coroconf.facts import Facts, NodeFacts, read_facts
from corolistener.coroconf.tree import Document
from corolistener.effects.keys import certificates
from corolistener.effects.mirror import names
from corolistener.effects.vm.settings import hypervisor_kind_of
from corolistener.errors import EffectError, RequestRefused
from corolistener.host.hypervisor import libvirt_conf
from corolistener.host.local_node import find_own_node_id
from corolistener.host.reach import Reached, find_silent_links, probe_tcp_ports, why_port_unavailable
from corolistener.host.resolver import parse_ip_address
from corolistener.host.threads import start_thread
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings

RING = 5405
"""corosync's port for link 0, unless `mcastport` is set. Each further link uses the next port."""
LIBVIRT = {"tls": 16514, "tcp": 16509, "ssh": 22, "libssh": 22, "libssh2": 22}
"""libvirt's ports, by the transport in `[vms] migrate_uri`."""
MEMORY_MIN = 49152
MEMORY_MAX = 49215
"""libvirt's defaults for migration_port_min and migration_port_max in qemu.conf."""
MEND = "open it in the firewalls of both machines"


class Port(NamedTuple):
    """A range of ports that must be open between the nodes.

    - `first`, `last`: the inclusive bounds of the range. They are equal for a single port.
    - `idle`: the warning to show if no program listens on the port, or "" if that is normal for this port.
    """

    protocol: str
    first: int
    last: int
    purpose: str
    idle: str = ""

    def __str__(self) -> str:
        return f"{self.protocol} {self.first}" + (f"-{self.last}" if self.last > self.first else "")

    def describe_on_node(self, address: str, node: NodeFacts) -> str:
        """Return a description of this port on the given node, for use in messages."""
        return f"{self.protocol} port {self.first} of {address} ({_node_name(node)})"


def ring_ports(document: Document) -> list[Port]:
    """Return the corosync port for each link. Raises ConfigError."""
    links = max((len(node.addresses) for node in read_facts(document).nodes), default=1)
    given = {each.get("linknumber") or "0": each.get("mcastport") or "" for each in document.sections("totem.interface")}
    ports = [int(port) if (port := given.get(str(link), "")).isdecimal() else RING + link for link in range(links)]
    return [Port("UDP", port, port, "corosync's ring") for port in ports]


def pull_port(settings: Settings) -> Port:
    """Return the port on which the daemon serves corosync.conf to other nodes."""
    port = settings.cluster.pull_port
    return Port("TCP", port, port, "corosync.conf, `join`, `leave` and the state of VMs", "corolistener does not run there")


def migration_ports(settings: Settings) -> list[Port]:
    """Return the ports for live migration, or [] if no hypervisor is configured."""
    if settings.vms.uri is None:
        return []
    parts = urlsplit(hypervisor_kind_of(settings.vms.uri).effective_migrate_uri(settings.vms.migrate_uri))
    port = parts.port or LIBVIRT.get(parts.scheme.partition("+")[2], LIBVIRT["tls"])
    idle = f"libvirt does not listen there for {parts.scheme}, so no VM can be migrated to this node"
    conf = hypervisor_kind_of(settings.vms.uri).conf
    first = libvirt_conf.read_number(conf, "migration_port_min", MEMORY_MIN)
    last = libvirt_conf.read_number(conf, "migration_port_max", MEMORY_MAX)
    return [
        Port("TCP", port, port, "libvirt, for live migration", idle),
        Port("TCP", first, last, "memory of VMs, for live migration"),
    ]


def mirror_ports(settings: Settings) -> list[Port]:
    """Return DRBD's ports. They are never probed, because DRBD would take the connection for its peer's."""
    if not settings.vms.has_mirrors():
        return []
    return [Port("TCP", names.tcp_port(0), names.tcp_port(MIRRORS_MOST - 1), "mirrors")]


def required_ports(settings: Settings, document: Document) -> list[Port]:
    """Return the ports that must be open between the nodes, except those of `mirror_ports`. Raises ConfigError."""
    return [*ring_ports(document), pull_port(settings), *migration_ports(settings)]


def refuse_taken(settings: Settings, document: Document) -> None:
    """Raise RequestRefused if another program is using a port that corosync or corolistener needs on this machine."""
    facts = read_facts(document)
    me = next((node for node in facts.nodes if node.nodeid == find_own_node_id(facts.nodes)), None)
    for port, text in zip(ring_ports(document), me.addresses if me is not None else (), strict=False):
        for each, kind in ((port, socket.SOCK_DGRAM), (pull_port(settings), socket.SOCK_STREAM)):
            address = parse_ip_address(text)
            if address is not None and (why := why_port_unavailable(address, each.first, kind)):
                text = f"{each.protocol} port {each.first} of {address}, for {each.purpose}: {why}"
                raise RequestRefused(
                    "port-in-use", f"{text}; `ss -lnp` shows which program uses it: stop or reconfigure that program"
                )


def find_silent_ring_ports(document: Document, facts: Facts) -> dict[tuple[NodeId, int], str]:
    """Return the ring's UDP ports that do not answer, by node and link. Empty if the local corosync is not running."""
    ports = ring_ports(document)
    found = dict[tuple[NodeId, int], str]()
    with contextlib.suppress(EffectError):
        for number, link in find_silent_links():
            if (node := facts.node(number)) is not None and link < len(node.addresses):
                found[number, link] = ports[link].describe_on_node(node.addresses[link], node)
    return found


def check_reachability(found: Found) -> Iterator[Finding]:
    """Check that the ports of the other nodes are reachable, and that a TLS handshake with libvirt on each node succeeds."""
    if found.facts is None or found.document is None:
        return
    here = find_own_node_id(found.facts.nodes)
    others = [node for node in found.facts.nodes if node.nodeid != here and node.addresses]
    ports = required_ports(found.settings, found.document)
    tcp = [port for port in ports if port.protocol == "TCP"]
    needed = {node: [pull_port(found.settings)] if found.is_without_vms(node.nodeid) else tcp for node in others}
    wrong = _probe_nodes(found.settings, found.document, found.facts, needed)
    yield from (Finding(WARNING, "ports", text) for text in wrong)
    if others and not wrong:  # corosync's own ports can be checked only with the knet transport
        asked = ports if found.ring is not None and found.facts.transport == "knet" else tcp
        yield Finding(OK, "ports", f"the other nodes answer on {', '.join(map(str, asked))}")


def _probe_nodes(settings: Settings, document: Document, facts: Facts, needed: Mapping[NodeFacts, Sequence[Port]]) -> list[str]:
    """Probe the other nodes (TCP ports, ring links and TLS handshake), and return a message for each failure."""
    uses_tls = certificates.LIBVIRT in tls.needed_credentials(settings)
    with_tls = [node for node, tcp in needed.items() if uses_tls and migration_ports(settings)[0] in tcp]
    handshakes = [start_thread(partial(_probe_tls_handshake, node, migration_ports(settings)[0])) for node in with_tls]
    answers = probe_tcp_ports(
        [(node.addresses[0], port.first) for node, tcp in needed.items() for port in tcp], remote_timeout_s()
    )
    silent = find_silent_ring_ports(document, facts)
    wrong = list[str]()
    for node, tcp in needed.items():
        links = [text for (number, _), text in silent.items() if number == node.nodeid]
        wrong += _port_warnings(node, links, {port: answers[node.addresses[0], port.first] for port in tcp})
    return wrong + [text for each in handshakes if (text := each.result())]


def _node_name(node: NodeFacts) -> str:
    return node.name or f"node {node.nodeid}"


def _probe_tls_handshake(node: NodeFacts, port: Port) -> str:
    """Try a TLS handshake with a node's libvirt. Return a warning if the handshake fails, else ""."""
    why = certificates.why_handshake_fails(node.addresses[0], port.first, remote_timeout_s())
    mend = "`corolistener config keygen --tls` on both nodes creates matching certificates"
    return why and f"no VM can be migrated to {port.describe_on_node(node.addresses[0], node)}: {why}; {mend}"


def _port_warnings(node: NodeFacts, links: Sequence[str], answers: Mapping[Port, Reached]) -> Iterator[str]:
    """Yield a warning for each unusable port of a node. `links` describes the node's ring ports that do not answer."""
    if len(links) == len(node.addresses) and set(answers.values()) == {Reached.SILENT}:
        yield f"{node.addresses[0]} ({_node_name(node)}) does not answer on any port: it is off, or a firewall blocks it"
        return
    for link in links:
        yield f"{link} does not answer: {MEND}, unless corosync is stopped there"
    for port, reached in answers.items():
        place = port.describe_on_node(node.addresses[0], node)
        if reached is Reached.SILENT:
            yield f"{place} does not answer, but is needed for {port.purpose}: {MEND}"
        elif reached is Reached.CLOSED and port.idle:
            yield f"{place} is closed: {port.idle}"
