"""The options of a second `init` that differ from the cluster which this machine is in. None is ignored in silence."""

import argparse
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from corolistener.cli.common.parser import complain, split_nonempty_list
from corolistener.cli.setup import steps
from corolistener.cli.setup.init_options import TIMERS, parse_storages
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.tree import parse
from corolistener.errors import RequestRefused
from corolistener.host.local_node import find_own_node_id
from corolistener.host.resolver import resolve_ring_addresses
from corolistener.settings.schema import Settings, shipped_file_path
from corolistener.settings.words import NONE


def warn_of_ignored_options(
    args: argparse.Namespace, found: Settings, facts: Facts, added: Mapping[tuple[str, str], Any]
) -> None:
    """Warn about each option that has no effect. `added` are the settings that the caller handles. Raises RequestRefused."""
    if args.address:
        warn_of_other_address(args.address, facts)
    for option, key, present in _differing_options(args, found):
        if key not in added:
            mend = f"`corolistener settings set {'.'.join(key)}=VALUE` changes that"
            complain(f"{option} is not applied, because the cluster exists and has {present}: {mend}")
    if args.timers and args.timers != profile_in_force(facts):
        complain("--timers is not applied, because the cluster exists: see docs/guide/fencing.md#tuned-timers")
    if args.qdevice and not facts.qdevice:
        mend = f"with two nodes, `corolistener config qdevice {args.qdevice} --no-tls` adds it"
        complain(f"--qdevice is not applied, because the cluster exists: {mend}")
    elif args.qdevice and args.qdevice != steps.read_corosync_conf(args).get("quorum.device.net.host"):
        mend = f"`corolistener config qdevice {args.qdevice} --no-tls` replaces it"
        complain(f"--qdevice is not applied, because the cluster has another device: {mend}")
    if args.force and args.disk is None:
        complain("--force is not used, because there is no --disk")


def warn_of_other_address(text: str, facts: Facts) -> None:
    """Warn if --address differs from this node's ring addresses. A first node is refused another address, because the printed
    `join` would use the wrong network."""
    me = find_own_node_id(facts.nodes)
    present = next(node.addresses for node in facts.nodes if node.nodeid == me)
    given = split_nonempty_list(text)
    ips = resolve_ring_addresses([*given, *present])
    if all(any(ips[each] & ips[own] for own in present) for each in given):
        return
    why = f"--address is not applied, because this node is in the ring with {', '.join(present)}"
    if len(facts.nodes) == 1:
        move = "to change the address, run `corolistener leave --forget`, which lets the VMs run on, and then `init` again"
        raise RequestRefused("exists", f"{why}: repeat the command without --address to keep that; {move}")
    complain(f"{why}: `corolistener node edit NODE --address ADDRESS` changes that")


def _differing_options(args: argparse.Namespace, found: Settings) -> Iterator[tuple[str, tuple[str, str], str]]:
    """Yield each option that differs from its setting, with the setting's key and value."""
    cloud = found.address
    storages = args.shared_storage and ",".join(parse_storages(args.shared_storage))
    declared = [each for each in found.vms.shared_storage if not (args.mirror and found.vms.is_mirror_storage(each))]
    rows = (
        ("--cloud-ip", args.cloud_ip, ("cloud", "ip"), cloud and f"{cloud.ip}/{cloud.prefix}"),
        ("--device", args.device, ("cloud", "device"), found.cloud.device),
        ("--unit", args.unit, ("service", "unit"), found.service.unit),
        ("--hook", args.hook, ("service", "hook"), found.service.hook),
        ("--vms", args.vms, ("vms", "uri"), found.vms.uri),
        ("--shared-storage", storages, ("vms", "shared_storage"), ",".join(declared)),
        ("--mirror-network", args.mirror_network, ("vms", "mirror_network"), found.vms.mirror_network),
        ("--softdog", "softdog" if args.softdog else None, ("fencing", "watchdog_module"), found.fencing.watchdog_module),
        ("--disk", NONE if args.disk == NONE else None, ("disk", "device"), found.disk.device),
    )
    for option, given, key, value in rows:
        present = str(value or NONE)
        if given is not None and present not in (given or NONE, f"{given}.service"):
            yield option, key, present


def profile_in_force(facts: Facts) -> str:
    """Return the value of `--timers` whose token the cluster has, or ''."""
    for name, profile in TIMERS.items():
        example = read_facts(parse(Path(shipped_file_path(profile.example)).read_bytes()))
        if example.effective_token_ms == facts.effective_token_ms:
            return name
    return ""
