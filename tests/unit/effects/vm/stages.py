"""Test setups ("stages") that run the same test on the simulator's hypervisor, libvirt's test hypervisor, and real QEMU.

A stage contains the effect under test, the events received so far, and methods that act on VMs as a user would.
"""

import asyncio
import contextlib
import itertools
import os
import time
import uuid
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from typing import Any, TypeVar

import libvirt
from lab.cluster import Cluster
from lab.hypervisor import Hypervisor as Libvirtd
from lab.hypervisor import domain_xml
from lab.machine import SHARED

from corolistener.core.model.reports import VmState
from corolistener.core.model.view import RingId
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.protocol.actions import MarkVm, MigrateVm, ResumeVm, StartVm, StopVm, SuspendVm, Until
from corolistener.core.protocol.events import (
    Defined,
    Event,
    HypervisorLost,
    InstanceChanged,
    Listed,
    ObservedInstance,
    Outcome,
    Result,
)
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm.hypervisor import Hypervisor
from corolistener.effects.vm.settings import Manage, VmSettings
from corolistener.errors import EffectError
from corolistener.ids import Instant, NodeId, Ticket, VmName
from corolistener.sim.heap import Chance, Heap
from corolistener.sim.machine.executions import Executions
from corolistener.sim.machine.hypervisor import Hypervisor as Virtual

T = TypeVar("T")
LIMIT_S = 60.0
ME = NodeId(1)
STAGES = itertools.count(1)
"""Numbers for the names of VMs, which must differ between stages because they share a libvirt."""
UNTIL = Until(RingId(7, ME), Instant(1 << 40))
RUNNING, SUSPENDED = VmState.RUNNING, VmState.SUSPENDED
TEST_XML = """\
<domain type='test'><name>{name}</name><uuid>{uuid}</uuid><memory unit='MiB'>16</memory><vcpu>1</vcpu>
<os><type>hvm</type></os><devices>
<disk type='file' device='disk'><source file='/srv/shared/{name}.img'/><target dev='vda' bus='virtio'/></disk>
</devices></domain>"""


async def eventually(condition: Callable[[], T], what: object = "", limit_s: float = LIMIT_S) -> T:
    """Poll `condition` and return its first truthy result. After a long timeout, fails with the message `what`."""
    end = time.monotonic() + limit_s
    while not (value := condition()):
        assert time.monotonic() < end, f"it never became true: {what() if callable(what) else what}"
        await asyncio.sleep(0.01)
    return value


class Listener:
    """Records the events in order, and the state that results from them."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.notes: list[tuple[str, dict[str, object]]] = []
        self.capacities: list[Capacity | None] = []
        self.instances: dict[VmName, ObservedInstance] = {}
        self.ended: dict[VmName, bool | None] = {}
        self.texts: dict[tuple[VmName, str], bytes] = {}
        self.known = False

    def observe(self, event: Event) -> None:
        self.events.append(event)
        match event:
            case Listed(instances=instances):
                assert all((each.vm.name, each.vm.definition) in self.texts for each in instances if each.vm.definition)
                self.instances, self.known = {each.vm.name: each for each in instances}, True
            case InstanceChanged(name=name, instance=None, by_user=by_user):
                if self.instances.pop(name, None) is not None or by_user or self.ended.get(name, False) is None:
                    self.ended[name] = by_user
            case InstanceChanged(name=name, instance=instance):
                assert instance is not None
                self.instances[name] = instance
            case HypervisorLost():
                self.known = False
            case Defined(name=name, definition=definition, text=text):
                self.texts[name, definition] = text

    def note(self, code: str, fields: Any) -> None:
        self.notes.append((code, dict(fields)))

    def state(self, name: VmName) -> tuple[VmState, int] | None:
        """Return state and generation of an instance, or None."""
        instance = self.instances.get(name)
        return (instance.state, instance.generation) if instance is not None else None


class Stage(ABC):
    """The common interface of the test setups. `vm` returns a startable VM. The `..._by_hand` methods simulate a user."""

    def __init__(self) -> None:
        self.told = Listener()
        self._tickets = iter(range(1, 1 << 30))

    @abstractmethod
    def vm(self, word: str) -> Vm: ...

    @abstractmethod
    async def open(self) -> None:
        """Connect to the hypervisor as a daemon would. Returns when all VMs have been listed."""

    @abstractmethod
    async def close(self) -> None:
        """Disconnect the daemon."""

    @abstractmethod
    async def do(self, action: Any) -> Outcome:
        """Perform an action, and return the outcome that a lane would get."""

    @abstractmethod
    def start_by_hand(self, vm: Vm) -> None: ...

    @abstractmethod
    def suspend_by_hand(self, vm: Vm) -> None: ...

    @abstractmethod
    def end_by_hand(self, vm: Vm) -> None: ...

    @abstractmethod
    def crash(self, vm: Vm) -> None: ...

    async def see(self, vm: Vm, state: VmState | None, generation: int = 0) -> None:
        """Wait until the events show this state."""
        wanted = (state, generation) if state is not None else None
        await eventually(lambda: self.told.state(vm.name) == wanted, lambda: (wanted, self.told.state(vm.name)))

    def ticket(self) -> Ticket:
        return Ticket(next(self._tickets))

    async def start(self, vm: Vm, generation: int = 1) -> Outcome:
        return await self.do(StartVm(self.ticket(), vm, generation, UNTIL, Reason.PLACED))

    async def resume(self, vm: Vm) -> Outcome:
        return await self.do(ResumeVm(self.ticket(), vm.name, UNTIL, Reason.PLACED))

    async def suspend(self, vm: Vm) -> Outcome:
        return await self.do(SuspendVm(self.ticket(), vm.name, Reason.LEASE_ENDED))

    async def stop(self, vm: Vm, reason: Reason = Reason.OUTDATED) -> Outcome:
        return await self.do(StopVm(self.ticket(), vm.name, reason))

    async def mark(self, vm: Vm, generation: int) -> Outcome:
        return await self.do(MarkVm(self.ticket(), vm.name, generation))


class Simulated(Stage):
    """The simulator's hypervisor. Simulated time advances while a test waits."""

    def __init__(self) -> None:
        super().__init__()
        self.heap = Heap()
        self.virtual = Virtual(ME, self.heap, Chance(), Executions(), set(), lambda other, anyway: None)

    def vm(self, word: str) -> Vm:
        return Vm(VmName(word), 16384)

    async def open(self) -> None:
        self.virtual.connect(self.told.observe)
        self.heap.run_until(self.heap.now + 1000)
        assert self.told.known

    async def close(self) -> None:
        self.virtual.disconnect()

    async def do(self, action: Any) -> Outcome:
        ends: list[Outcome] = []
        self.virtual.submit_action(action, ends.append)
        self.heap.run_until(self.heap.now + 5000)
        return ends[0]

    def start_by_hand(self, vm: Vm) -> None:
        self.virtual.start_by_hand(vm, rogue=False)
        self.heap.run_until(self.heap.now + 1000)

    def suspend_by_hand(self, vm: Vm) -> None:
        self.virtual.suspend_by_hand(vm.name)
        self.heap.run_until(self.heap.now + 1000)

    def end_by_hand(self, vm: Vm) -> None:
        self.virtual.end_by_hand(vm.name)
        self.heap.run_until(self.heap.now + 1000)

    def crash(self, vm: Vm) -> None:
        self.virtual.end_by_hand(vm.name, by_user=False)
        self.heap.run_until(self.heap.now + 1000)


class Libvirt(Stage):
    """The effect connected to libvirt, plus a second connection that simulates a user's actions."""

    def __init__(self, uri: str, storage: str, **options: Any) -> None:
        super().__init__()
        self.uri, self.prefix = uri, f"t{os.getpid()}-{next(STAGES)}-"
        self.settings = VmSettings(**{"uri": uri, "manage": Manage.SHARED, "shared_storage": (storage,)} | options)
        self.hand = libvirt.open(uri)
        self.shelf: dict[tuple[VmName, str], bytes] = {}
        self.effect: Hypervisor | None = None

    def definition(self, name: VmName, definition: str) -> bytes:
        return self.shelf.get((name, definition)) or self.told.texts[name, definition]

    async def open(self) -> None:
        self.kept: list[VmName] = []
        self.effect = Hypervisor(
            self.settings, ME, self.told.observe, self.told.note, self.definition, lambda name, _: self.kept.append(name)
        )
        self.effect.on_capacity = self.told.capacities.append
        self.told.known = False
        await self.effect.open()
        await eventually(lambda: self.told.known, lambda: self.told.notes)

    async def close(self) -> None:
        if self.effect is not None:
            effect, self.effect = self.effect, None
            await effect.close()

    async def do(self, action: Any) -> Outcome:
        assert self.effect is not None
        try:
            return await self.effect.perform(action)
        except EffectError as error:
            return Outcome(Result.FAILED, error.why)

    @property
    def effect_(self) -> Hypervisor:
        assert self.effect is not None
        return self.effect

    def told_vm(self, vm: Vm, definition: str) -> Vm:
        """Return the VM with another definition."""
        return replace(vm, definition=definition)

    def text(self, name: str) -> str:
        return TEST_XML.format(name=name, uuid=uuid.uuid5(uuid.NAMESPACE_URL, name))

    def vm(self, word: str) -> Vm:
        """Return a VM that is not defined in libvirt. The definition store has its text."""
        name = VmName(self.prefix + word)
        definition = f"definition of {name}"
        self.shelf[name, definition] = self.text(name).encode()
        return Vm(name, 16384, storages=frozenset(self.settings.shared_storage), definition=definition)

    def domain(self, vm: Vm) -> Any:
        return self.hand.lookupByName(vm.name)

    def start_by_hand(self, vm: Vm) -> None:
        try:
            domain = self.domain(vm)
        except libvirt.libvirtError:
            domain = self.hand.defineXML(self.text(vm.name))
        domain.resume() if domain.isActive() else domain.create()

    def suspend_by_hand(self, vm: Vm) -> None:
        self.domain(vm).suspend()

    def end_by_hand(self, vm: Vm) -> None:
        self.domain(vm).destroy()

    def crash(self, vm: Vm) -> None:
        raise NotImplementedError("libvirt's test hypervisor lets nothing crash")

    def clean(self) -> None:
        """Remove everything that this stage created."""
        for domain in self.hand.listAllDomains():
            if domain.name().startswith(self.prefix):
                with contextlib.suppress(libvirt.libvirtError):
                    domain.destroy()
                with contextlib.suppress(libvirt.libvirtError):
                    domain.undefine()
        self.hand.close()


class Pretended(Libvirt):
    """libvirt's test hypervisor, which lives in this process as long as the user's connection is open."""

    def __init__(self, **options: Any) -> None:
        super().__init__("test:///default", "/srv/shared", **options)


class Qemu(Libvirt):
    """Real QEMU and libvirtd, in the namespaces of a lab node."""

    def __init__(self, libvirtd: Libvirtd, **options: Any) -> None:
        self.libvirtd = libvirtd
        self.options: tuple[str, ...] = ()
        """Arguments for QEMU's command line."""
        socket = libvirtd.node.path("/run/libvirt/libvirt-sock")
        super().__init__(f"qemu:///system?socket={socket}", SHARED, **options)

    def text(self, name: str) -> str:
        return domain_xml(name, kvm=False, arguments=self.options)

    def vm(self, word: str) -> Vm:
        vm = super().vm(word)
        self.libvirtd.node.cluster.storage.create_image(vm.name)
        return vm

    def count(self, vm: Vm) -> int:
        """Return a counter that increases while the VM executes."""
        return self.libvirtd.node.cluster.storage.counts(vm.name).count

    def crash(self, vm: Vm) -> None:
        os.kill(self.libvirtd.processes()[vm.name], 9)


Q = TypeVar("Q", bound=Qemu)


def two_of(kind: type[Q], cluster: Cluster) -> Iterator[tuple[Q, Q]]:
    """Yield two nodes, each with its own hypervisor effect. VMs can be migrated between them."""
    one, two = (kind(node.hypervisor, migrate_uri="qemu+tcp://{address}/system?unsafe=1") for node in cluster.nodes)
    two.prefix, two.shelf = one.prefix, one.shelf
    for _ in clean(one):
        for _ in clean(two):
            yield one, two


async def running(stage: Qemu, word: str, generation: int = 1) -> Vm:
    vm = stage.vm(word)
    assert (await stage.start(vm, generation)).result is Result.DONE
    assert (await stage.resume(vm)).result is Result.DONE
    await stage.see(vm, RUNNING, generation)
    return vm


def migration(stage: Qemu, vm: Vm, to: Qemu) -> MigrateVm:
    return MigrateVm(stage.ticket(), vm.name, NodeId(2), to.libvirtd.node.address, UNTIL, Reason.PLACED)


@contextlib.asynccontextmanager
async def opened(stage: Stage) -> AsyncIterator[Stage]:
    """Yield the test setup after connecting it to the hypervisor."""
    await stage.open()
    try:
        yield stage
    finally:
        await stage.close()


def clean(stage: Stage) -> Iterator[Stage]:
    try:
        yield stage
    finally:
        if isinstance(stage, Libvirt):
            stage.clean()
