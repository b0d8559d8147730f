"""What a virtual hypervisor knows of the shared storage, and the writes of its VMs that wait for it."""

from collections.abc import Callable

from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.isolation_record import IsolatedVms
from corolistener.ids import VmName
from corolistener.sim.heap import Chance, Heap
from corolistener.sim.machine.belongings import LocalBelongings
from corolistener.sim.machine.instances import Instance
from corolistener.sim.machine.vm_events import EventSource


class StorageClient(EventSource):
    """The storage of one hypervisor. The faults in sim/faults/vms change it."""

    def __init__(self, heap: Heap, chance: Chance, faults: set[str]) -> None:
        super().__init__(heap, chance, faults)
        self.locked: Callable[[Vm], bool] = lambda vm: False
        self.storages: set[str] = set()  # the storages that this machine can access
        self.volumes: set[str] = set()  # the active volumes
        self.mirrors: set[str] = set()  # the mirrors that have a link
        self.hung_mirrors: set[str] = set()
        self.awaited_mirrors: set[str] = set()  # those for which a write waits
        self.belongings = LocalBelongings()
        self.switched: Callable[[Instance], None] = lambda instance: None
        """Is called before a guest begins or ceases to execute."""
        self.broken: dict[str, str] = {}
        """How each storage has failed (sim/world/storage)."""
        self.writing: set[VmName] = set()
        """The VMs whose process waits for a write to a storage that hangs. The write lands when the storage is back."""
        self.forgets = False  # True if such a process is no longer listed once it was killed
        self.lingering: dict[VmName, Callable[[], None]] = {}
        """The processes that have ended before their writes, each with the report of its end (effects/vm/late_writes)."""
        self.full = ""
        """If set, an I/O error pauses every running VM at once. With "space", QEMU names the lack of space as the cause."""
        self.stumbles: list[tuple[int, VmName]] = []
        """The I/O errors that followed a resume: (time, VM)."""
        self.isolated: IsolatedVms | None = None
        self.isolated_at = 0
        self.drained_at = 0
        """From this time on, no packet waits below the block."""
        self.forgotten = False
        """True if the server has ended the locks of this isolated machine."""

    def is_isolated(self, name: VmName) -> bool:
        """Return whether the VM has a frozen instance here."""
        instance = self.instances.get(name)
        return self.isolated is not None and instance is not None and instance.vm.uuid in dict(self.isolated.generations)

    def has_pending_write(self, name: VmName) -> bool:
        """Return whether the VM's process waits for a write, to a storage or to a mirror."""
        instance = self.instances.get(name) if self.awaited_mirrors else None
        return name in self.writing or (instance is not None and bool(self.awaited_mirrors & mirrors_of(instance.vm)))

    def is_storage_hung(self, vm: Vm) -> bool:
        """Return whether a storage or a mirror of the VM hangs."""
        return self.storage_failure(vm) == "hangs" or bool(self.hung_mirrors and self.hung_mirrors & mirrors_of(vm))

    def storage_failure(self, vm: Vm) -> str:
        """Return how a storage of the VM has failed, or ''."""
        return next((state for storage, state in self.broken.items() if storage in vm.storages), "")
