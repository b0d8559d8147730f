"""Reads the configuration that xapi writes for its cluster stack. Unknown elements are ignored, as xapi may add some."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from corolistener.core.model.xapi import ExitCode, Pool
from corolistener.coroconf.facts import NodeFacts, read_facts
from corolistener.coroconf.tree import parse
from corolistener.errors import ConfigError, CorolistenerError
from corolistener.host import files
from corolistener.host.corosync_conf import Versions
from corolistener.host.resolver import parse_ip_address, resolve_ring_addresses
from corolistener.ids import NodeId

BYTES_MOST = 1 << 20
HOSTS_MOST = 64
SECONDS_MOST = 86_400
UUID = re.compile(r"([0-9a-f]{8})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{12})")
PARAMETERS = {
    "HeartbeatInterval": "",
    "HeartbeatTimeout": "heartbeat_timeout_s",
    "StateFileInterval": "file_interval_s",
    "StateFileTimeout": "file_timeout_s",
    "HeartbeatWatchdogTimeout": "heartbeat_watchdog_s",
    "StateFileWatchdogTimeout": "file_watchdog_s",
    "BootJoinTimeout": "boot_join_s",
    "EnableJoinTimeout": "enable_join_s",
    "XapiHealthCheckInterval": "check_interval_s",
    "XapiHealthCheckTimeout": "check_timeout_s",
    "XapiRestartAttempts": "restart_attempts",
    "XapiRestartTimeout": "restart_timeout_s",
    "XapiLicenseCheckTimeout": "",
}
"""The field of `Pool` for each parameter; '' if the parameter is only checked."""


class XapiError(CorolistenerError):
    """A call of xapi fails with this exit code."""

    def __init__(self, code: ExitCode, why: str) -> None:
        self.code = code
        super().__init__(why)


class XhadConf(NamedTuple):
    """The content of the file. The nodes in `pool` are 0. `addresses` has the address of each of its hosts."""

    path: str
    pool: Pool
    addresses: tuple[str, ...]


def read_config(path: str) -> XhadConf:
    """Read the file. Raises XapiError."""
    try:
        data, _ = files.read_limited(Path(path), BYTES_MOST)
    except OSError as error:
        raise XapiError(ExitCode.UNREADABLE_CONFIG, f"{files.describe_error(error, Path(path))}; xapi writes it") from None
    try:
        if b"<!ENTITY" in data.replace(b"\0", b""):
            raise ValueError("entities are not allowed")
        return _parse_config(path, ElementTree.fromstring(data))
    except (ElementTree.ParseError, ValueError, LookupError) as error:
        raise XapiError(ExitCode.INVALID_CONFIG, f"{path}: {error}") from None


def _parse_config(path: str, root: Element) -> XhadConf:
    if root.tag != "xhad-config" or root.get("version") != "1.0":
        found = f"<{root.tag[:60]}> with version {root.get('version', '')[:20]!r}"
        raise ValueError(f"expected <xhad-config> with version '1.0', found {found}")
    common = _require_one_child(root, "common-config")
    local = _require_one_child(_require_one_child(root, "local-config"), "localhost")
    hosts = sorted((_parse_uuid_child(each, "HostID"), _parse_host_address(each)) for each in common.findall("host"))
    if not 1 <= len(hosts) <= HOSTS_MOST:
        raise ValueError(f"<common-config> has {len(hosts)} <host>, expected 1 to {HOSTS_MOST}")
    uuids, addresses = zip(*hosts, strict=True)
    for name, values in (("HostID", uuids), ("IPaddress", addresses)):
        if twice := [each for each in values if values.count(each) > 1]:
            raise ValueError(f"<{name}> {twice[0]} is in more than one <host>")
    me = _parse_uuid_child(local, "HostID")
    state_file = _child_text(local, "StateFile")
    if me not in uuids:
        raise ValueError(f"<HostID> {me} of <localhost> is in no <host>")
    if not state_file.startswith("/") or not state_file.isprintable():
        raise ValueError(f"<StateFile>: expected an absolute path, found {state_file[:60]!r}")
    if common.find("UDPport") is not None:
        _parse_number_child(common, "UDPport", 1, 65535)
    interface = local.findtext("HeartbeatPhysicalInterface", "").strip()
    listed = tuple((NodeId(0), each) for each in uuids)
    return XhadConf(
        path,
        Pool(
            _parse_uuid_child(common, "GenerationUUID"), listed, me, state_file, interface, **_parse_timing_parameters(common)
        ),
        addresses,
    )


def _parse_timing_parameters(common: Element) -> dict[str, int]:
    if common.find("parameters") is None:
        return {}
    given = _require_one_child(common, "parameters")
    names = [name for name in PARAMETERS if given.find(name) is not None]
    values = {
        PARAMETERS[name]: _parse_number_child(given, name, int(name != "XapiRestartAttempts"), SECONDS_MOST) for name in names
    }
    return {name: value for name, value in values.items() if name}


def _require_one_child(parent: Element, name: str) -> Element:
    found = parent.findall(name)
    if len(found) != 1:
        raise ValueError(f"<{parent.tag}> has {len(found) or 'no'} <{name}>, expected one")
    return found[0]


def _child_text(parent: Element, name: str) -> str:
    return (_require_one_child(parent, name).text or "").strip()


def _parse_uuid_child(parent: Element, name: str) -> str:
    text = _child_text(parent, name)
    if (found := UUID.fullmatch(text.lower())) is None:
        raise ValueError(f"<{name}> in <{parent.tag}>: expected a UUID, found {text[:60]!r}")
    return "-".join(found.groups())


def _parse_host_address(host: Element) -> str:
    text = _child_text(host, "IPaddress")
    if (found := parse_ip_address(text)) is None:
        raise ValueError(f"<IPaddress> in <host>: expected an IPv4 or IPv6 address, found {text[:60]!r}")
    return str(found)


def _parse_number_child(parent: Element, name: str, least: int, most: int) -> int:
    text = _child_text(parent, name)
    if not (text.isascii() and text.isdigit() and len(text) < 10 and least <= int(text) <= most):
        raise ValueError(f"<{name}>: expected a whole number from {least} to {most}, found {text[:60]!r}")
    return int(text)


def match_addresses_to_nodes(addresses: Sequence[str], nodes: Sequence[NodeFacts]) -> list[NodeId] | None:
    """Return the node that has each address on one of its links; None unless each node has exactly one. May block."""
    known = resolve_ring_addresses(address for node in nodes for address in node.addresses)
    owners = {str(ip): node.nodeid for node in nodes for address in node.addresses for ip in known[address]}
    found = [owners[address] for address in addresses if address in owners]
    return found if len(addresses) == len(set(found)) == len(nodes) else None


def load_pool(path: str, corosync_conf: str) -> Pool:
    """Read the file, and match its hosts with corosync's nodelist. May block. Raises XapiError."""
    conf = read_config(path)
    try:
        nodes = read_facts(parse(Versions(corosync_conf).read_bytes(), corosync_conf)).nodes
    except ConfigError as error:
        raise XapiError(ExitCode.INVALID_CONFIG, f"{error}; `corolistener xapi corosync` writes it") from None
    if (found := match_addresses_to_nodes(conf.addresses, nodes)) is None:
        raise XapiError(
            ExitCode.INVALID_CONFIG, describe_host_mismatch(f"<host> in {path}", conf.addresses, corosync_conf, nodes)
        )
    return replace(conf.pool, hosts=tuple((node, uuid) for node, (_, uuid) in zip(found, conf.pool.hosts, strict=True)))


def describe_host_mismatch(source: str, addresses: Sequence[str], corosync_conf: str, nodes: Sequence[NodeFacts]) -> str:
    """Return the message for hosts that are not the nodes."""
    listed = ", ".join(sorted("/".join(node.addresses) for node in nodes)) or "none"
    mend = "`corolistener node add ADDRESS` and `corolistener node remove NODE` change the nodes"
    return f"the addresses of {source} ({', '.join(sorted(addresses))}) are not those of {corosync_conf} ({listed}): {mend}"
