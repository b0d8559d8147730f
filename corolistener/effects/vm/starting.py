"""What a VM starts from: its newest definition, adapted to this node, and no saved memory (safety rule 15). Blocks.

Saved memory contains the instance's label. While the placement has the same generation, the VM counts as stopped by its user.
If the placement is newer, the memory is older than the disks, and the node deletes it. An image without a label is never
deleted, and the VM is not started beside it.
"""

import errno
import ipaddress
import re
import socket
from collections.abc import Callable, Mapping

from corolistener.core.model import origin
from corolistener.core.model.vm import Vm
from corolistener.core.protocol import commands
from corolistener.effects.vm import domain_xml
from corolistener.effects.vm.connections import Domain, Lines
from corolistener.effects.vm.inspection import DEFINITION, find_domain, saved_memory_generation
from corolistener.effects.vm.needs import can_listen_on
from corolistener.effects.vm.newer_defaults import without_newer_defaults
from corolistener.errors import EffectError
from corolistener.ids import NodeId, VmName

GRAPHICS = re.compile(r"<graphics\b(?=[^<>]*\sautoport='no')[^<>]*>")
PORT = re.compile(r"\s(?:port|tlsPort)='([0-9]{1,5})'")
LISTEN = re.compile(r"\slisten='([^']+)'")
ADDRESS = re.compile(r"(<graphics\s[^<>]*?\blisten='|<listen\s[^<>]*?\baddress=')([^']+)")

Text = Callable[[VmName, str], bytes]


def read_canonical_definition(domain: Domain) -> bytes:
    """Return a domain's definition in canonical form."""
    return domain_xml.canonical_definition(domain.XMLDesc(DEFINITION))


def choose_definition(domain: Domain | None, vm: Vm, text: Text, own: bool) -> tuple[bytes, str]:
    """Return the text that must be defined (empty to keep the present definition), and why the VM must not start, or ''.

    `own` is True on the VM's origin. Raises EffectError if the ledger's definition is needed and missing.
    """
    if domain is not None and own:
        return b"", ""
    if domain is not None and vm.definition in ("", domain_xml.definition_checksum(here := read_canonical_definition(domain))):
        return b"", _why_disks_are_outdated(vm, here)
    try:
        found = text(vm.name, vm.definition) if vm.definition else b""
    except (LookupError, OSError) as error:
        raise EffectError("StartVm", f"its definition {vm.definition[:12]} cannot be read here: {error}") from error
    if not found:
        why = f"its definition {vm.definition[:12]} is not here" if vm.definition else "it is not defined here"
        raise EffectError("StartVm", why)
    # 0.8.0 has stored what a newer libvirt adds.
    return without_newer_defaults(found.decode()).encode(), _why_disks_are_outdated(vm, found)


def _why_disks_are_outdated(vm: Vm, text: bytes) -> str:
    """Return why the VM must not start from its stored definition `text`, or ''."""
    found = origin.valid_origin_of(vm)
    if found is None or found.disks in ("", domain_xml.disk_set_fingerprint(domain_xml.parse_content(text.decode()).data)):
        return ""
    force = commands.vm_command("start --force", vm.name)
    return f"it last had other disks, on node {found.node}: define it there, or `{force}` starts it from the older disks"


def saved_memory_refusal(vm: Vm, me: NodeId) -> str:
    """Return why a VM does not start while this node has saved memory that is not known to be outdated."""
    use, remove = (commands.virsh_command(verb, vm.name) for verb in ("start", "managedsave-remove"))
    if origin.is_elsewhere(vm, me):
        return f"its memory was saved here, and may be older than its disks: `{remove}` discards it"
    return f"its memory was saved here: `{use}` continues with it, `{remove}` discards it"


def discard_outdated_memory(domain: Domain, generation: int) -> str:
    """Remove the VM's saved memory if it is from before `generation`. Returns the reason, or '' if nothing was removed."""
    if not 0 < (old := saved_memory_generation(domain)) < generation:
        return ""
    domain.managedSaveRemove()
    return f"the saved memory is from generation {old}, and the VM has been started since then"


def discard_outdated_memory_by_name(lines: Lines, name: VmName, generation: int) -> str:
    """Like `discard_outdated_memory`, for a VM that is given by its name."""
    with lines.borrow_connection() as connection:
        domain = find_domain(connection, name)
        return "" if domain is None or domain.isActive() else discard_outdated_memory(domain, generation)


def local_console_replacements(xml: str) -> dict[str, str]:
    """Return a replacement for each console address that this node lacks.

    It is this node's address in the same network, or else the loopback address: a console is never opened to another network.
    """
    foreign = (each for each in domain_xml.parse_content(xml).consoles if not can_listen_on(each))
    return {each: _own_address_in_same_network(each) or loopback_address_like(each) for each in foreign}


def target_console_replacements(xml: str, theirs: tuple[str, ...]) -> dict[str, str]:
    """Return a replacement for each console address that is in the same network as one of a migration target's addresses."""
    pairs = {_own_address_in_same_network(each): each for each in map(_resolve_or_empty, filter(None, theirs)) if each}
    return {each: pairs[each] for each in domain_xml.parse_content(xml).consoles if each in pairs}


def loopback_address_like(address: str) -> str:
    """Return the loopback address of the same family."""
    return "::1" if ":" in address else "127.0.0.1"


def with_console_addresses(xml: str, moved: Mapping[str, str]) -> str:
    """Return the XML with these console addresses replaced."""
    return ADDRESS.sub(lambda found: found[1] + moved.get(found[2], found[2]), xml)


def _resolve_or_empty(host: str) -> str:
    try:
        return str(socket.getaddrinfo(host, None)[0][4][0])
    except OSError:
        return ""


def _own_address_in_same_network(address: str) -> str:
    """Return this node's address in the network of `address`; '' if only a router leads there. Sends nothing."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
            probe.connect((address, 9))
            own: str = probe.getsockname()[0]
    except OSError:
        return ""
    # IPv6 ignores SO_DONTROUTE.
    return own if ":" not in own or ipaddress.ip_address(own) in ipaddress.ip_network((address, 64), strict=False) else ""


def _is_port_in_use(address: str, port: int) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address, port))
    except (OSError, OverflowError) as error:
        return isinstance(error, OSError) and error.errno == errno.EADDRINUSE
    return False


def with_free_ports(xml: str, in_use: Callable[[str, int], bool] = _is_port_in_use) -> tuple[str, list[str]]:
    """Let libvirt choose the port of each console whose fixed port is in use. Returns the XML and these ports."""
    taken: list[str] = []

    def with_autoport_if_taken(tag: re.Match[str]) -> str:
        address = found[1] if (found := LISTEN.search(tag[0])) else "127.0.0.1"
        ports = [port for port in PORT.findall(tag[0]) if in_use(address, int(port))]
        taken.extend(ports)
        return PORT.sub("", tag[0]).replace("autoport='no'", "autoport='yes'") if ports else tag[0]

    return GRAPHICS.sub(with_autoport_if_taken, xml), taken
