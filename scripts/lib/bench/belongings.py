"""What the copy of a VM's firmware variables and TPM state costs: in a failover, and at rest."""

import shutil
import statistics
import time
from collections.abc import Iterator

from lab import uefi_guest
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.waiting import wait_for

from bench import cost
from bench.figures import Figure
from bench.stamps import MS
from bench.vm_scene import LIMIT_S, VmWorld
from bench.vms import ORDINARY, Progress

FAILOVER_NOTE = "A guest with UEFI and a TPM. Without the copy, libvirt's directories for both are links to the share."
REST_NOTE = "The VMs with UEFI and a TPM have run, and are stopped. The daemon watches their files as those of running VMs."
COPIES = "/var/lib/corolistener/belongings"


def cannot() -> str:
    """Return in one line why this machine has no such guests, or ''."""
    return "" if shutil.which("swtpm_setup") else "not installed: swtpm and OVMF (scripts/setup everyday does that)"


class UefiWorld(VmWorld):
    """Its managed VMs have UEFI and a TPM."""

    def __init__(self, copied: bool) -> None:
        super().__init__(**ORDINARY)
        self.copied = copied
        self._before = self._furnish

    def _furnish(self, cluster) -> None:
        for node in cluster.nodes:
            uefi_guest.allow_tpms(node)
            for each in () if self.copied else ("qemu/nvram", "swtpm"):
                node.run(["sh", "-ec", f"cd /var/lib/libvirt; mkdir -p qemu {SHARED}/{each}; ln -sT {SHARED}/{each} {each}"])

    def xml_of(self, name: str) -> str:
        return uefi_guest.with_uefi(domain_xml(name, memory_mib=128))

    def cared_for(self, *names: str) -> None:
        super().cared_for(*names)
        wait_for(lambda: "not protected" not in self.node(1).cli("vm", "list").stdout, "the VMs are copied", LIMIT_S, 0.5)


def figures(rounds: int, seconds: float, quick: bool, progress: Progress) -> Iterator[Figure]:
    """Measure failovers with and without the copy, and a daemon with 0, 10 and 100 such VMs."""
    times = {}
    for copied in (False, True):
        with UefiWorld(copied) as world:
            times[copied] = tuple(_failover_ms(world) for _ in range(rounds))
        name = f"UEFI and TPM, {'copied' if copied else 'on the share'}: SIGKILL → the VM runs elsewhere"
        progress(name)
        yield Figure(name, "ms", times[copied], note=FAILOVER_NOTE)
    ratio = statistics.median(times[True]) / statistics.median(times[False])
    yield Figure("UEFI and TPM: failover with the copy : without", "×", (ratio,), median=1.05, note=FAILOVER_NOTE)
    with UefiWorld(copied=True) as world:
        for count in (0, 2) if quick else (0, 10, 100):
            progress(f"{count} VMs with UEFI and a TPM at rest")
            yield from _at_rest(world, count, seconds)


def _failover_ms(world: UefiWorld) -> float:
    rescue = world.rescued(1)
    world.back()
    return (rescue.running[0] - rescue.killed) / MS


def _at_rest(world: UefiWorld, count: int, seconds: float) -> Iterator[Figure]:
    node = world.node(1)
    while len(node.hypervisor.states()) < count:
        for name in world.populate(node, 2):
            node.hypervisor.virsh("destroy", name)
    time.sleep(2)
    pid = node.pid("daemon")
    stored = sum(each.stat().st_size for each in node.path(COPIES).glob("*/*"))
    name = f"{count} VMs with UEFI and TPM at rest"
    yield Figure(f"{name}: CPU", "% of a core", tuple(cost.shares([pid], seconds)), note=REST_NOTE)
    yield Figure(f"{name}: proportional memory", "MB", (cost.rollup(pid)["Pss"],), note=REST_NOTE)
    yield Figure(f"{name}: copies on the disk", "MB", (stored / 1e6,), note=REST_NOTE)
