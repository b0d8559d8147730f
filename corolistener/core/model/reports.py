"""A member's reports about its VMs. The member sends them in its Hello, and in a separate message after each change."""

from dataclasses import dataclass, field, replace
from enum import Enum
from functools import cached_property

from corolistener.core.model.later import OpenEnum
from corolistener.core.model.migration.belongings import Copies
from corolistener.core.model.rows import Version
from corolistener.core.model.vm import Vm
from corolistener.ids import VmName


class Pause(Enum):
    """Why an instance executes no code. These are the values of `Report.pause`."""

    OTHER = ""
    """The reason for the pause is unknown, for example after a migration has ended."""
    CALL = "call"
    """The hypervisor was asked to suspend the instance, by this node or by a user."""
    USER = "user"
    """The VM's user suspended the instance and wants it to stay suspended."""
    NODE = "node"
    """This node suspended the instance while it had no lease, and the other nodes did not know about the VM."""
    BUSY = "busy"
    """The hypervisor is running a job on the instance (migration, dump, save, snapshot) and may resume it automatically."""
    STARTING = "starting"
    """The instance is paused while the hypervisor starts it up. The hypervisor may then resume it automatically."""
    IO_ERROR = "io-error"
    NO_SPACE = "no-space"
    """An I/O error because the storage is full. A report has IO_ERROR instead, which programs know."""
    PANICKED = "panicked"
    WATCHDOG = "watchdog"
    """The guest's virtual watchdog has stopped the instance."""
    ASLEEP = "asleep"
    """The guest has suspended itself to RAM. It may wake up at any moment, so its instance is RUNNING."""


class VmState(OpenEnum):
    """The state of an instance, as its hypervisor reports it. SUSPENDED: the instance is paused but keeps its memory."""

    RUNNING = "running"
    SUSPENDED = "suspended"


class SourceMemory(OpenEnum):
    """What has become of the memory on the source of a live migration."""

    PENDING = ""
    CHECKING = "checking"
    """The migration has failed, the instance is suspended, and the hypervisor is being asked how far it has come."""
    KEPT = "kept"
    """QEMU has not completed the migration, so the guest has not run on the target."""
    SENT = "sent"
    """The last page may have been sent."""
    OUTDATED = "outdated"
    """The guest of a user's move has run on the target. The instance here must end, even if libvirt resumes it."""
    HANDED_OVER = "handed-over"
    """The migration has succeeded, and the instance here is gone."""


UNKNOWN_JOB = "unknown"
"""The id of a job whose options the hypervisor does not show."""


@dataclass(frozen=True, slots=True)
class OutgoingJob:
    """The hypervisor's job that migrates an instance away. `why`: why the cluster cannot follow it, or ''.

    `paused`: True if the job has the options of the cluster's own migrations, by which the instance arrives suspended.
    """

    id: str
    why: str = ""
    transient: bool = False
    paused: bool = False


@dataclass(frozen=True, slots=True)
class Report:
    """A member's report about one VM instance on its node.

    - `state`: the state of the instance; None if the state is uncertain.
    - `generation`: the generation in which the instance was started; 0 if unknown.
    - `rogue`: True if the instance was started outside the cluster's control, although the VM belongs on another node.
    - `stuck`: why the migration of the instance failed or could not start.
    - `unmanaged`: why the member would not adopt the instance, or ''.
    - `let_go`: True if the instance's metadata marks it as unmanaged.
    - `pause`: why the instance is suspended, as a `Pause` value, if known. A newer daemon may send an unknown value.
    - `unkept`: why the member cannot store the VM's definition. Other nodes need the definition to start the VM.
    - `immovable`: why the hypervisor would refuse to migrate the instance, and how to correct that.
    - `diverged`: True if the migration is `stuck` because it did not converge.
    - `ending`: True if the member has asked the guest to shut down, and still expects that.
    - `job`: a migration that the member has not begun. `consent`: the id of the job that may go on (safety rule 53).
    - `has_run`: True if the member has seen the instance run at the end of its migration to there.
    - `memory`: what the source of a migration knows about the instance's memory.
    - `brought`: True if the member has brought the instance into the cluster, and would go on with it (safety rule 56).
    - `booting`: True while later VMs wait for the guest (core/vms/boots).
    - `unheeded`: why the member has given up the shutdown for which the VM's row asks. 0.8.0 neither sends nor reads it.
    """

    vm: Vm
    state: VmState | None
    generation: int = 0
    rogue: bool = False
    stuck: str = ""
    unmanaged: str = ""
    let_go: bool = False
    pause: str = ""
    unkept: str = ""
    immovable: str = ""
    diverged: bool = False
    ending: bool = False
    job: OutgoingJob | None = None
    consent: str = ""
    has_run: bool = False
    memory: SourceMemory = SourceMemory.PENDING
    brought: bool = False
    booting: bool = False
    unheeded: str = ""


@dataclass(frozen=True, slots=True)
class Trouble:
    """A report that the sender cannot keep a VM running, or cannot move the VM away during maintenance.

    - `why`: the reason.
    - `given_up`: the VM's generation, if the sender has stopped trying to start the VM; else 0.
    - `elsewhere`: the VM's generation, if the sender wants another node to take the VM; else 0. Until the VM moves, the sender
      keeps the instance and continues to retry.
    - `lag`: set if the VM's migration from the sender is slow or hung (core/model/migration).
    - `locked`: True if starts have failed because a disk was locked.
    """

    name: VmName
    why: str = ""
    given_up: int = 0
    elsewhere: int = 0
    lag: str = ""
    locked: bool = False


UNPROTECTED_NAMED_MOST = 20
UNPROTECTED_WHY_MOST = 200
"""The limits of `Inventory.unprotected_named`, in VMs and in characters of a reason. Each inventory of the node repeats it."""


@dataclass(frozen=True)
class Inventory:
    """A member's report about all VMs on its node.

    - `instances`: the VM instances on the node.
    - `ended`: the VMs that their users shut down.
    - `troubles`: the VMs that the node could not keep running.
    - `complete`: False if the node may have more instances, for example because the hypervisor does not answer.
    - `at`: the member's ledger version at the time of the report, if the ledger was open. An inventory in a Hello is older than
      the term that begins after that Hello.

    The other fields list VMs that do not run:

    - `dormant`: managed VMs that are defined on the node.
    - `undefined`: VMs that belong on the node, but whose definition a user has removed.
    - `blocked`: VMs whose name is taken on the node by another VM (defined or running), each with the other VM's UUID.
    - `saved`: VMs that belong on the node and whose newest memory image is saved there.
    - `migrated`: VMs whose current move has ended here with a successful live migration.
    - `tpm_kept`: the `migrated` VMs whose TPM state is still on the node.
    - `unresumed`: VMs that are moving to the node, and have certainly not run there in this move.
    - `edited`: VMs that belong on the node and whose definition there is newer than their row (core/vms/definition_reports).

    `unmanaged_kib` is the memory of the node's instances that the cluster does not manage. `unprotected` counts them.
    `unprotected_named` has the first of them, each with the reason. No decision reads it.
    `requested` names the VMs of any node whose stored definitions the node lacks.
    `forced` names the VMs whose last shutdown on the node has ended with a cut of their power, each with its generation.
    `number` counts the inventories of one process. It is 0 if no `InventoryChange` may follow, and MISSED after a gap.
    """

    instances: tuple[Report, ...] = ()
    ended: tuple[VmName, ...] = ()
    troubles: tuple[Trouble, ...] = ()
    complete: bool = False
    at: Version = field(default=Version(), compare=False)
    dormant: tuple[VmName, ...] = ()
    undefined: tuple[VmName, ...] = ()
    blocked: tuple[tuple[VmName, str], ...] = ()
    saved: tuple[VmName, ...] = ()
    migrated: tuple[VmName, ...] = ()
    edited: tuple[Report, ...] = ()
    unmanaged_kib: int = 0
    number: int = field(default=0, compare=False)
    belongings: Copies = Copies()
    unprotected: int = 0
    unresumed: tuple[VmName, ...] = ()
    requested: tuple[VmName, ...] = ()
    tpm_kept: tuple[VmName, ...] = ()
    forced: tuple[tuple[VmName, int], ...] = ()
    unprotected_named: tuple[tuple[VmName, str], ...] = ()

    @cached_property
    def by_name(self) -> dict[VmName, Report]:
        """The instances by VM name. Cached because it is read often and changes rarely. Never sent."""
        return {each.vm.name: each for each in self.instances}

    @cached_property
    def by_uuid(self) -> dict[str, Report]:
        """The instances by UUID."""
        return {each.vm.uuid: each for each in self.instances if each.vm.uuid}

    @cached_property
    def running(self) -> frozenset[VmName]:
        """The names of the running instances, unless a managed VM of that name is another VM."""
        running = VmState.RUNNING
        return frozenset([each.vm.name for each in self.instances if each.state is running]).difference(dict(self.blocked))

    @cached_property
    def booting(self) -> frozenset[VmName]:
        """The names of the running instances whose guests are not up yet."""
        return frozenset([each.vm.name for each in self.instances if each.booting and each.state is VmState.RUNNING])

    def instance_of(self, vm: Vm) -> Report | None:
        """Return the sender's instance of this VM, or None. The instance may have a different name on the sender's node."""
        report = self.by_name.get(vm.name)
        if report is not None and vm.matches_uuid(report.vm.uuid):
            return report
        return self.by_uuid.get(vm.uuid) if vm.uuid else None


NO_INVENTORY = Inventory()
MISSED = -1


@dataclass(frozen=True, slots=True)
class InventoryChange:
    """An inventory without the reports that equal those of the sender's inventory number `base` (safety rule 40).

    `gone` names the instances of that inventory that no longer exist.
    """

    base: int = 0
    inventory: Inventory = NO_INVENTORY
    gone: tuple[VmName, ...] = ()

    @staticmethod
    def between(old: Inventory, new: Inventory) -> "InventoryChange":
        had = old.by_name
        changed = tuple(each for each in new.instances if (before := had.get(each.vm.name)) is not each and before != each)
        gone = tuple(name for name in old.by_name if name not in new.by_name)
        return InventoryChange(old.number, replace(new, instances=changed), gone)

    def applied_to(self, old: Inventory) -> Inventory:
        """Return the sender's new inventory. If `old` is not the base, return it as incomplete: it then rules out nothing."""
        if old.number != self.base or self.base <= 0:
            return replace(old, complete=False, number=MISSED)
        reports = old.by_name | self.inventory.by_name
        for name in self.gone:
            reports.pop(name, None)
        new = replace(self.inventory, instances=tuple(map(reports.__getitem__, sorted(reports))))
        vars(new)["by_name"] = reports  # fills the cache, which would cost more than all the rest
        return new
