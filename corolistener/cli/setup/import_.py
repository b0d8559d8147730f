"""Set up corolistener on the existing corosync cluster of this machine, and show how to set up the other nodes.

corosync keeps running. Once corolistener runs on all nodes, one transaction updates corosync.conf on all of them. If the file
lacks lines without which corosync 3 has no quorum, they are added first, and corosync is restarted.
"""

# A restart of corosync would stop Pacemaker, or reset a Proxmox node. A change on one node with `corosync-cfgtool -R` would
# make the versions differ, and corosync exit.

import argparse
import contextlib
import socket
from collections.abc import Sequence
from pathlib import Path

from corolistener.answers.status import Status
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain
from corolistener.cli.common.waiting import Seen
from corolistener.cli.hooks import vmmanager_link
from corolistener.cli.setup import edits, steps
from corolistener.client import ClientError
from corolistener.confchange.reading import config_id
from corolistener.coroconf.facts import Facts
from corolistener.coroconf.imported import imported, startable
from corolistener.coroconf.tree import Document, parse
from corolistener.effects.keys import keys
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.host.local_node import find_own_node_id
from corolistener.host.other_managers import find_rivals, pacemaker_addresses
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings
from corolistener.text import vm_text

PROXMOX = Path("/etc/pve/corosync.conf")
"""Proxmox's copy of corosync.conf. Proxmox overwrites corosync.conf with this copy if the copy's version is equal or higher."""
AGAIN = "run `corolistener import` again to continue"


def add_arguments(parser: Parser) -> None:
    """Add the arguments --dry-run, --yes, --timeout."""
    steps.add_common_options(parser)


def run(args: argparse.Namespace) -> int:
    """Set up corolistener on the existing corosync cluster, and return the exit status.

    Raises RequestRefused, ConfigError, EffectError. A failed setup leaves this machine unchanged.
    """
    found = steps.load_settings(args)
    conf = Path(found.cluster.corosync_conf)
    facts, me = _require_local_cluster(conf)
    steps.require_corosync_version()
    document, first = startable(steps.read_corosync_conf(args))
    _, changes = imported(document, me, socket.gethostname())
    status = _fetch_status(args)
    if status is None:
        refuse_other_vm_managers()
        _refuse_vms(found)
    fresh = status is None or bool(first)
    plan = [
        *(_setup_plan_lines(args, found, first) if fresh else vmmanager_link.plan_lines()),
        *_conf_change_plan_lines(conf, facts, changes),
    ]
    if not steps.confirm_plan(args, plan or ["nothing to do: corolistener runs here, and corosync.conf needs no change"]):
        return 0 if args.dry_run else 1
    if fresh:
        new = (steps.settings_file(args), Path(found.cluster.key_file), conf)
        steps.set_up_or_roll_back(args, lambda: _write_files(args, document if first else None, me), new, corosync=bool(first))
    else:
        steps.link_for_vmmanager()
    return _await_nodes_and_update_conf(args, conf, me)


def refuse_other_vm_managers() -> None:
    """Raise RequestRefused if another program on this machine manages VMs. Warn about IP addresses that Pacemaker manages."""
    for rival in find_rivals():
        raise RequestRefused("other-manager", str(rival))
    for address, resource in pacemaker_addresses().items():
        mend = f"delete its resource {resource} before you make it the cloud IP"
        complain(f"Pacemaker holds {address} and will keep it: {mend}")


def join_progress(status: Status, others: bool) -> Seen:
    """Report whether this node has joined.

    Joining is complete when this node is a member. If `others` is set, at least one other node must be a member too.
    """
    members = [node["id"] for node in status["nodes"] if node["member"]]
    me = status["node"]["id"]
    if me not in members or (others and len(members) < 2):
        return Seen("corolistener runs here, but has not found the other nodes yet")
    return Seen(f"corolistener runs on {len(members)} of {len(status['nodes'])} nodes", 0)


def _require_local_cluster(conf: Path) -> tuple[Facts, NodeId]:
    """Return the values from corosync.conf and the local node id. Raises RequestRefused if this machine is in no cluster."""
    facts = steps.read_local_cluster(conf)
    if facts is None:
        raise RequestRefused("no-cluster", f"{conf} defines no cluster to import: `corolistener init` makes a new one")
    me = find_own_node_id(facts.nodes)
    if me is None:
        raise RequestRefused("other-cluster", f"{conf}: no address of this machine is in the nodelist: correct the nodelist")
    return facts, me


def _fetch_status(args: argparse.Namespace) -> Status | None:
    """Return the status of the local daemon, or None if the daemon is not running."""
    with contextlib.suppress(ClientError), session.open_reader(args.config) as daemon:
        return daemon.status()
    return None


def _refuse_vms(found: Settings) -> None:
    """Raise RequestRefused if the settings enable VM management.

    With VM management, the daemon would keep this node's VMs suspended until corolistener runs on a majority of the nodes.
    """
    if found.vms.uri is not None:
        why = "[vms] uri is set, so VMs here would be suspended until corolistener runs on most nodes"
        raise RequestRefused("vms", f"{found.path}: {why}: set it after the import, on all nodes, and restart corolistener")


def _setup_plan_lines(args: argparse.Namespace, found: Settings, first: Sequence[str]) -> Sequence[str]:
    path = steps.settings_file(args)
    return [
        f"keep {path}" if path.exists() else f"write {path}: defaults",
        "keep the key" if steps.has_key(found) else f"make the key {found.cluster.key_file}",
        *(f"in {found.cluster.corosync_conf}: {change}" for change in first),
        *steps.start_plan_lines(vms=None, corosync=bool(first)),
    ]


def _conf_change_plan_lines(conf: Path, facts: Facts, changes: Sequence[str]) -> Sequence[str]:
    """Return lines that tell the user how the import will change corosync.conf."""
    if not changes:
        return []
    when = f"when corolistener runs on all {len(facts.nodes)} nodes, change {conf} on all of them in one transaction:"
    return [when, *(f"  {change}" for change in changes)]


def _write_files(args: argparse.Namespace, document: Document | None, me: NodeId) -> None:
    """Write the settings and the key, and `document` as corosync.conf unless it is None."""
    if document is not None:
        Versions(document.path).install(config_id(document.to_bytes()), document.to_bytes(), me, True)
        print(f"wrote {document.path}")
    steps.write_settings(args)
    found = steps.load_settings(args)
    if not steps.has_key(found):
        keys.generate_key(Path(found.cluster.key_file))
        print(f"wrote {found.cluster.key_file}")
    keys.load_keys(steps.key_paths(found))  # fail now if the daemon would reject the key


def _await_nodes_and_update_conf(args: argparse.Namespace, conf: Path, me: NodeId) -> int:
    """Wait until the daemon runs on all nodes, then update corosync.conf on all nodes."""
    if status := steps.poll_status_until_done(args, lambda seen: join_progress(seen, others=False), AGAIN):
        return status
    seen = _fetch_status(args)
    if seen is None or _all_nodes_progress(seen).status is None:
        steps.print_join_instructions(args)
    if status := steps.poll_status_until_done(args, _all_nodes_progress, AGAIN):
        return status

    def with_import_changes(text: bytes) -> bytes:
        return imported(parse(text, str(conf)), me, socket.gethostname())[0].to_bytes()

    # the file may have changed while the other nodes joined
    if with_import_changes(text := Versions(conf).read_bytes()) == text:
        return 0
    edits.apply_on_all_nodes(args.config, with_import_changes, session.change_corosync_conf)
    if PROXMOX.exists():
        complain(f"Proxmox has a copy of this file: before the next `pvecm` command, copy {conf} to {PROXMOX}")
    return 0


def _all_nodes_progress(status: Status) -> Seen:
    names = vm_text.node_names(status["nodes"])
    if absent := [names[node["id"]] for node in status["nodes"] if not node["member"]]:
        return Seen(f"corolistener does not run yet on {', '.join(absent)}")
    if not status["quorate"] or status["master"] is None:
        return Seen("corolistener runs on all nodes, and there is no master yet")
    return Seen(
        f"corolistener runs on all {len(status['nodes'])} nodes; master is {vm_text.node_name(names, status['master'])}", 0
    )
