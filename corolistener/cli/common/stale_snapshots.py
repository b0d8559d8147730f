"""Names the snapshots that no longer fit their disks, for `check` and `vm show`.

The command asks the libvirt of the VM's host, so every node gives the same answer. That needs root.
"""

import contextlib
import os
import shlex
import time
from collections.abc import Container, Mapping
from functools import partial
from typing import TYPE_CHECKING

from corolistener.answers.status import Status
from corolistener.cli.common import migration_probe, session
from corolistener.core.protocol import commands
from corolistener.effects.vm.settings import QEMU, hypervisor_kind_of, migration_target
from corolistener.effects.vm.storages import Disk, find_shared_storage
from corolistener.errors import ConfigError
from corolistener.host.threads import start_thread
from corolistener.settings.schema import Settings
from corolistener.text import vm_text

if TYPE_CHECKING:
    from corolistener.effects.vm.snapshots import StaleSnapshot

SHOW_WAIT_S = 2.0
"""How long a host or a share that does not answer may delay `vm show`."""


def describe_for_vm(config: str | None, status: Status, name: str, node: int) -> list[str]:
    """Return a line for each stale snapshot of the VM on this node."""
    if os.geteuid() != 0:
        return []
    try:
        settings = session.load_settings(config)
    except ConfigError:
        return []
    return [line for _, line in describe(settings, status, {node: [name]}, SHOW_WAIT_S)]


def describe(
    settings: Settings, status: Status, vms: Mapping[int, Container[str] | None], wait_s: float
) -> list[tuple[str, str]]:
    """Return the VM's name and a line for each stale snapshot. `vms`: the VMs to examine on each node; None: all.

    A host that does not answer is skipped, because other messages report it.
    """
    if not migration_probe.can_probe(settings) or hypervisor_kind_of(settings.vms.uri) is not QEMU:
        return []
    from corolistener.effects.vm import snapshots

    asked = {}
    for node in status["nodes"]:
        if node["id"] not in vms:
            continue
        if node["id"] == status["node"]["id"]:
            asked[node["id"]] = start_thread(
                partial(snapshots.fetch_stale, str(settings.vms.uri), vms[node["id"]], os.path.isabs)
            )
        elif node["member"]:
            uri = migration_target(settings.vms.migrate_uri, QEMU, node["ip"]).uri
            asked[node["id"]] = start_thread(
                partial(snapshots.fetch_stale, uri, vms[node["id"]], partial(_is_shared, settings))
            )
    end = time.monotonic() + wait_s
    names = vm_text.node_names(status["nodes"])
    lines = []
    for node_id, answer in asked.items():
        with contextlib.suppress(TimeoutError):
            stale = answer.result(max(0.0, end - time.monotonic()))
            lines += [(each.vm, _format_line(each, vm_text.node_name(names, node_id))) for each in stale]
    return lines


def _is_shared(settings: Settings, path: str) -> bool:
    return os.path.isabs(path) and find_shared_storage(Disk("", "file", path), settings.vms.shared_storage, {}) is not None


def _format_line(stale: "StaleSnapshot", host: str) -> str:
    why = f"is not in {stale.image} any more" if stale.is_in_use else f"belongs to the former disk {stale.image}"
    dashes = "-- " if stale.name.startswith("-") and not stale.vm.startswith("-") else ""
    remove = commands.virsh_command("snapshot-delete --metadata", stale.vm, dashes + shlex.quote(stale.name))
    return f"{stale.name} {why}, so a revert would take the VM down: on {host}, `{remove}` removes it"
