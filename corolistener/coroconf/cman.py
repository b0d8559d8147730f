"""Converts cman's cluster.conf to a corosync.conf and to settings. Sources: cluster.conf(5), cman(5), fenced(8).

Each conversion step removes the attributes that it handles from the XML tree. Anything left in the tree is reported to the
user, so nothing is dropped silently.

Each <altname> becomes one more link, and knet sends by unicast. `expected_votes` is left out, because all votes of the nodelist
are expected. Each fence <method> becomes one `[[fencing.agent]]` for each of its devices, with a common `group` if there are
several. A method whose agent cuts no power is left out, because its success does not prove that the node is off.
"""

import itertools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from xml.etree.ElementTree import Element, ParseError, fromstring

from corolistener.coroconf import powerless
from corolistener.coroconf.edit import add_sections
from corolistener.coroconf.facts import LINKS
from corolistener.coroconf.problems import Severity
from corolistener.coroconf.tree import Document, decoded, parse
from corolistener.coroconf.validate import PROVIDER, problems
from corolistener.coroconf.validate_words import KNOWN
from corolistener.errors import ConfigError

OBSOLETE = frozenset(("version", "nodeid", "transport", "vsftype", "threads", "netmtu", "tags", "to_file"))
"""Keys that are not converted, because corosync 3 ignores them or interprets their values differently from cman."""
SUBSYSTEMS = frozenset(("CFG", "CPG", "MAIN", "QUORUM", "SERV", "SYNC", "TOTEM"))
"""The log subsystems of OpenAIS that corosync 3 still has."""
POWERLESS = powerless.POWERLESS
"""Fence agents that do not power a node off. A method with such an agent is left out."""
ADVICE = {
    "quorumd": "there is no quorum disk: use corosync-qdevice, or register_quorum_device() of corolistener.client",
    "rm": "there is no rgmanager: see [vms], [cloud] and [service] in corolistener.toml(5)",
    "dlm": "dlm_controld reads /etc/dlm/dlm.conf",
    "expected_votes": "the sum of all votes in the nodelist is used, because a lower number allows two quorate partitions",
    "quorum_dev_poll": "with a quorum device, this is quorum.device.timeout",
    "debug_mask": "use `corolistener debug ROOM LEVEL`",
    "transport": "corosync 3 uses knet, which is unicast",
    "bindnetaddr": "knet uses the addresses in the nodelist",
    "clean_start": "a lost node that may run VMs must always be proven to be down",
}
"""Advice for the administrator about the elements and attributes of cluster.conf that cannot be converted."""
DURATIONS = (
    ("cman", "shutdown_timeout", "control", "shutdown_timeout_ms", 1, 3_600_000),
    ("fence_daemon", "post_join_delay", "fencing", "start_grace_s", 0, 3600),
)
"""The durations to convert. Each row is (cluster.conf element, attribute, settings table, settings key, minimum, maximum)."""
FOR_EVER = "-1"
NODES_MOST = 2000
ELEMENTS_MOST = 20_000
ATTRIBUTES_MOST = 50_000
DEVICE_MOST = 4096
"""The maximum number of characters in the attributes of a <fencedevice>. Each node that uses the device gets a copy."""
CAUSES = (
    ("[\u2018-\u201f]", 'replace the curly quotes with straight quotes (")'),
    ("[\udc80-\udcff]", "save the file as UTF-8"),
    ("\u00a0", "replace the no-break spaces with spaces"),
    (r"&(?!#?\w+;)", "write & as &amp;"),
)
"""Patterns for a line that is not XML, each with the advice for that mistake."""

Values = dict[str, str]


class Converted(NamedTuple):
    """The texts of the two new files, and notes that an administrator must review."""

    corosync: str
    settings: str
    notes: list[str]


@dataclass(slots=True)
class _Work:
    path: str
    root: Element
    document: Document
    notes: list[str] = field(default_factory=list)
    read: set[Element] = field(default_factory=set)
    devices: dict[str | None, Element] = field(default_factory=dict)

    def consume_elements(self, path: str, parent: Element | None = None) -> list[Element]:
        """Return the elements at `path`, and mark them as converted."""
        found = (self.root if parent is None else parent).findall(path)
        self.read.update(found)
        return found

    def consume_attributes(self, path: str, parent: Element | None = None) -> Values:
        """Return the attributes of the first element at `path`; {} if it does not exist."""
        return next((each.attrib for each in self.consume_elements(path, parent)), {})

    def add_conf_sections(self, path: str, *sections: Mapping[str, str]) -> None:
        """Add sections to corosync.conf. Keys with empty values are omitted."""
        above, _, name = path.rpartition(".")
        parent = self.document.sections(above)[-1] if above else self.document.root
        entries = ([pair for pair in values.items() if pair[1]] for values in sections)
        try:
            self.document = add_sections(self.document, parent, name, entries)
        except ConfigError as error:
            raise ConfigError(self.path, 0, error.why) from None

    def pop_number(self, attributes: Values, key: str) -> str:
        """Remove a whole number from `attributes` and return it; '' if the key is missing."""
        text = attributes.pop(key, "").strip()
        if text and not (text.isascii() and text.isdigit() and len(text) <= 16):
            raise ConfigError(self.path, 0, f"{key}: expected a whole number, found {text!r}")
        return text and str(int(text))


def convert(text: bytes | str, path: str) -> Converted:
    """Convert the content of a cluster.conf. Raises ConfigError if the content is invalid, or corosync
    would reject the result."""
    root = _parse_xml(text, path)
    work = _Work(path, root, parse(b""))
    nodes = work.consume_elements("clusternodes/clusternode")
    if root.tag != "cluster" or not nodes:
        raise ConfigError(path, 0, "not a cluster.conf: expected <cluster> with <clusternodes> and <clusternode> in it")
    if len(nodes) > NODES_MOST:
        raise ConfigError(path, 0, f"{len(nodes)} nodes: at most {NODES_MOST} can be converted")
    work.devices = {each.get("name"): each for each in reversed(root.findall("fencedevices/fencedevice"))}
    ids = _assign_node_ids(work, nodes)
    _convert_totem(work)
    links = _convert_links(work, nodes)
    work.add_conf_sections(
        "quorum", {"provider": PROVIDER, "two_node": work.pop_number(work.consume_attributes("cman"), "two_node")}
    )
    _convert_nodelist(work, ids, links)
    _convert_logging(work)
    settings = "\n".join(
        [*_convert_durations(work), *(table for node in nodes for table in _convert_fence_methods(work, node, ids[node]))]
    )
    for problem in problems(work.document):
        if problem.severity is Severity.ERROR:
            raise ConfigError(path, 0, f"corosync cannot use this: {problem.text}")
        if problem.severity is Severity.WARNING:
            work.notes.append(f"corosync.conf:{problem.line}: {problem.text}")
    work.consume_elements("clusternodes")
    work.consume_elements("fencedevices")
    for device in work.consume_elements("fencedevices/fencedevice"):
        device.attrib.clear()  # mark fence devices as converted only after all nodes, which may share them
    notes = dict.fromkeys([*work.notes, *_notes_on_unconverted(work, root)])
    return Converted(decoded(work.document.to_bytes()), settings, list(notes))


def _parse_xml(text: bytes | str, path: str) -> Element:
    bare = text.lstrip()  # XML allows nothing before its declaration, but pasted text often begins with an empty line
    readable = decoded(text) if isinstance(text, bytes) else text
    if readable.count("<") - readable.count("</") > ELEMENTS_MOST or readable.count("=") > ATTRIBUTES_MOST:
        raise ConfigError(path, 0, f"too large: at most {ELEMENTS_MOST} elements and {ATTRIBUTES_MOST} attributes")
    try:
        return fromstring(bare)
    except ParseError as error:
        line = error.position[0] + readable.count("\n", 0, len(text) - len(bare))
        shown = "".join(readable.split("\n", line)[line - 1 : line])
        cause = next((f"; {advice}" for pattern, advice in CAUSES if re.search(pattern, shown)), "")
        raise ConfigError(path, line, f"not XML: {str(error).partition(':')[0]}{cause}") from None
    except (LookupError, ValueError) as error:
        raise ConfigError(path, 1, f"{error}: save the file as UTF-8") from None


def _assign_node_ids(work: _Work, nodes: Sequence[Element]) -> dict[Element, str]:
    """Return the id of each node. Nodes without an id get the lowest free ids, as `ccs_tool addnodeids` would assign them."""
    ids = {node: work.pop_number(node.attrib, "nodeid") for node in nodes}
    taken = set(ids.values())
    free = (str(number) for number in itertools.count(1) if str(number) not in taken)
    for node in nodes:
        if not all(each.get("name") for each in (node, *node.findall("altname"))):
            raise ConfigError(work.path, 0, "each <clusternode> and each <altname> needs a name")
        if not ids[node]:
            ids[node] = next(free)
            work.notes.append(f"{node.get('name')} had no nodeid, and gets {ids[node]}")
    return ids


def _pop_known_keys(attributes: Values, section: str) -> Values:
    """Remove and return the attributes that are also valid keys in the given section of corosync.conf."""
    return {key: attributes.pop(key) for key in list(attributes) if key in KNOWN[section] - OBSOLETE and key[:4] != "rrp_"}


def _convert_totem(work: _Work) -> None:
    cluster = work.root.attrib
    old = work.consume_attributes("totem")
    version = work.pop_number(cluster, "config_version") or "1"
    values = {"version": "2", "cluster_name": cluster.pop("name", ""), "config_version": version}
    values["keyfile"] = keyfile = work.consume_attributes("cman").pop("keyfile", "") or old.pop("keyfile", "")
    if keyfile:
        usual = "as /etc/corosync/authkey, without totem.keyfile, `corolistener config keygen --rotate` can replace it"
        work.notes.append(f"the key file {keyfile} is kept: all nodes need it, with at least 128 bytes; {usual}")
    if old.pop("secauth", "on") not in ("off", "0"):
        values |= {"crypto_cipher": "aes256", "crypto_hash": "sha256"}
        if not keyfile:
            work.notes.append("encryption needs the same key file on all nodes: `corosync-keygen` makes one")
    if (mode := old.pop("rrp_mode", "none")) != "none":
        values["link_mode"] = mode
    if "token" in old:
        values["token_coefficient"] = "0"  # cman's token timeout did not grow with the number of nodes
    else:
        work.notes.append("no token timeout was set: corosync's default of 3 s is shorter than cman's")
    work.add_conf_sections("totem", values | _pop_known_keys(old, "totem"))


def _convert_links(work: _Work, nodes: Sequence[Element]) -> int:
    """Add the ports of the links, and return the number of links."""
    counts = {len(node.findall("altname")) for node in nodes}
    if len(counts) > 1 or max(counts) >= LINKS:
        raise ConfigError(work.path, 0, f"all nodes need the same number of <altname>, at most {LINKS - 1}")
    links = 1 + max(counts)
    for link in range(links):
        if link == 0:
            places = [work.consume_attributes("cman"), work.consume_attributes("cman/multicast")]
        else:
            places = [work.consume_elements("altname", node)[link - 1].attrib for node in nodes]
            places += [work.consume_attributes("cman/altmulticast")] if link == 1 else []
        ports = {work.pop_number(place, "port") for place in places} - {""}
        groups = {place.pop(key, "") for place in places for key in ("mcast", "addr")} - {""}
        if len(ports) > 1 or len(groups) > 1:
            raise ConfigError(work.path, 0, f"link {link} needs one port and one group: {', '.join(sorted(ports | groups))}")
        _convert_link(work, link, "".join(ports), "".join(groups))
    return links


def _convert_link(work: _Work, link: int, old: str, old_group: str) -> None:
    """Add the port of a link. Its <interface> overrides the port `old` and the multicast group that cman's elements give."""
    own = _consume_interface(work, link)
    port = work.pop_number(own, "mcastport")
    if old and port not in ("", old):
        work.notes.append(f"link {link} gets the port {port} of its <interface>, not {old}")
    if port or old:
        work.add_conf_sections("totem.interface", {"linknumber": str(link), "mcastport": port or old})
    if group := own.pop("mcastaddr", "") or old_group:
        work.notes.append(f"link {link} does not need its multicast group {group}: knet sends by unicast")


def _consume_interface(work: _Work, link: int) -> Values:
    """Return the attributes of the link's <interface> in <totem>; {} if it does not exist."""
    for each in work.root.findall("totem/interface"):
        if each not in work.read and each.get("ringnumber", "0").strip() == str(link):
            work.read.add(each)
            each.attrib.pop("ringnumber", None)
            return each.attrib
    return {}


def _convert_nodelist(work: _Work, ids: Mapping[Element, str], links: int) -> None:
    sections = []
    for node, number in ids.items():
        names = [each.attrib.pop("name") for each in (node, *node.findall("altname"))]
        addresses = {f"ring{link}_addr": names[link] for link in range(links)}
        votes = work.pop_number(node.attrib, "votes")
        sections.append({**addresses, "name": names[0], "nodeid": number, "quorum_votes": votes})
    work.add_conf_sections("nodelist", {})
    work.add_conf_sections("nodelist.node", *sections)


def _convert_logging(work: _Work) -> None:
    top = {"to_syslog": "yes"} | _pop_known_keys(work.consume_attributes("logging"), "logging")
    subsystems = []
    for each in [*work.root.findall("logging/logger"), *work.root.findall("logging/logging_daemon[@name='corosync']")]:
        name = each.get("ident") or each.get("subsys")
        if name is not None and name not in SUBSYSTEMS:
            continue
        work.read.add(each)
        for key in ("ident", "subsys", "name"):
            each.attrib.pop(key, None)
        if name is None:
            top |= _pop_known_keys(each.attrib, "logging")
        else:
            subsystems.append({"subsys": name} | _pop_known_keys(each.attrib, "logging.logger_subsys"))
    if top.get("to_logfile") == "yes":
        top.setdefault("logfile", "/var/log/corosync/corosync.log")  # cman had a default log file, but corosync does not
    work.add_conf_sections("logging", top)
    if subsystems:
        work.add_conf_sections("logging.logger_subsys", *subsystems)


def _convert_durations(work: _Work) -> Iterator[str]:
    for element, old, table, new, least, most in DURATIONS:
        attributes = work.consume_attributes(element)
        text = attributes.pop(old) if attributes.get(old) == FOR_EVER else work.pop_number(attributes, old)
        if text:
            value = most if text == FOR_EVER else min(max(int(text), least), most)
            if value != int(text):
                work.notes.append(f"{old} {text} becomes {value}, because {new} must be from {least} to {most}")
            yield f"[{table}]\n{new} = {value}\n"


def _convert_fence_methods(work: _Work, node: Element, number: str) -> Iterator[str]:
    """Yield one `[[fencing.agent]]` TOML table for each device of each fence method of a node.

    The daemon tries the methods in order until one succeeds, just as cman did. The devices of one method become a group.
    """
    work.consume_elements("fence", node)
    for position, method in enumerate(work.consume_elements("fence/method", node), 1):
        which = f"fence method {method.attrib.pop('name', '')!r} of node {number} is left out"
        devices: dict[frozenset[tuple[str, str]], tuple[Values, set[str]]] = {}
        for call in [_consume_agent_options(work, device) for device in work.consume_elements("device", method)]:
            action = call.pop("action", call.pop("option", "reboot")).lower()
            devices.setdefault(frozenset(call.items()), (call, set()))[1].add(action)
        if weak := next((call["agent"] for call, _ in devices.values() if powerless.is_powerless(call["agent"])), ""):
            work.notes.append(f"{which}: {weak} does not switch the node off; use a watchdog, or `fence --confirm`")
        elif any(actions.isdisjoint(("off", "reboot")) for _, actions in devices.values()):
            work.notes.append(f"{which}: one of its devices has neither the action off nor reboot")
        else:
            group = f"node{number}-method{position}" if len(devices) > 1 else ""
            yield from (
                _format_agent_table(number, call, "off" if actions == {"off"} else "on", group)
                for call, actions in devices.values()
            )


def _format_agent_table(number: str, call: Values, then: str, group: str) -> str:
    pairs = [
        f"{key if key.isidentifier() else _quote_toml_string(key)} = {_quote_toml_string(text)}"
        for key, text in call.items()
        if key != "agent"
    ]
    lines = [f"nodes = [{number}]", f"program = {_quote_toml_string(call['agent'])}", f'then = "{then}"']
    lines += [f'group = "{group}"'] if group else []
    return "\n".join(("[[fencing.agent]]", *lines, f"options = {{ {', '.join(pairs)} }}", ""))


def _consume_agent_options(work: _Work, device: Element) -> Values:
    """Return the options that cman passed to the fence agent: the attributes of <fencedevice> and of the node's <device>."""
    name = device.get("name")
    shared = work.devices.get(name)
    if shared is None or not shared.get("agent"):
        raise ConfigError(work.path, 0, f"<device name={name!r}> has no <fencedevice> of this name with an agent")
    if sum(len(key) + len(value) for key, value in shared.attrib.items()) > DEVICE_MOST:
        raise ConfigError(work.path, 0, f"<fencedevice name={name!r}> is too large: at most {DEVICE_MOST} characters")
    call = {key: value for key, value in (shared.attrib | device.attrib).items() if key != "name"}
    device.attrib.clear()
    return call


def _quote_toml_string(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)  # JSON string escapes are also valid in TOML


def _notes_on_unconverted(work: _Work, element: Element) -> Iterator[str]:
    """Yield a note for each attribute and element that no step has converted. The notes omit values, which may be passwords."""
    for key in element.attrib:
        yield f"{key} of <{element.tag}> is left out: {ADVICE.get(key, 'it has no counterpart')}"
    for child in element:
        if child in work.read:
            yield from _notes_on_unconverted(work, child)
        elif any(each.attrib for each in child.iter()):
            names = [child.tag, *(child.attrib[key] for key in ("name", "ident", "subsys") if key in child.attrib)]
            yield f"<{' '.join(names)}> is left out: {ADVICE.get(child.tag, 'it has no counterpart')}"
