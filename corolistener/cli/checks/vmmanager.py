"""Checks that exactly one of VMmanager and corolistener relocates VMs (docs/coming-from/vmmanager-cman-xen.md#vmmanager)."""

import os
from collections.abc import Iterator
from pathlib import Path

from corolistener.cli.checks import vms
from corolistener.cli.checks.findings import ERROR, OK, WARNING, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.client import ClientError, connect_to_read
from corolistener.core.model.config import NO_SERVICE
from corolistener.effects.service.lockfiles import PREFIX
from corolistener.settings.schema import PATH, Locks, Settings, shipped_hook_path

TOPIC = "VMmanager"


def check_integration(found: Found) -> Iterator[Finding]:
    """Check the settings and the lock files, if VMmanager is installed."""
    settings = found.settings
    if not os.path.exists(settings.vmmgr.mgrctl):
        return
    if settings.service.unit == NO_SERVICE and settings.service_config().hook is None:
        text = f'it is installed, but the master does not start it: remove [service] unit = "{NO_SERVICE}"'
        yield Finding(WARNING, TOPIC, text, *settings.file_and_line_of("service.unit"))
    if settings.vms.uri is None:
        text = "it relocates VMs without proof that their node is off, and no VM is suspended without quorum: set [vms] uri"
        yield Finding(WARNING, TOPIC, text, settings.path)
        return
    wrong = [*_check_relocation_settings(settings), *_check_relocated_lock(settings)]
    yield from wrong or [
        Finding(OK, TOPIC, f"only {'VMmanager' if settings.service.relocate else 'corolistener'} relocates VMs")
    ]


def _check_relocation_settings(settings: Settings) -> Iterator[Finding]:
    service = settings.service
    placed = f'`placed = "{shipped_hook_path("placed")}"`'
    if service.placed is None and service.relocate is None:
        mend = f"set {placed} in [service], and also `relocate` if VMmanager must choose the nodes"
        yield Finding(ERROR, TOPIC, f"both VMmanager and corolistener would relocate VMs: {mend}", settings.path)
    elif service.placed is None:
        yield Finding(WARNING, TOPIC, f"it is not told where VMs have moved: set {placed} in [service]", settings.path)
    elif service.relocate is None and not _loads_replica(settings):
        why = f"it finds {PREFIX}relocated, so it does not load its database replica on a new master"
        yield Finding(ERROR, TOPIC, f"{why}: set [service] moved, with a step in moved.d that loads it", settings.path)
    if settings.locks.directory.rstrip("/") != Locks().directory:
        why = f"it looks for the lock files in {Locks().directory}, and relocates VMs if it finds no {PREFIX}relocated"
        yield Finding(ERROR, TOPIC, f"{why}: remove [locks] directory", settings.path)
    if not os.access(vms.libvirt_hook_path(settings), os.X_OK):
        why = "without libvirt's hook, nothing stops it from starting a VM that may still run elsewhere"
        yield Finding(ERROR, TOPIC, f"{why}: `corolistener hooks install`", vms.libvirt_hook_path(settings))


def _loads_replica(settings: Settings) -> bool:
    """Return whether the daemon activates the manager's database on a new master."""
    moved = settings.service.moved
    if moved is not None and Path(moved).resolve() == Path(shipped_hook_path("moved")).resolve():
        moved = next(
            (str(each) for each in Path(settings.path or PATH).parent.glob("moved.d/*") if os.access(each, os.X_OK)), None
        )
    return moved is not None or settings.database.directory is not None


def _check_relocated_lock(settings: Settings) -> Iterator[Finding]:
    """Compare the file that VMmanager looks for with what the daemon believes. Both differ briefly during a takeover."""
    path = os.path.join(settings.locks.directory, f"{PREFIX}relocated")
    there = os.path.lexists(path)
    try:
        with connect_to_read(settings.paths.run, local_timeout_s()) as daemon:
            status = daemon.status()
    except ClientError:
        return  # another check reports this
    if status["phase"] not in ("settled", "idle") or there != os.path.lexists(path) or there == status["locks"]["relocated"]:
        return
    if there:
        yield Finding(ERROR, TOPIC, "the daemon did not create this file, which hides a move from VMmanager: remove it", path)
    else:
        why = "this file was removed, so VMmanager would relocate VMs at its next start"
        yield Finding(ERROR, TOPIC, f"{why}: `touch {path}`", path)
