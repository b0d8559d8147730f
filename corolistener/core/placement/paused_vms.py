"""Which paused VMs can migrate live. Such a VM arrives paused, and stays so."""

from corolistener.core.model import needs
from corolistener.core.model.vm import Vm
from corolistener.core.protocol import commands


def why_cannot_migrate(vm: Vm, moves_paused: bool) -> str:
    """Return why a VM that its user has paused cannot migrate, or ''."""
    if not moves_paused:
        return "this hypervisor migrates only running VMs"
    if needs.VARIABLES in needs.state_kinds_of(vm):
        return "its firmware variables would reach the target's disk only at a resume"
    return ""


def why_cannot_migrate_again(name: str) -> str:
    """Return why an instance that has arrived paused cannot migrate again. QEMU activates its disks only at a resume."""
    resume = commands.vm_command("start", name)
    return f"it has never run on its node, and QEMU could crash in another migration; `{resume}` resumes it"
