"""The options of `init`, and the questions that it asks on a terminal for those that are missing."""

import argparse
import contextlib
import ipaddress
import os
import re
import secrets
import socket
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from corolistener.cli.checks.outages import ISOLATION_WATCHDOG_MS
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain, split_nonempty_list
from corolistener.cli.setup import disk, mirroring, qdevice_client, steps
from corolistener.core.model.config import NO_SERVICE
from corolistener.coroconf.addresses import is_loopback
from corolistener.effects.disk.formatting import call_with_timeout
from corolistener.effects.service.probes import network_device_exists
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import storage_probe, systemd, weak_watchdog
from corolistener.host.local_node import devices_with_address, is_arp_answered, own_addresses
from corolistener.host.resolver import resolve_ring_addresses
from corolistener.host.storage_routes import main_local_address
from corolistener.settings import types as kinds
from corolistener.settings.schema import Settings
from corolistener.settings.words import NONE, means_no_value


class Profile(NamedTuple):
    """A value of `--timers`: the example with corosync's timers, and the watchdog's timeout for nodes that can isolate."""

    example: str
    isolation_watchdog_ms: int


TIMERS = {
    "normal": Profile("conf/corosync.conf.example", ISOLATION_WATCHDOG_MS),
    "tuned": Profile("conf/corosync.conf.tuned.example", 5000),
}
CLUSTER = "VMmanager"
BRIDGE = "vmbr0"
MANAGER = "VMmanager's"
LIBVIRT = Path("/etc/libvirt/qemu.conf")
HOST_ONLY = re.compile(r"(virbr|docker|podman|cni-podman|lxcbr|lxdbr|incusbr)\d+|br-[0-9a-f]{12}")
"""The bridges of libvirt and of containers. They have the same address on every host."""
SOFTDOG = {("fencing", "watchdog_module"): "softdog", ("fencing", "weak_watchdogs"): True}
CAVEAT = "softdog is a timer of the kernel: if the kernel hangs and later goes on, a VM can run twice"


def add_arguments(parser: Parser) -> None:
    """Add an option for each interactive prompt of `init`, and the options --dry-run, --yes and --timeout."""
    parser.add_argument("--name", help=f"cluster name (default: {CLUSTER}; with --qdevice, one that no other cluster has)")
    parser.add_argument("--address", metavar="A,...", help="this node's ring addresses, one for each link")
    parser.add_argument("--cloud-ip", metavar="IP/MASK", help="the floating IP address of the master, or 'none'")
    parser.add_argument("--device", metavar="DEV", help="the bridge that gets the cloud IP (default: vmbr0)")
    service = parser.add_mutually_exclusive_group()
    service.add_argument(
        "--unit", help="the systemd unit that runs only on the master (default: VMmanager if it is installed, else 'none')"
    )
    service.add_argument("--hook", metavar="PROGRAM", help="a program that controls the service, instead of a unit")
    timers = "tuned: fail over sooner, with a network for corosync alone; see docs/guide/fencing.md#tuned-timers"
    parser.add_argument("--timers", choices=tuple(TIMERS), help=timers)
    parser.add_argument("--vms", metavar="URI", help="hypervisor whose VMs to manage, such as qemu:///system, or 'none'")
    parser.add_argument("--shared-storage", metavar="S,...", help="with --vms: the storage that every node can access")
    mirror = "with --vms: the local volume group for disks that are mirrored between two hosts"
    parser.add_argument("--mirror", metavar="GROUP", type=mirroring.parse_group_or_none, help=mirror)
    network = "with --mirror: the network for the mirrors' traffic (default: that of the ring)"
    parser.add_argument("--mirror-network", metavar="NETWORK", type=mirroring.parse_network, help=network)
    qdevice = "a third machine with corosync-qnetd, which breaks the ties of two nodes"
    parser.add_argument("--qdevice", metavar="HOST", type=qdevice_client.parse_host_or_none, help=qdevice)
    parser.add_argument(
        "--softdog", action="store_true", help=f"with --vms, use softdog in place of any hardware watchdog; {CAVEAT}"
    )
    heartbeat = "format this device or file as the heartbeat disk, or 'none' (default: a file on the shared storage)"
    parser.add_argument("--disk", metavar="DEVICE", type=disk.parse_device_or_none, help=heartbeat)
    parser.add_argument("--force", action="store_true", help="with --disk: also overwrite a file system or another signature")
    steps.add_common_options(parser)


class Wanted(NamedTuple):
    """The values that the user has given to `init`. `settings` maps (table, key) to a shared setting.

    `slow`: why their NFS server allows no isolation, or ''.
    """

    cluster: str
    addresses: tuple[str, ...]
    timers: str
    settings: Mapping[tuple[str, str], Any]
    slow: str = ""


def read_or_prompt(args: argparse.Namespace, found: Settings) -> Wanted:
    """Read the options. On a terminal, prompt for missing values. Raises RequestRefused for an unusable value."""
    asks = session.is_interactive() and not args.yes

    def option_or_prompt(name: str, question: str, usual: str) -> str:
        given = getattr(args, name)
        if given is None and asks:
            given = steps.prompt(f"{question} [{usual}]: ")
        return NONE if given and means_no_value(given) and name != "name" else str(given or usual)

    manager = os.path.exists(found.vmmgr.mgrctl)
    cluster = option_or_prompt("name", "Name of the cluster", _default_cluster_name(args, asks and not manager))
    storages = parse_storages(args.shared_storage or NONE) or found.vms.shared_storage
    trigger_automounts(storages)
    usual = _default_ring_address(args.device or BRIDGE, storages)
    addresses = _parse_ring_addresses(
        option_or_prompt("address", "Ring address of this node, or a comma-separated list, one per link", usual)
    )
    vms = _ask_vm_settings(args, option_or_prompt, "qemu:///system" if asks and LIBVIRT.exists() else "none")
    vms |= mirroring.needed_shared_settings(args, found, vms)
    softdog = _ask_softdog_settings(args, found, vms, asks)
    ip = option_or_prompt("cloud_ip", "Cloud IP that follows the master, with its mask, e.g. 192.0.2.10/24", "none")
    cloud = {} if ip == "none" else _cloud_ip_settings(ip, option_or_prompt("device", "Bridge for the cloud IP", BRIDGE))
    if args.device and not cloud and args.device not in devices_with_address(addresses[0]):
        complain(f"--device {args.device} is not used, because there is no --cloud-ip")
    service = _ask_service_settings(args, found, option_or_prompt, MANAGER if manager else NO_SERVICE)
    timers = option_or_prompt("timers", "Timers: normal, or tuned to notice a lost node faster", "normal")
    if timers not in TIMERS:
        raise RequestRefused("bad-request", f"timers: expected one of {', '.join(TIMERS)}, found {timers!r}")
    return Wanted(cluster, addresses, timers, {**cloud, **service, **vms, **softdog})


def _default_cluster_name(args: argparse.Namespace, plain: bool) -> str:
    if args.qdevice:  # qnetd tells its clusters apart only by their names, and host names repeat
        return f"cluster-{socket.gethostname().partition('.')[0]}-{secrets.token_hex(3)}"
    return "cluster" if plain else CLUSTER


def _ask_service_settings(
    args: argparse.Namespace, found: Settings, answer: Callable[[str, str, str], str], usual: str
) -> dict[tuple[str, str], Any]:
    if args.hook is not None and not means_no_value(args.hook):
        return {("service", "hook"): str(Path(args.hook).absolute())}
    if args.unit is None and (found.service.unit or "service.hook" in found.lines):
        return {}
    return _unit_setting(answer("unit", "systemd unit that runs only on the master", usual))


def _unit_setting(text: str) -> dict[tuple[str, str], Any]:
    """Return the setting for the service. Raises RequestRefused if the text is not the name of a unit."""
    if text == MANAGER:
        return {}
    try:
        unit = str(kinds.SERVICE_UNIT.accept(text))
    except ValueError:
        raise RequestRefused("bad-request", f"--unit: expected {kinds.SERVICE_UNIT.expected}, found {text!r}") from None
    if unit != NO_SERVICE and not systemd.knows_unit(unit):
        complain(f"this machine has no unit {unit} yet: install it on every node, because a master needs it")
    return {("service", "unit"): text}


def _ask_vm_settings(
    args: argparse.Namespace, answer: Callable[[str, str, str], str], usual: str = "none"
) -> dict[tuple[str, str], Any]:
    uri = answer("vms", "Hypervisor whose VMs the cluster manages, e.g. qemu:///system, or none", usual)
    if uri == "none":
        if args.shared_storage:
            raise RequestRefused("bad-request", "--shared-storage needs --vms, the hypervisor")
        return {}
    storage = answer("shared_storage", "Storage shared by all nodes, e.g. /srv/vms, comma-separated", "none")
    listed = parse_storages(storage)
    return {("vms", "uri"): uri, ("vms", "shared_storage"): listed, ("vms", "return_after_maintenance"): True}


def parse_storages(text: str) -> list[str]:
    try:
        return kinds.parse_storage_list(text)
    except ValueError as error:
        raise RequestRefused("bad-request", f"--shared-storage: {error}") from None


def trigger_automounts(storages: Iterable[str]) -> None:
    """Have the automounts among the storages mounted, because only then are their servers and options known."""
    for path in storages:
        if path.startswith("/") and storage_probe.mount_of(path).idle:
            with contextlib.suppress(EffectError):  # a server that is away may return
                call_with_timeout(path, partial(storage_probe.resolve_and_automount, path))


def _ask_softdog_settings(
    args: argparse.Namespace, found: Settings, vms: Mapping[tuple[str, str], Any], asks: bool
) -> dict[tuple[str, str], Any]:
    """Return the settings for softdog if the user wants it. It is offered only on real hardware without a watchdog."""
    if not vms and found.vms.uri is None:
        if args.softdog:
            raise RequestRefused("bad-request", "--softdog needs --vms, the hypervisor")
        return {}
    lacks = found.fencing.watchdog != "off" and not os.path.exists(found.fencing.watchdog_device)
    if args.softdog or not (asks and lacks) or weak_watchdog.virtual():
        return dict(SOFTDOG) if args.softdog else {}
    print("This machine has no watchdog. Without a watchdog or fence agents, the VMs of a dead node wait for an operator.")
    print(f"Proxmox uses softdog in that case. But {CAVEAT}.")
    return dict(SOFTDOG) if session.is_agreed("Use softdog?") else {}


def _default_ring_address(device: str, storages: Iterable[str]) -> str:
    """Return the default ring address: that of the bridge `device`, or else that of the route to the storage or the world.

    Without such a route, return the lowest address that may lead to other machines, or "".
    """
    own = sorted(
        (each for each in own_addresses() if not (each.is_loopback or each.is_link_local)),
        key=lambda each: (each.version, each),
    )
    devices = {str(each): devices_with_address(str(each)) for each in own}
    bridged = [address for address, names in devices.items() if device in names]
    if bridged:
        return bridged[0]
    outward = (address for address, names in devices.items() if not any(map(HOST_ONLY.fullmatch, names)))
    return main_local_address(storages) or next(outward, "") or next(iter(devices), "")


def _parse_ring_addresses(text: str) -> tuple[str, ...]:
    """Parse and check a comma-separated list of this machine's ring addresses. Raises RequestRefused.

    Host names are resolved to IP addresses, so that corosync needs no name server.
    """
    given = split_nonempty_list(text)
    found = resolve_ring_addresses(given)
    own = own_addresses()
    for name in given:
        shown = ", ".join(sorted(map(str, found[name]))) or "no address"
        if not found[name] & own:
            here = ", ".join(sorted(str(each) for each in own if not (each.is_loopback or each.is_link_local)))
            raise RequestRefused(
                "bad-address",
                f"{name!r} is {shown}, which is not an address of this machine; its addresses are {here or 'none'}",
            )
        if any(is_loopback(str(each)) for each in found[name]):
            raise RequestRefused("bad-address", f"{name!r} is {shown}, which other nodes cannot reach: give --address")
    return tuple(str(min(found[name] & own, key=str)) for name in given)


def _cloud_ip_settings(text: str, device: str) -> dict[tuple[str, str], Any]:
    """Return the settings for the cloud IP. Raises RequestRefused if the address is invalid or in use, or
    `device` is missing."""
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        interface = None
    if interface is None or "/" not in text:
        raise RequestRefused("bad-request", f"cloud IP: expected an address with its mask, e.g. 192.0.2.10/24, found {text!r}")
    ip = str(interface.ip)
    if not network_device_exists(device):
        raise RequestRefused(
            "no-device", f"there is no device {device} here for the cloud IP: create it, or choose another with --device"
        )
    if taken := devices_with_address(ip):
        raise RequestRefused(
            "address-in-use", f"{ip} is on {taken[0]}: remove it from the network settings; corolistener will assign it"
        )
    if is_arp_answered(ip):
        raise RequestRefused(
            "address-in-use", f"another machine has {ip}: choose a free address, or remove it from that machine"
        )
    return {("cloud", "ip"): ip, ("cloud", "device"): device, ("cloud", "mask"): str(interface.network.prefixlen)}


def new_vm_settings(args: argparse.Namespace, found: Settings) -> dict[tuple[str, str], Any]:
    """Return the settings for VMs that the options give and the cluster lacks."""
    lacks = found.vms.uri is None or not found.vms.shared_storage
    vms = _ask_vm_settings(args, lambda name, *_: getattr(args, name) or "none") if lacks else {}
    if found.vms.uri is not None and not vms.get(("vms", "shared_storage")):
        vms = {}
    return vms | (_ask_softdog_settings(args, found, vms, asks=False) if found.fencing.watchdog_module is None else {})
