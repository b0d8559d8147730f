"""The latch: a QEMU that has sent all of its memory refuses to run the guest again (safety rule 54, moves.md#latch).

QEMU deactivates all block nodes at the end of a migration, and runs the guest again only if it can activate them all. The
latch is a node of no disk, whose activation always fails.
"""

import json
from typing import Any

import libvirt_qemu

from corolistener.core.placement import paused
from corolistener.effects.vm.connections import Domain
from corolistener.effects.vm.storages import LOCAL_LOCKS
from corolistener.errors import EffectError
from corolistener.host.storage_probe import followed, mount_of

NAME = "corolistener-latch"
NODE = {
    "node-name": NAME,
    "driver": "file",
    "filename": "/sys/devices/system/cpu/online",
    "read-only": True,
    "locking": "off",
    "x-check-cache-dropped": True,
}
"""The last option makes an activation map the file, which sysfs refuses. AppArmor lets every program read it."""
CAUGHT = "mmap failed"
"""QEMU's error for a resume that the latch prevents."""


def close(domain: Domain) -> None:
    """Add the latch, unless the instance has it. Raises EffectError."""
    _refuse_inactive_disks(domain)
    _refuse_fragile_images(domain)
    why = _refusal(domain, "blockdev-add", NODE)
    if why and not _is_closed(domain):
        raise EffectError("latch", f"QEMU refuses the latch that a live migration needs: {why}")


def release(domain: Domain) -> None:
    """Remove the latch, if the instance has it. Raises EffectError."""
    why = _refusal(domain, "blockdev-del", {"node-name": NAME})
    if why and _is_closed(domain):
        raise EffectError("latch", f"QEMU does not release the latch of a live migration: {why}")


def has_kept_memory(domain: Domain) -> bool:
    """After a complete migration, QEMU's status is `postmigrate`, and only a resume leads from there to `paused`."""
    migration = _result(domain, "query-migrate")  # first, because it may complete between the two questions
    if migration is None or migration.get("status", "failed") not in ("failed", "cancelled", "completed"):
        return False
    return _status(domain) in ("paused", "io-error")


def _refuse_inactive_disks(domain: Domain) -> None:
    """An instance that has arrived paused activates its disks only at a resume. Until then, a migration aborts QEMU."""
    if _status(domain) == "running":
        return
    graph = _result(domain, "x-debug-query-block-graph")
    if graph is None or any(each["name"] == "root" and not each["perm"] for each in graph["edges"]):
        raise EffectError("latch", paused.about_second_migration(domain.name()))


def _status(domain: Domain) -> str:
    return str((_result(domain, "query-status") or {}).get("status", ""))


def _result(domain: Domain, command: str) -> dict[str, Any] | None:
    """Return QEMU's answer to a command without arguments, or None after an error."""
    found: dict[str, Any] | None = json.loads(_answer(domain, command, {})).get("return")
    return found


def _refuse_fragile_images(domain: Domain) -> None:
    """QEMU reopens the disks before the latch catches. It would change such an image while the target writes to it."""
    answer = json.loads(_answer(domain, "query-named-block-nodes", {}))
    if "error" in answer:
        raise EffectError("latch", f"QEMU cannot list the disks: {answer['error']['desc']}")
    for node in answer["return"]:
        details = node["image"].get("format-specific", {}).get("data", {})
        if node["ro"]:
            continue
        if details.get("lazy-refcounts"):
            feature = "lazy refcounts"
            mend = "stop the VM, and run `qemu-img amend -o lazy_refcounts=off` on it"
        elif any(each["persistent"] for each in node.get("dirty-bitmaps", ())):
            feature = "persistent bitmaps"
            mend = "delete its checkpoints with `virsh checkpoint-delete`"
        else:
            continue
        path = _path_of(node["file"])
        if not has_common_locks(path):
            raise EffectError("latch", f"{path} has {feature} and no lock, so a migration could damage it: {mend}")


def _path_of(name: str) -> str:
    """QEMU names a node by its options if a path would not open the same chain."""
    if not name.startswith("json:"):
        return name
    options = json.loads(name.removeprefix("json:"))
    while "file" in options:
        options = options["file"]
    return str(options.get("filename", "its network disk"))


def has_common_locks(path: str) -> bool:
    is_file = path.startswith("/") and not followed(path).startswith("/dev/")
    return is_file and LOCAL_LOCKS.isdisjoint(mount_of(path).options)


def _is_closed(domain: Domain) -> bool:
    return f'"{NAME}"' in _answer(domain, "query-blockstats", {"query-nodes": True})


def _refusal(domain: Domain, command: str, arguments: object) -> str:
    error = json.loads(_answer(domain, command, arguments)).get("error")
    return "" if error is None else str(error["desc"])


def _answer(domain: Domain, command: str, arguments: object) -> str:
    return str(libvirt_qemu.qemuMonitorCommand(domain, json.dumps({"execute": command, "arguments": arguments}), 0))
