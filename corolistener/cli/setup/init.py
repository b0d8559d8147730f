"""Make this machine the first node of a new cluster, and show how other nodes can join.

On a terminal, the user is asked for missing options. If this machine is already in a cluster, no file is changed, and the join
command for the other nodes is shown again.
"""

import argparse
import ipaddress
import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from corolistener.cli.checks import outages
from corolistener.cli.checks.ring import CONSENSUS_PERCENT
from corolistener.cli.common.parser import Parser
from corolistener.cli.setup import disk, steps
from corolistener.confchange.apply import config_id
from corolistener.coroconf.addresses import is_loopback
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.first import first_file
from corolistener.coroconf.tree import parse
from corolistener.effects.disk.formatting import Formatting
from corolistener.effects.keys import keys
from corolistener.effects.peer.settings_files import shared_of
from corolistener.effects.service.probes import exists
from corolistener.errors import RequestRefused
from corolistener.host import systemd
from corolistener.host.corosync_conf import Versions
from corolistener.host.local_node import answered, devices_with, node_here, own_addresses
from corolistener.host.resolver import resolved
from corolistener.host.storage_routes import shares_link
from corolistener.settings.schema import Settings, shipped

TIMERS = {"normal": "conf/corosync.conf.example", "tuned": "conf/corosync.conf.tuned.example"}
CLUSTER = "VMmanager"
WATCHDOG, ONE_LINK_MS = ("fencing", "watchdog_timeout_ms"), 120_000


def arguments(parser: Parser) -> None:
    """Add an option for each interactive prompt of `init`, and the options --dry-run, --yes and --timeout."""
    parser.add_argument("--name", help=f"cluster name (default: {CLUSTER})")
    parser.add_argument("--address", metavar="A,...", help="this node's ring addresses, one for each link")
    parser.add_argument("--cloud-ip", metavar="IP/MASK", help="the floating IP address of the master, or 'none'")
    parser.add_argument("--device", metavar="DEV", help="the bridge that gets the cloud IP (default: vmbr0)")
    service = parser.add_mutually_exclusive_group()
    service.add_argument("--unit", help="the systemd unit of the service that runs only on the master")
    service.add_argument("--hook", metavar="PROGRAM", help="a program that controls the service (default: the VMmanager hook)")
    parser.add_argument("--timers", choices=tuple(TIMERS), help="tuned: detect a lost node in 0.2 s, not 2 s; see fencing.md")
    parser.add_argument("--vms", metavar="URI", help="hypervisor whose VMs to manage, such as qemu:///system, or 'none'")
    parser.add_argument("--shared-storage", metavar="S,...", help="with --vms: the storage that every node can access")
    heartbeat = "format this device or file as the heartbeat disk, or 'none' (default: a file on the shared storage)"
    parser.add_argument("--disk", metavar="DEVICE", type=disk.device_or_none, help=heartbeat)
    parser.add_argument("--force", action="store_true", help="with --disk: also overwrite a file system or another signature")
    steps.arguments(parser)


class Wanted(NamedTuple):
    """The values that the user has given to `init`. `settings` maps (table, key) to a shared setting."""

    cluster: str
    addresses: tuple[str, ...]
    timers: str
    settings: Mapping[tuple[str, str], Any]


def run(args: argparse.Namespace) -> int:
    """Create a new cluster on this machine, and return the exit status.

    Raises RequestRefused, ConfigError, EffectError. A failed setup leaves this machine unchanged.
    """
    found = steps.settings(args)
    conf = Path(found.cluster.corosync_conf)
    present = steps.cluster_here(conf)
    if present is not None:
        return _again(args, found, present)
    steps.corosync_version()
    wanted = _with_watchdog(_wanted(args), found)
    example = Path(shipped(TIMERS[wanted.timers])).read_bytes()
    text = first_file(example, wanted.cluster, socket.gethostname(), wanted.addresses, str(conf), nodeid=1)
    with disk.for_init(args, found, wanted.settings.get(("vms", "shared_storage"), ())) as (formatting, plan):
        if formatting is not None:
            wanted = wanted._replace(settings={**wanted.settings, ("disk", "device"): formatting.path})
        new_settings = steps.shared_text(args, wanted.settings)
        plan += [*_plan(args, conf, wanted, found), *_outages(wanted, found, read_facts(parse(text)))]
        if not steps.confirmed(args, plan):
            return 0 if args.dry_run else 1
        replaced = [steps.settings_file(args), shared_of(steps.settings_file(args)), keys.AUTHKEY, conf]
        if formatting is not None and formatting.new:
            replaced.append(Path(formatting.path))
        steps.carry_out(args, lambda: _write(args, conf, text, new_settings, formatting), replaced)
    return _finish(args, read_facts(parse(text)))


def _with_watchdog(wanted: Wanted, found: Settings) -> Wanted:
    """Add a watchdog timeout that outlasts the reboot of a switch, if that takes ring and storage together.

    A node is reset in such an outage, because it cannot confirm the suspension of its VMs. A timeout of the user's stays.
    """
    storages = wanted.settings.get(("vms", "shared_storage"), found.vms.shared_storage)
    if ".".join(WATCHDOG) in found.lines or len(wanted.addresses) > 1 or not shares_link(storages, wanted.addresses[0]):
        return wanted
    return wanted._replace(settings={**wanted.settings, WATCHDOG: ONE_LINK_MS})


def _outages(wanted: Wanted, found: Settings, facts: Facts) -> list[str]:
    """Return the part of the plan that says what the watchdog's timeout means for VMs."""
    given, token_ms = wanted.settings, facts.effective_token_ms
    if ("vms", "uri") not in given:
        return []
    settings = replace(
        found.with_least_lease(),
        vms=replace(found.vms, uri=given["vms", "uri"], shared_storage=tuple(given["vms", "shared_storage"])),
        disk=replace(found.disk, device=given.get(("disk", "device"), found.disk.device)),
    )
    timeout_ms = given.get(WATCHDOG, found.fencing.watchdog_timeout_ms)
    settings = replace(settings, fencing=replace(settings.fencing, watchdog_timeout_ms=timeout_ms))
    figures = outages.expected(settings, settings.timing(token_ms, token_ms * CONSENSUS_PERCENT // 100))
    why = ", because the storage is reached through the ring's only link" if WATCHDOG in given else ""
    return [f"use watchdogs with a timeout of {timeout_ms / 1000:g} s{why}", *(f"  {it}" for it in outages.sentences(figures))]


def _again(args: argparse.Namespace, found: Settings, present: Facts) -> int:
    """Handle a machine that is already in a cluster: start the stopped units, and print the join command."""
    if node_here(present.nodes) is None or args.name not in (None, present.cluster_name):
        raise steps.other_cluster(Path(found.cluster.corosync_conf), present)
    if not steps.set_up(args, found):
        why = f"this machine is in cluster {present.cluster_name}, but corolistener is not set up"
        raise RequestRefused("no-settings", f"{why}: `corolistener import` takes it over")
    if args.disk not in (None, disk.NONE) and disk.named(args.disk, found.disk.device) != found.disk.device:
        why = f"this machine is in cluster {present.cluster_name} already"
        raise RequestRefused("exists", f"{why}: `corolistener disk format {args.disk}` adds a heartbeat disk")
    print(f"this machine is in cluster {present.cluster_name} already: no file is changed")
    if args.dry_run:
        return 0
    if systemd.systemd():
        systemd.restart(only_start=True)
    return _finish(args, present)


def _finish(args: argparse.Namespace, facts: Facts) -> int:
    """Wait until this node is a member, and print the join command for the other nodes."""
    me = node_here(facts.nodes)
    assert me is not None, "the caller has checked that this machine is in the nodelist"
    if status := steps.wait(args, facts.cluster_name, me, others=False):
        return status
    steps.tell_join(args)
    return 0


# -- collecting the user's answers


def _wanted(args: argparse.Namespace) -> Wanted:
    """Read the options. On a terminal, prompt for missing values. Raises RequestRefused for an unusable value."""
    asks = steps.terminal() and not args.yes

    def answer(name: str, question: str, usual: str) -> str:
        given = getattr(args, name)
        if given is None and asks:
            given = steps.prompt(f"{question} [{usual}]: ")
        return str(given or usual)

    cluster = answer("name", "Name of the cluster", CLUSTER)
    device = answer("device", "Bridge for the cloud IP", "vmbr0")
    addresses = _ring(answer("address", "Ring address of this node, or a comma-separated list, one per link", _usual(device)))
    cloud = _cloud(answer("cloud_ip", "Cloud IP with its mask, e.g. 192.0.2.10/24", "none"), device)
    service = {} if args.hook is None else {("service", "hook"): str(Path(args.hook).absolute())}
    if (
        args.hook is None
        and (unit := answer("unit", "systemd unit of the service on the master", "VMmanager's")) != "VMmanager's"
    ):
        service = {("service", "unit"): unit}
    timers = answer("timers", "Timers: normal, or tuned to notice a lost node faster", "normal")
    if timers not in TIMERS:
        raise RequestRefused("bad-request", f"timers: expected one of {', '.join(TIMERS)}, found {timers!r}")
    return Wanted(cluster, addresses, timers, {**cloud, **service, **_vms(args, answer)})


def _vms(args: argparse.Namespace, answer: Callable[[str, str, str], str]) -> dict[tuple[str, str], Any]:
    uri = answer("vms", "Hypervisor whose VMs the cluster manages, e.g. qemu:///system", "none")
    if uri == "none":
        if args.shared_storage:
            raise RequestRefused("bad-request", "--shared-storage needs --vms, the hypervisor")
        return {}
    storage = answer("shared_storage", "Storage shared by all nodes, comma-separated", "none")
    listed = [] if storage == "none" else [each.strip() for each in storage.split(",")]
    return {("vms", "uri"): uri, ("vms", "shared_storage"): listed, ("vms", "return_after_maintenance"): True}


def _usual(device: str) -> str:
    """Return the default ring address: the first address of the bridge `device`, or else this machine's first address.

    Return "" if there is no address.
    """
    own = sorted(
        (each for each in own_addresses() if not (each.is_loopback or each.is_link_local)),
        key=lambda each: (each.version, each),
    )
    return str(next((each for each in own if device in devices_with(str(each))), own[0] if own else ""))


def _ring(text: str) -> tuple[str, ...]:
    """Parse and check a comma-separated list of this machine's ring addresses. Raises RequestRefused.

    Host names are resolved to IP addresses, so that corosync needs no name server.
    """
    given = [each.strip() for each in text.split(",")]
    found, own = resolved(given), own_addresses()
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


def _cloud(text: str, device: str) -> dict[tuple[str, str], Any]:
    """Return the settings for the cloud IP. Raises RequestRefused if the address is invalid or in use, or
    `device` is missing."""
    if text == "none":
        return {}
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        interface = None
    if interface is None or "/" not in text:
        raise RequestRefused("bad-request", f"cloud IP: expected an address with its mask, e.g. 192.0.2.10/24, found {text!r}")
    ip = str(interface.ip)
    if not exists(device):
        raise RequestRefused(
            "no-device", f"there is no device {device} here for the cloud IP: create it, or choose another with --device"
        )
    if taken := devices_with(ip):
        raise RequestRefused(
            "address-in-use", f"{ip} is on {taken[0]}: remove it from the network settings; corolistener will assign it"
        )
    if answered(ip):
        raise RequestRefused(
            "address-in-use", f"another machine has {ip}: choose a free address, or remove it from that machine"
        )
    return {("cloud", "ip"): ip, ("cloud", "device"): device, ("cloud", "mask"): str(interface.network.prefixlen)}


# -- writing the configuration files


def _plan(args: argparse.Namespace, conf: Path, wanted: Wanted, found: Settings) -> Sequence[str]:
    values = {key: " and ".join(value) if isinstance(value, list) else value for (_, key), value in wanted.settings.items()}
    values = {key: "true" if value is True else value for key, value in values.items()}
    path, shown = steps.settings_file(args), ", ".join(f"{key} {value or 'none'}" for key, value in values.items())
    before = " (the distribution's default file is kept as a backup)" if conf.exists() else ""
    return [
        f"keep {path}" if path.exists() else f"write {path}: defaults",
        *([f"write the shared settings, {shared_of(path)}: {shown}"] if shown else []),
        f"keep the key {keys.AUTHKEY}" if keys.AUTHKEY.exists() else f"make the key {keys.AUTHKEY}",
        f"write {conf}{before}: cluster {wanted.cluster}, this node at {', '.join(wanted.addresses)}, {wanted.timers} timers",
        *steps.start_plan(wanted.settings.get(("vms", "uri"), found.vms.uri)),
    ]


def _write(
    args: argparse.Namespace, conf: Path, text: bytes, new_settings: bytes | None, formatting: Formatting | None
) -> None:
    steps.write_settings(args, new_settings)
    if not keys.AUTHKEY.exists():
        keys.keygen(keys.AUTHKEY)
        print(f"wrote {keys.AUTHKEY}")
    me = read_facts(parse(text)).nodes[0].nodeid
    kept = dict(Versions(conf).install(config_id(text), text, me, force=True)).get("kept")
    print(f"wrote {conf}" + (f"; the earlier file is {kept}" if kept else ""))
    if formatting is not None:  # last, because this cannot be rolled back
        formatting.write(Versions(conf).load()[0])
        print(f"formatted {formatting.path}")
