"""Takes the place of sim/world/mirrors, and paces the simulated time by the real one."""

import time
from collections import Counter
from dataclasses import dataclass, replace
from functools import partial

from corolistener.core.model import mirrors
from corolistener.core.model.mirrors import Disk, Link
from corolistener.core.model.needs import mirrors_of
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.mirrors import MirrorsSeen, MirrorStep
from corolistener.sim.drbd.resource import TICK_MS, Resource
from corolistener.sim.drbd.volume import Volume
from corolistener.sim.world.mirrors import Mirrors
from corolistener.sim.world.options import VmOptions
from lab.rack.kernels import shadows
from lab.rack.kernels.guests import Guest, writes_in
from lab.rack.kernels.pair import OFFSETS, UNUSED_OFFSET

SCALE = 64
"""A mirror of 1G has 16M here, because its zeros take time."""
TURN_MS = 300
ANSWER_S = 0.5
STEP_S = 20
"""The simulated time waits this long for a guest's request, and with `patient` for a step."""
LIVELY_S = 8
HUNG_S = 20
"""DRBD's timers are shorter. If nothing has changed for this long, the simulated time may run ahead."""
USUAL_RESYNC_MS = VmOptions().resync_ms


@dataclass
class Effect:
    """A daemon's process on its kernel. `steps`: the action, its callback, and its real start, by ticket."""

    daemon: object
    line: object
    steps: dict
    listed: bool = False


class RealMirrors(Mirrors):
    """`resources` are shadows."""

    def __init__(self, pair, patient, *arguments):
        super().__init__(*arguments)
        self.pair = pair
        self.patient = patient
        self.bad_offsets = {node: [] for node in pair.kernels}
        self.doubtful = Counter()
        self.given_up = Counter()
        self.real_guests = {}
        self._effects = {}
        self._observers = {}
        self._offsets = {}
        self._paused = {}
        self._ticked = time.monotonic()
        self._changed = time.monotonic()

    # -- faults

    def power_off(self, node):
        if node not in self.hypervisors:
            return
        self.pair.link(False)  # the kernel boots at once, and would reset the peer's connection
        self.pair.kernels[node].power_off()
        self._observers.pop(node, None)
        self._changed = time.monotonic()
        super().power_off(node)

    def set_disk_fault(self, node, fault):
        if fault:
            self.hardware.disks[node] = fault
        else:
            self.hardware.disks.pop(node, None)
        self.pair.kernels[node].set_disk(fault, tuple(self.bad_offsets[node]))
        self._changed = time.monotonic()

    def spoil(self, node, name, place):
        """Let one of the guests' blocks fail."""
        offset = self._offsets.get((self.find_by_name(name), node))
        if offset is not None:
            self.bad_offsets[node].append(offset + OFFSETS[place])
            self.set_disk_fault(node, self.hardware.disks.get(node, ""))

    def set_bad_sectors(self, node, bad):
        unused = [offset + UNUSED_OFFSET for (_, host), offset in self._offsets.items() if host == node]
        others = [each for each in self.bad_offsets[node] if each not in unused]
        self.bad_offsets[node] = others + unused if bad else others
        self.set_disk_fault(node, self.hardware.disks.get(node, ""))

    def mend_sectors(self, node):
        self.bad_offsets[node].clear()
        self.set_disk_fault(node, self.hardware.disks.get(node, ""))

    def clear_faults(self):
        for offsets in self.bad_offsets.values():
            offsets.clear()
        super().clear_faults()

    def record_override(self, resource, staying):
        """The commands promise that a current copy loses nothing."""
        row = mirrors.row_of(self.world.vm_world.newest(), resource.name)
        if row is None or row.kept or row.excludes_copy_on(staying) or not resource.devices[staying].good:
            self.read_disks()
            super().record_override(resource, staying)

    # -- time

    def _advance_one_tick(self):
        self.world.heap.after(TICK_MS, self._advance_one_tick)
        self._follow_world()
        self._pace()
        self._tend_guests()
        for node in self.hypervisors:
            self._offer(node)
        self.world.changed(pulse=True)

    def _follow_world(self):
        for node, kernel in self.pair.kernels.items():
            if kernel.has_reset_itself():
                self.world.tell(node, "the kernel has reset itself")
                self.world.power_off(node)
                self.world.power_on(node)
            if self.world.machines[node].powered and node not in self._observers:
                self._observers[node] = kernel.connect(partial(self._observe, node), "observer")
            if node in self._observers:
                assert self._observers[node].open, kernel.computer.sh("cat /run/agent.log")
            self._effect_of(node)
            kernel.set_troubles(node in self.hardware.lossy, node in self.hardware.holding)
        linked = self._is_link_up(*self.pair.kernels)
        if linked != self.pair.linked:
            self.pair.link(linked)
            self._changed = time.monotonic()

    def _pace(self):
        lively_s = HUNG_S if "hangs" in self.hardware.disks.values() else LIVELY_S
        due = self._ticked
        if time.monotonic() < self._changed + lively_s or self.is_busy():
            due += TICK_MS / 1000
        self.pair.listen(0)
        while (left := max(due, self._awaited_until()) - time.monotonic()) > 0:
            self.pair.listen(left)
        self._ticked = time.monotonic()

    def _awaited_until(self):
        """Return the real time until which the simulated time waits for answers."""
        ends = [each.asked_at + ANSWER_S for each in self.real_guests.values() if each.waits]
        for effect in self._effects.values():
            if not effect.listed:
                ends.append(self._changed + STEP_S)
            if self.patient and "hangs" not in self.hardware.disks.values():
                ends += [began + STEP_S for _, _, began in effect.steps.values()]
        return max(ends, default=0)

    # -- the effect

    def is_busy(self):
        return any(each.steps for each in self._effects.values())

    def _effect_of(self, node):
        """Start and end the process together with its daemon."""
        daemon = self.world.daemons.get(node)
        known = self._effects.get(node)
        if known is not None and known.daemon is not daemon:
            self._effects.pop(node).line.close()
        if daemon is not None and node not in self._effects:
            line = self.pair.kernels[node].connect(partial(self._hear, node), "daemon")
            self._effects[node] = Effect(daemon, line, {})
            self._changed = time.monotonic()
        return self._effects.get(node)

    def start(self, daemon, action, finish):
        node = daemon.machine.id
        row = action.mirror
        if self.world.daemons.get(node) is not daemon:
            return
        if row.id not in self.resources:
            self.resources[row.id] = Resource(row.name, self.hypervisors, self.hardware)
        if f"mirror-{action.step.value}" in daemon.machine.hung:
            self.world.heap.after(TICK_MS, partial(self.start, daemon, action, finish))
        elif action.step is MirrorStep.CLOSE and (user := self.vm_that_uses(node, row.name)):
            self._post(daemon, partial(finish, Outcome(Result.FAILED, f"the VM {user} names it")))
        else:
            effect = self._effect_of(node)
            effect.steps[action.ticket] = (action, finish, time.monotonic())
            effect.line.send(replace(action, mirror=replace(row, size=row.size // SCALE)))

    def _hear(self, node, message):
        effect = self._effects[node]
        self._changed = time.monotonic()
        if isinstance(message, MirrorsSeen):
            effect.listed = True
            for copy in message.copies:  # a VM may start before the observer looks
                self.resources[copy.id].devices[node].published = copy.published
            self._post(effect.daemon, partial(effect.daemon.take, _enlarged(message)))
            return
        ticket, outcome = message
        action, finish, _ = effect.steps.pop(ticket)
        resource = self.resources[action.mirror.id]
        if action.step is MirrorStep.DELETE and outcome.result is Result.DONE:
            resource.devices[node].volume = None
        if action.repairs:
            self.given_up[resource] |= self.doubtful[resource]
        self._post(effect.daemon, partial(finish, outcome))

    # -- shadows

    def _observe(self, node, devices):
        self._changed = time.monotonic()
        for key, resource in self.resources.items():
            if key in devices:
                self._shadow(resource, resource.devices[node], *devices[key])
            elif resource.devices[node].disk is not Disk.DOWN:
                resource.unload_device(node)
        for resource in self.resources.values():
            one, other = resource.devices.values()
            one.peer = other if one.connected else None
            other.peer = one if other.connected else None

    def _shadow(self, resource, device, minor, line, size, permit, published):
        kernel = self.pair.kernels[device.node]
        was_attached = device.attached
        shadows.follow(device, line)
        device.files.permit = "yes" if permit else ""
        device.published = published
        if device.attached and not was_attached:
            self._offsets[resource, device.node] = kernel.offset_of(resource.name)
            device.volume = Volume(0, 0, 0)
        if device.volume is not None and size:
            device.volume.device_size = size * SCALE
        if self.options.resync_ms > USUAL_RESYNC_MS:
            self._prolong_resync(device, minor)

    def _prolong_resync(self, device, minor):
        """So few blocks would take no time. A resync begins paused, and goes on after `resync_ms`."""
        kernel = self.pair.kernels[device.node]

        def resume():
            if self._paused.pop(device, None) and self._is_host_running(device.node):
                kernel.begin(f"drbdsetup resume-sync {minor}")
                self._changed = time.monotonic()

        if device.good and device.link is Link.WAITING and device not in self._paused:
            self._paused[device] = "waits"
            kernel.begin(f"drbdsetup pause-sync {minor}")
        elif device.connected and self._paused.get(device) == "waits":
            self._paused[device] = "runs"
            self.world.heap.after(self.options.resync_ms, resume)

    def read_disks(self):
        """Give the shadows the data that is on the disks."""
        for (resource, node), offset in self._offsets.items():
            if (volume := resource.devices[node].volume) is not None:
                volume.data = writes_in(self.pair.kernels[node].stored(offset))

    # -- guests

    def _tend_guests(self):
        present = {
            (instance, resource): node
            for node, hypervisor in self.hypervisors.items()
            for instance in hypervisor.instances.values()
            for resource in filter(None, map(self.find_by_name, mirrors_of(instance.vm)))
        }
        for key, guest in list(self.real_guests.items()):
            if key not in present and not (guest.waits and guest.line.open):
                self.real_guests.pop(key).line.close()
        for (instance, resource), node in present.items():
            if (instance, resource) not in self.real_guests:
                acknowledged = partial(self._acknowledge, resource, node)
                guest = Guest(self.pair.kernels[node], resource, acknowledged, partial(self._excused, resource))
                self.real_guests[instance, resource] = guest
        for node, instance, resource in self.running_guests():
            self._run(self.real_guests[instance, resource], idle=node in self.idle)
        for resource in self.resources.values():
            for node, device in resource.devices.items():
                guests = (each for each in self.real_guests.values() if (each.resource, each.node) == (resource, node))
                device.pending = sum(each.is_stalled(ANSWER_S) for each in guests)

    def _run(self, guest, idle):
        guest.notice()
        if idle:
            guest.forget()
        elif not guest.waits and self.world.heap.now >= guest.next_at:
            guest.next_at = self.world.heap.now + TURN_MS
            guest.ask()

    def _acknowledge(self, resource, node, write):
        """A write that only an incomplete copy may have is lost if an operator repairs the disk (rule 52, point 12)."""
        resource.acknowledged |= write
        is_broken = node in self.hardware.disks or self.bad_offsets[node]
        if is_broken and resource.devices[node].peer_disk is Disk.INCONSISTENT:
            self.doubtful[resource] |= write

    def _excused(self, resource):
        overrides = (each for each in self.overrides if each.resource is resource and not self.is_refused(each))
        return writes_in([self.given_up[resource], *(each.writes for each in overrides)])


def _enlarged(seen):
    copies = (replace(each, volume_size=each.volume_size * SCALE, device_size=each.device_size * SCALE) for each in seen.copies)
    return MirrorsSeen(replace(seen.host, free=seen.host.free * SCALE), tuple(copies))
