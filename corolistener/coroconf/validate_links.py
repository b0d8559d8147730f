"""Finds problems in the interface sections of totem, which configure the links.

corosync merges all sections with the same linknumber (default 0). If a key is set twice, the later value applies. A link exists
if it has a key in such a section, or a ringN_addr in the nodelist. With udp, only link 0 and links with a bindnetaddr are used.
"""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address

from corolistener.coroconf.accept import RULES
from corolistener.coroconf.addresses import family
from corolistener.coroconf.facts import LINKS
from corolistener.coroconf.problems import Problem, error, info, line_of, warning
from corolistener.coroconf.tree import Document, Entry, Section
from corolistener.coroconf.validate_addresses import needed_family, ring_addresses

STORED = {*RULES["totem.interface"], "bindnetaddr", "mcastaddr", "broadcast", "knet_transport"} - {"linknumber"}
"""Keys that corosync stores per link."""
UNCAST = ("mcastaddr", "broadcast")
"""Keys that have an effect only with transport udp."""

Link = Mapping[str, Entry]
"""The settings of one link: maps each key to the entry that takes effect."""


def link_problems(document: Document, transport: str) -> list[Problem]:
    """Return the problems found in the totem.interface sections, given the configured transport."""
    interfaces = document.sections("totem.interface")
    found = [*_link_number_problems(interfaces)]
    for section in interfaces:
        found += _ignored_key_problems(document, section, transport)
    links = _settings_by_link(interfaces)
    for number, link in links.items():
        if transport != "udp" or number == 0 or "bindnetaddr" in link:
            found += _used_link_problems(document, number, link, transport)
    if transport == "udp":
        found += _udp_destination_problems(document, links.get(0, {}))
    return found


def _link_number(section: Section) -> int:
    """Return the section's linknumber, or 0 if the value is missing or not a number. corosync rejects a non-number anyway."""
    value = section.get("linknumber") or "0"
    return int(value) if value.isascii() and value.isdigit() else 0


def _settings_by_link(interfaces: tuple[Section, ...]) -> Mapping[int, Link]:
    links: dict[int, dict[str, Entry]] = {}
    for section in interfaces:
        for entry in section.entries:
            if entry.key in STORED:
                links.setdefault(_link_number(section), {})[entry.key] = entry
    return links


def ping_timeouts(document: Document, token: int) -> dict[int, int]:
    """Return the knet_ping_timeout (ms) of each link. corosync's default is half the token timeout."""
    nodes = document.sections("nodelist.node")
    given = _settings_by_link(document.sections("totem.interface"))
    used = [link for link in range(LINKS) if link == 0 or any(node.get(f"ring{link}_addr") for node in nodes)]
    values = {link: entry.value for link, keys in given.items() if (entry := keys.get("knet_ping_timeout"))}
    return {link: int(value) if (value := values.get(link, "")).isdecimal() else token // 2 for link in used}


def _link_number_problems(interfaces: tuple[Section, ...]) -> Iterator[Problem]:
    """Warn if several interface sections configure the same link, because the author probably meant different links."""
    seen: dict[int, int] = {}
    for section in interfaces:
        number = _link_number(section)
        given = section.get("linknumber") is not None
        if number in seen:
            why = f"overrides values in the section for link {number} in line {seen[number]}"
            yield warning(section.line, "linknumber", why if given else f"without a linknumber: {why}")
        elif not given and len(interfaces) > 1:
            yield info(section.line, "linknumber", "without a linknumber: this section applies to link 0")
        seen.setdefault(number, section.line)


def _ignored_key_problems(document: Document, section: Section, transport: str) -> Iterator[Problem]:
    nodelist = document.sections("nodelist.node")
    for entry in section.entries:
        if entry.key == "bindnetaddr" and nodelist:
            yield warning(entry.line, "bindnetaddr", "ignored because there is a nodelist: the ring address is used")
        elif entry.key in UNCAST and transport in ("knet", "udpu"):
            yield warning(entry.line, entry.key, f"ignored: {_explain_no_multicast(document, transport)}")
        elif entry.key == "ringnumber":
            yield warning(entry.line, "ringnumber", "ignored: corosync 3 calls it linknumber")
    for member in section.subsections:
        if member.name == "member" and nodelist:
            yield warning(member.line, "member", "ignored because there is a nodelist")


def _explain_no_multicast(document: Document, transport: str) -> str:
    """Return a message explaining that this transport does not use multicast.

    A file without totem.transport gets its own message, because the file may come from corosync 2, where the default was udp.
    """
    if document.get("totem.transport") is None:
        return "without totem.transport corosync 3 uses knet, which sends no multicast: for multicast, write transport: udp"
    return f"transport {transport} sends no multicast, only transport udp does"


def _used_link_problems(document: Document, number: int, link: Link, transport: str) -> Iterator[Problem]:
    """Report the problems of a link that corosync uses."""
    nodes = document.sections("nodelist.node")
    line = min(entry.line for entry in link.values())
    if number >= LINKS:
        yield error(line, "linknumber", f"links are numbered 0 to {LINKS - 1}")
    elif nodes and nodes[0].get(f"ring{number}_addr") is None:
        yield error(line, "linknumber", f"no node has an address for link {number}: corosync does not start")
    if transport in ("knet", "udpu") and _is_number_other_than(link, "ttl", 1):
        yield error(link["ttl"].line, "ttl", f"ttl must be 1: {_explain_no_multicast(document, transport)}")
    if transport in ("udp", "udpu") and _is_number_other_than(link, "knet_link_priority", 1):
        yield error(link["knet_link_priority"].line, "link-priority", f"transport {transport} has no link priorities")
    kind = link.get("knet_transport")
    if kind is not None and kind.value not in ("udp", "sctp"):
        yield error(kind.line, "knet-transport", "knet_transport must be one of udp, sctp")
    if (group := link.get("mcastaddr")) is not None:
        yield from _mcastaddr_problems(document, group)


def _mcastaddr_problems(document: Document, group: Entry) -> Iterator[Problem]:
    """Report an mcastaddr that is not an IP address of the required family."""
    needed, reason = needed_family(document)
    if _is_multicast_address(group.value) is None:
        yield error(group.line, "mcastaddr", f"{group.value!r} is not an IP address")
    elif needed and family(group.value) != needed:
        yield error(group.line, "mcastaddr", f"an {family(group.value)} address, but {reason}: write an {needed} address")


def _is_number_other_than(link: Link, key: str, than: int) -> bool:
    """Return whether `key` is set for this link, and its value is a number different from `than`."""
    entry = link.get(key)
    return entry is not None and entry.value.isascii() and entry.value.isdigit() and int(entry.value) != than


def _udp_destination_problems(document: Document, link: Link) -> Iterator[Problem]:
    """Check that the udp transport has a destination on link 0: broadcast or a multicast group.

    The group is either set explicitly or derived from the cluster name.
    """
    group = link.get("mcastaddr")
    broadcast = link.get("broadcast")
    if broadcast is not None and broadcast.value == "yes":
        return
    if group is None and document.get("totem.cluster_name") is None:
        yield error(line_of(document, "totem.transport"), "mcastaddr", "udp needs a mcastaddr or a cluster_name")
    if group is not None and _is_multicast_address(group.value) is False:
        yield error(group.line, "mcastaddr", f"{group.value} is not a multicast address")
    of_nodes = next(filter(None, (family(entry.value) for entry in ring_addresses(document.sections("nodelist.node")))), "")
    if group is not None and not needed_family(document)[0] and of_nodes and family(group.value) != of_nodes:
        yield error(group.line, "mcastaddr", f"an {family(group.value)} address, but the nodes have {of_nodes} addresses")


def _is_multicast_address(value: str) -> bool | None:
    """Return whether `value` is a multicast address. Return None if `value` is not an IP address or has a `%zone` suffix."""
    try:
        return None if "%" in value else ip_address(value).is_multicast
    except ValueError:
        return None
