"""The latch: a QEMU that has sent all of its memory refuses to run the guest again (safety rule 54, moves.md#the-latch).

QEMU deactivates all block nodes at the end of a migration, and runs the guest again only if it can activate them all. The
latch is a node of no disk, whose activation always fails.

QEMU also activates the nodes when a migration fails in its final pause. Before 10.2, it then runs the guest anyway. The latch
is *spent*: it stays inactive, and QEMU 7.2 aborts at the end of the next migration or save. From 10.2 on, QEMU is *stuck*: it
stays in `finish-migrate`, where it refuses every resume.

A spent latch is replaced at libvirt's event of that resume, and before every migration. A stuck QEMU is freed by a dump to
/dev/null. That can take minutes, so no action waits for its end. It is never aborted, because QEMU would crash. A migration
that begins before its end is refused; one out of the cluster cannot be, and its guest arrives stuck.

QEMU has reopened the disks when the latch catches. It may then repair the reference counts of a qcow2 with `lazy_refcounts`, or
store persistent bitmaps, while the target uses the image. That can overwrite new data, and `qemu-img check` does not notice.
Such an image is *fragile* on a block device, a network disk or a mount with `nolock`, and its VM migrates without the latch.

The latch needs the option `x-check-cache-dropped`, which QEMU calls unstable. A QEMU without it would refuse the node, and so
the migration. The alternatives are worse:

- A process that waits for QEMU's lock: network disks have no such lock, and on a share it would keep the target out.
- A target that waits for the source's report: every pause is longer, and libvirt resumes a user's migration by itself.
- A daemon that destroys the source at the last page: libvirt may be faster, and the daemon may be dead.

If no daemon works, this releases the latch of a *running* guest:

    virsh qemu-monitor-command web '{"execute": "blockdev-del", "arguments": {"node-name": "corolistener-latch"}}'
"""

import json
import os
import tempfile
import threading
from typing import Any

import libvirt
import libvirt_qemu

from corolistener.core.placement import paused
from corolistener.core.protocol import commands
from corolistener.effects.vm.connections import Domain
from corolistener.effects.vm.storages import LOCAL_LOCKS
from corolistener.errors import EffectError
from corolistener.host.storage_probe import mount_of, resolve_local_links

NAME = "corolistener-latch"
SPARE = f"{NAME}-spare"
"""A second latch, which guards the instance while the first is replaced."""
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
STUCK = "Migration is not finalized yet"
"""QEMU's error for a resume in `finish-migrate`."""
FAILED = ("failed", "cancelled")
KEPT = ("paused", "io-error")
TO_FILE = (
    libvirt.VIR_DOMAIN_JOB_OPERATION_SAVE,
    libvirt.VIR_DOMAIN_JOB_OPERATION_DUMP,
    libvirt.VIR_DOMAIN_JOB_OPERATION_SNAPSHOT,
)
LAST_JOB = libvirt.VIR_DOMAIN_JOB_STATS_COMPLETED | libvirt.VIR_DOMAIN_JOB_STATS_KEEP_COMPLETED
SCRATCH = "/run"

_locks: dict[str, threading.Lock] = {}


def install(domain: Domain, optional: bool = False) -> bool:
    """Give the instance a latch that is not spent, and return True. Raises EffectError.

    If the latch could damage an image and is `optional`, leave the instance without one, and return False.
    """
    _refuse_inactive_disks(domain)
    if is_stuck(domain):
        raise EffectError("latch", "QEMU has not recovered from its last migration yet; try again")
    if why := _why_fragile(domain):
        if not optional:
            instead = commands.vm_command("migrate", domain.name())
            raise EffectError("latch", f"{why}, so only `{instead}` can migrate it, to a node newer than 0.7.0")
        release(domain)
        return False
    with _lock_for_domain(domain):
        if _present_latch_nodes(domain):
            _replace_without_gap(domain)
        else:
            _add_latch_node(domain, NAME)
    return True


def renew_if_present(domain: Domain) -> None:
    """Replace the latch, if the instance has one. That is safe at any time. Raises EffectError."""
    with _lock_for_domain(domain):
        if _present_latch_nodes(domain):
            _replace_without_gap(domain)


def release(domain: Domain) -> None:
    """Remove the latch, if the instance has it. Raises EffectError."""
    with _lock_for_domain(domain):
        for name in _present_latch_nodes(domain):
            _remove_latch_node(domain, name)


def _replace_without_gap(domain: Domain) -> None:
    """Replace the latch by a new one, with SPARE in between. QEMU 7.2 does not show whether a latch is spent. A migration may
    be running, so there is never a moment without one.

    A latch that was added after the last page does not catch. So the older one stays if the final pause has begun.
    """
    for new, old in ((SPARE, NAME), (NAME, SPARE)):
        _add_latch_node(domain, new)
        if _query_run_state(domain) not in ("running", "suspended", *KEPT):
            return
        _remove_latch_node(domain, old)


def _add_latch_node(domain: Domain, name: str) -> None:
    why = _run_command_for_error(domain, "blockdev-add", NODE | {"node-name": name})
    if why and name not in _present_latch_nodes(domain):
        raise EffectError("latch", f"QEMU refuses the latch that a live migration needs: {why}")


def _remove_latch_node(domain: Domain, name: str) -> None:
    why = _run_command_for_error(domain, "blockdev-del", {"node-name": name})
    if why and name in _present_latch_nodes(domain):
        raise EffectError("latch", f"QEMU does not release the latch of a live migration: {why}")


def _lock_for_domain(domain: Domain) -> threading.Lock:
    """Return the lock for changes of this instance's latch. Two threads that replace the latch at once could each remove the
    other's."""
    return _locks.setdefault(domain.name(), threading.Lock())


def has_kept_memory(domain: Domain) -> bool:
    """Return whether no other host has got all memory of a paused instance since it last ran.

    After a complete migration, QEMU's status is `postmigrate`, and only a resume leads from there to `paused`. QEMU begins no
    migration in that status. So if the last complete one went to a file, no earlier one has left the instance paused.
    """
    migration = _query_qemu(domain, "query-migrate")  # first, because it may complete between the two questions
    if migration is None or migration.get("status", "failed") not in (*FAILED, "completed"):
        return False
    status = _query_run_state(domain)
    if status == "finish-migrate":
        return migration.get("status") in FAILED
    if status == "postmigrate":
        return domain.jobStats(LAST_JOB).get("operation") in TO_FILE
    return status in KEPT


def has_stopped_for_last_page(domain: Domain) -> bool:
    """Return whether a migration is in its final pause, or past it."""
    return _query_run_state(domain) in ("finish-migrate", "postmigrate")


def dump_to_nowhere(domain: Domain) -> None:
    """Let a stuck QEMU accept a resume again. Only a complete migration does that, and a dump is one."""
    with tempfile.TemporaryDirectory(prefix="corolistener-dump-", dir=SCRATCH) as directory:
        link = os.path.join(directory, "nowhere")
        os.symlink(os.devnull, link)  # libvirt may delete the path of a dump that fails
        domain.coreDump(link)


def is_stuck(domain: Domain) -> bool:
    """Return whether QEMU stays in `finish-migrate` after its migration has ended. An internal snapshot of a stuck instance
    counts as a completed migration."""
    if _query_run_state(domain) != "finish-migrate":
        return False
    return (_query_qemu(domain, "query-migrate") or {}).get("status") in (*FAILED, "completed")


def _refuse_inactive_disks(domain: Domain) -> None:
    """Raise EffectError if a paused instance has not activated its disks. An instance that has arrived paused activates its
    disks only at a resume. Until then, a migration aborts QEMU."""
    if _query_run_state(domain) == "running":
        return
    graph = _query_qemu(domain, "x-debug-query-block-graph")
    if graph is None or any(each["name"] == "root" and not each["perm"] for each in graph["edges"]):
        raise EffectError("latch", paused.why_cannot_migrate_again(domain.name()))


def _query_run_state(domain: Domain) -> str:
    return str((_query_qemu(domain, "query-status") or {}).get("status", ""))


def _query_qemu(domain: Domain, command: str) -> dict[str, Any] | None:
    """Return QEMU's answer to a command without arguments, or None after an error."""
    found: dict[str, Any] | None = json.loads(_run_monitor_command(domain, command, {})).get("return")
    return found


def _why_fragile(domain: Domain) -> str:
    """Return which image the latch could damage, or ''.

    QEMU reopens the disks before the latch catches. It would change such an image while the target writes to it.
    """
    answer = json.loads(_run_monitor_command(domain, "query-named-block-nodes", {}))
    if "error" in answer:
        raise EffectError("latch", f"QEMU cannot list the disks: {answer['error']['desc']}")
    for node in answer["return"]:
        details = node["image"].get("format-specific", {}).get("data", {})
        if node["ro"]:
            continue
        if details.get("lazy-refcounts"):
            feature = "lazy refcounts"
        elif any(each["persistent"] for each in node.get("dirty-bitmaps", ())):
            feature = "the persistent bitmaps of checkpoints"
        else:
            continue
        path = _image_path_of_node(node["file"])
        if not has_common_locks(path):
            return f"{path} has {feature} and no lock"
    return ""


def _image_path_of_node(name: str) -> str:
    """Return the path in the name of a block node. QEMU names a node by its options if a path would not open the same chain."""
    if not name.startswith("json:"):
        return name
    options = json.loads(name.removeprefix("json:"))
    while "file" in options:
        options = options["file"]
    return str(options.get("filename", "its network disk"))


def has_common_locks(path: str) -> bool:
    is_file = path.startswith("/") and not resolve_local_links(path).startswith("/dev/")
    return is_file and LOCAL_LOCKS.isdisjoint(mount_of(path).options)


def _present_latch_nodes(domain: Domain) -> list[str]:
    """Return the latches that the instance has."""
    answer = _run_monitor_command(domain, "query-blockstats", {"query-nodes": True})
    return [name for name in (NAME, SPARE) if f'"{name}"' in answer]


def _run_command_for_error(domain: Domain, command: str, arguments: object) -> str:
    """Run a command in QEMU, and return its error message, or ''."""
    error = json.loads(_run_monitor_command(domain, command, arguments)).get("error")
    return "" if error is None else str(error["desc"])


def _run_monitor_command(domain: Domain, command: str, arguments: object) -> str:
    return str(libvirt_qemu.qemuMonitorCommand(domain, json.dumps({"execute": command, "arguments": arguments}), 0))
