"""Finds problems in the ring addresses of the nodelist. Names are not resolved: `hosts` compares them with /etc/hosts."""

import re
from collections.abc import Iterable, Iterator

from corolistener.coroconf.addresses import family, is_loopback, is_valid, meaning, parsed, unfit
from corolistener.coroconf.facts import LINKS
from corolistener.coroconf.problems import Problem, error, info, warning
from corolistener.coroconf.tree import Document, Entry, Section

RING_ADDRESS = re.compile(r"ring(.*)_addr")
ONLY = {"ipv4": "IPv4", "ipv6": "IPv6"}
"""The values of totem.ip_version that allow only one address family. Other values just set the preferred
family for host names."""


def address_problems(document: Document, nodes: tuple[Section, ...]) -> list[Problem]:
    """Return the problems found in the ring addresses of all nodes."""
    found = [problem for node in nodes for entry in node.entries for problem in _ring_address_problems(entry)]
    return [*found, *_loopback_problems(nodes), *_duplicate_address_problems(nodes), *_address_family_problems(document, nodes)]


def ring_addresses(nodes: Iterable[Section]) -> Iterator[Entry]:
    """Yield the nodes' effective ring addresses in file order. Empty values are skipped."""
    for node in nodes:
        for link in range(LINKS):
            entry = node.entry(f"ring{link}_addr")
            if entry is not None and entry.value:
                yield entry


def needed_family(document: Document) -> tuple[str, str]:
    """Return (address family, reason) if the file restricts corosync to one address family, else ("", "")."""
    version = document.get("totem.ip_version")
    if version in ONLY:
        return ONLY[version], f"totem.ip_version is {version}"
    if version is None and document.get("totem.transport") == "udp":
        return "IPv4", "transport udp uses IPv4 unless totem.ip_version is ipv6"
    return "", ""


def _ring_address_problems(entry: Entry) -> Iterator[Problem]:
    ring = RING_ADDRESS.fullmatch(entry.key)
    if ring is None:
        return
    if not (ring[1].isdigit() and int(ring[1]) < LINKS):
        yield error(entry.line, "node-address", f"links are numbered 0 to {LINKS - 1}")
    if not is_valid(entry.value):
        numbers = family(entry.value) == "IPv4"
        why = (
            "not a valid address: write four numbers from 0 to 255, without leading zeros"
            if numbers
            else "neither an address nor a host name"
        )
        yield error(entry.line, "node-address", f"{entry.value!r} is {why}")
    elif why := unfit(entry.value):
        yield error(entry.line, "unfit-address", f"{entry.value}: {why}")
    elif (address := parsed(entry.value)) is not None and address.version == 6 and address.is_link_local:
        why = "a link-local IPv6 address (fe80::/10): corosync may pick the wrong network device for it"
        yield warning(entry.line, "link-local", f"{entry.value}: {why}")


def _loopback_problems(nodes: tuple[Section, ...]) -> Iterator[Problem]:
    """Report loopback ring addresses. They are an error only if the nodelist has more than one node.

    A distribution's default file has a single node with a loopback address.
    """
    found = [entry for entry in ring_addresses(nodes) if is_loopback(entry.value)]
    if found:
        names = ", ".join(dict.fromkeys(entry.value for entry in found))
        why = f"{names}: a loopback address reaches only its own machine: use an address that the other nodes can reach"
        yield error(found[0].line, "loopback", why) if len(nodes) > 1 else info(found[0].line, "loopback", why)


def _duplicate_address_problems(nodes: tuple[Section, ...]) -> Iterator[Problem]:
    """Report duplicate ring addresses, even if they are written differently or belong to two links of the same node."""
    seen: dict[str, Entry] = {}
    for node in nodes:
        for entry in ring_addresses((node,)):
            first = seen.setdefault(meaning(entry.value), entry)
            if first is not entry:
                written = f", as {first.value!r}" if first.value != entry.value else ""
                why = f"the address {entry.value!r} is already given in line {first.line}{written}"
                yield error(node.line, "duplicate-address", why)


def _address_family_problems(document: Document, nodes: tuple[Section, ...]) -> Iterator[Problem]:
    """Report addresses of a family that corosync rejects, and links that mix IPv4 and IPv6.

    Host names are skipped, because their address family is unknown.
    """
    needed, reason = needed_family(document)
    for link in range(LINKS):
        first = needed
        for entry in (node.entry(f"ring{link}_addr") for node in nodes):
            found = family(entry.value) if entry is not None and is_valid(entry.value) else ""
            first = first or found
            if entry is None or not found:
                continue
            if needed and found != needed:
                wanted = "an IPv6 address, or ip_version: ipv4" if needed == "IPv6" else "an IPv4 address, or ip_version: ipv6"
                yield error(entry.line, "node-family", f"an {found} address, but {reason}: write {wanted}")
            elif found != first:
                yield error(entry.line, "node-family", f"an {found} address, but the first address of link {link} is {first}")
