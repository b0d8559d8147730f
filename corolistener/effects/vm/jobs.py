"""Finds libvirt's long jobs for a QEMU instance, such as a backup. libvirt refuses a migration during such a job.

libvirt sends no event when a job begins, and the calls that ask about jobs wait for the VM's lock and for QEMU. But libvirt
keeps each job in the instance's status file, from which it recovers after a restart. Reading that file never waits.
"""

import re
from collections.abc import Mapping
from pathlib import Path

from corolistener.core.protocol import commands
from corolistener.effects.vm.files import DefinitionFiles
from corolistener.ids import VmName

STATUS = "/run/libvirt/qemu"
JOB = re.compile(r"<job [^<>]*async='(?!none|start|migration in)([^'<]+)'")
BLOCK_JOB = re.compile(r"<blockjob [^<>]*>\s*<disk dst='([^'<]+)'")
MIGRATION, DISK = "migration out", "disk "
SNAPSHOT = "snapshot"


def _status(name: str) -> str:
    try:
        return Path(STATUS, f"{name}.xml").read_text(errors="replace")
    except OSError:
        return ""


def hands_tpm_over(name: str) -> bool:
    """Return whether the instance's swtpm can pass shared state to the target of a migration."""
    return "can_migrate_shared_storage='yes'" in _status(name)


def job_of(name: str) -> str:
    """Return libvirt's name for the VM's job, or DISK and the disk of a block job. Returns '' if no job is known."""
    status = _status(name).partition("<domain ")[0]
    if found := JOB.search(status):
        return found[1]
    return DISK + found[1] if (found := BLOCK_JOB.search(status)) else ""


def obstacle(name: str, job: str) -> str:
    """Return why this job keeps the VM from migrating, and the command that ends the job; '' without a job."""
    if job.startswith(DISK):
        return f"its {job} has a block job: wait, or `{commands.virsh('blockjob --abort', name, job.removeprefix(DISK))}`"
    what = "migration" if job == MIGRATION else job
    return f"libvirt is running a {what} of it: wait, or `{commands.virsh('domjobabort', name)}`" if job else ""


class JobFiles:
    """Watches the status files."""

    def __init__(self) -> None:
        self._files = DefinitionFiles((STATUS,))

    def changed(self, known: Mapping[VmName, str]) -> list[VmName]:
        """Return the VMs whose job is no longer the `known` job. Blocks: call it in a thread."""
        return [name for name in self._files.changed().union(filter(known.get, known)) if job_of(name) != known.get(name, "")]
