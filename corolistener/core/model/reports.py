"""A member's reports about its VMs. The member sends them in its Hello, and in a separate message after each change."""

from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property

from corolistener.core.model.later import OpenEnum
from corolistener.core.model.rows import Version
from corolistener.core.model.vm import Vm
from corolistener.ids import VmName


class Pause(Enum):
    """Why a SUSPENDED instance executes nothing. `Report.pause` has these values."""

    OTHER = ""
    """No known reason, for example after a migration has ended."""
    CALL = "call"
    """The hypervisor was asked to suspend the instance, by this node or by a user."""
    USER = "user"
    """The VM's user suspended the instance and wants it to stay suspended."""
    NODE = "node"
    """This node suspended the instance, because the node had no lease and no other node knew the VM."""
    BUSY = "busy"
    """The hypervisor works on the instance (migration, dump, save, snapshot) and may resume it by itself."""
    STARTING = "starting"
    """The instance is being started and may run by itself afterwards."""
    IO_ERROR = "io-error"
    PANICKED = "panicked"
    WATCHDOG = "watchdog"
    """The guest's virtual watchdog has stopped the instance."""


class VmState(OpenEnum):
    """The state of an instance, as its hypervisor reports it. SUSPENDED: the instance has memory and executes nothing."""

    RUNNING = "running"
    SUSPENDED = "suspended"


@dataclass(frozen=True, slots=True)
class Report:
    """An instance on the sender. `state` None: in doubt. `generation`: the generation that it was started in, 0 if unknown.
    `rogue`: a rogue instance, started outside our control although the VM belongs elsewhere. `stuck`: why it did not migrate.
    `unmanaged`: why the sender would not adopt it, or ''. `let_go`: its own metadata is the reason. `pause`: the `Pause` value,
    if known; a newer member may send an unknown one. `unkept`: why the sender cannot store its definition, without which no
    other node can start it. `immovable`: why its hypervisor would refuse to migrate it, and what to do about that."""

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


@dataclass(frozen=True, slots=True)
class Trouble:
    """A VM that the sender cannot keep running, or cannot move off while it is in maintenance, and why.

    `given_up`: the generation in which the sender has stopped trying. `elsewhere`: the generation in which it keeps the
    instance and continues to try, but another node should take the VM."""

    name: VmName
    why: str = ""
    given_up: int = 0
    elsewhere: int = 0


@dataclass(frozen=True)
class Inventory:
    """The VMs of the sender: `instances`, the VMs that their users shut down (`ended`), and the VMs that it could
    not keep running (`troubles`).

    VMs that do not run: `dormant` are VMs of the ledger that are defined on the sender. `undefined` belong there, but a user
    removed the definition. `blocked`: the name is used there by the definition of another VM, with this UUID. `saved`: VMs that
    belong there, whose newest memory is saved there.

    `complete` False: there may be more instances, for example because the hypervisor does not answer. `at`: the sender's ledger
    version at that time, if its ledger was open. An inventory in a Hello is older than the term that begins after it.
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

    @cached_property
    def by_name(self) -> dict[VmName, Report]:
        """The instances by VM name. Cached because it is read often and changes rarely. Never sent."""
        return {each.vm.name: each for each in self.instances}

    @cached_property
    def by_uuid(self) -> dict[str, Report]:
        """The instances by UUID."""
        return {each.vm.uuid: each for each in self.instances if each.vm.uuid}

    def instance_of(self, vm: Vm) -> Report | None:
        """Return the sender's instance of this VM, even if it has another name there, or None."""
        report = self.by_name.get(vm.name)
        if report is not None and vm.is_same(report.vm.uuid):
            return report
        return self.by_uuid.get(vm.uuid) if vm.uuid else None


NO_INVENTORY = Inventory()
