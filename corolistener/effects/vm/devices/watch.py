"""Watches the disks and ports of the managed instances, and reports their failures together with those of the storages.

The test of a storage opens its path anew, so it succeeds after a new mount or a lost lock, although a VM cannot write. A
failure here concerns one VM. It is only shown, unless the VM certainly cannot write and a restart helps (`Verdict`).
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from corolistener.core.model.health import WHY_MOST, StorageFailure
from corolistener.core.model.reports import Pause
from corolistener.core.protocol.events import Event, StoragesChanged
from corolistener.effects.vm.connections import Fault, Lines, wrap_errors_as_fault
from corolistener.effects.vm.devices import ports
from corolistener.effects.vm.devices.attached import Attached, Drive, parse_attached_devices
from corolistener.effects.vm.devices.examiner import Examiner, Request
from corolistener.effects.vm.devices.probe import OWNERS, Findings, Verdict
from corolistener.effects.vm.inspection import Inspection, Rules
from corolistener.effects.vm.settings import QEMU
from corolistener.effects.vm.storages import POOL, find_shared_storage
from corolistener.effects.vm.upkeep import Tell
from corolistener.host.storage_probe import is_device_path
from corolistener.host.threads import run_in_thread
from corolistener.ids import VmName

EVERY_S = 3.0
ROUTINE_S = 15.0
"""The interval of the rounds, and of the examinations of an instance that gives no cause for one."""
ANSWER_S = 1.0
HANG_S = 8.0
"""How long a round waits for the examinations, and after what time an open file counts as hanging."""
QUIET_S = 30.0
"""Failed requests are shown for at least this time after the last."""
PENDING_MOST = 4
"""The number of examinations of one instance that may hang. A new one is needed if the path leads elsewhere by now."""
REATTACHED_MOST = 5
REATTACHED_S = 600.0
"""If an instance's ports leave their bridges more often within this time, another program wants that."""
SHOWN_MOST = 64
REFUSED = "I/O error: requests of the guest fail"


class Host(NamedTuple):
    """What the hypervisor effect knows now. `lines` is None while libvirt is away. `managed`: the VMs that are ours."""

    lines: Lines | None
    rules: Rules
    vms: Mapping[VmName, Inspection]
    managed: Mapping[VmName, Inspection]


@dataclass(slots=True)
class Errors:
    """The failed requests to one disk. `writes` is the number of successful writes at the first count after the last."""

    at: float
    writes: int | None = None
    counted_at: float = -math.inf


@dataclass(slots=True)
class Watched:
    """One instance.

    - `thorough`: True if the next examination must read the open files.
    - `errors`: the failed requests, by the alias of the disk.
    - `disks`, `ports`: the last two results. A finding counts if both have it, because a device may just be changing.
    - `suspected`: for each device with a new finding, libvirt's last answer before that finding.
    - `confirmed`: the devices whose instance has outlived their finding. A stop or a migration removes devices too.
    - `counting`: the call that counts successful writes.
    """

    id: int
    pid: int | None = None
    storages: frozenset[str] = frozenset()
    xml: str = ""
    attached: Attached = field(default_factory=Attached)
    thorough: bool = True
    asked_at: float = -math.inf
    requests: list[Request] = field(default_factory=list)
    errors: dict[str, Errors] = field(default_factory=dict)
    disks: tuple[Findings, Findings] = field(default_factory=lambda: ({}, {}))
    ports: tuple[dict[str, str], dict[str, str]] = field(default_factory=lambda: ({}, {}))
    suspected: dict[str, Inspection] = field(default_factory=dict)
    confirmed: set[str] = field(default_factory=set)
    reattached: list[float] = field(default_factory=list)
    counting: asyncio.Task[None] | None = None

    def collect_finished_results(self) -> None:
        """Take the results of the examinations that are done."""
        for request in [each for each in self.requests if each.done.is_set()]:
            self.requests.remove(request)
            self.disks = self.disks[1], request.findings or {}

    def overdue_findings(self, now: float) -> Findings:
        """Return the findings of an examination that waits too long for a stale file."""
        late = (each for each in self.requests if not each.done.is_set() and now >= each.at + HANG_S)
        return next((each.findings for each in late if each.findings), {})


class DeviceWatch:
    """`observe` receives the events for the core, and `told` the log entries. `reread` has a VM's XML read again."""

    def __init__(
        self, host: Callable[[], Host], observe: Callable[[Event], None], told: Tell, reread: Callable[[VmName], None]
    ) -> None:
        self._host = host
        self._observe = observe
        self._told = told
        self._reread = reread
        self._watched: dict[VmName, Watched] = {}
        self._tested = StoragesChanged()
        self._failed: tuple[StorageFailure, ...] = ()
        self._owner_checks: list[Request] = []

    def forward_with_device_failures(self, event: Event) -> None:
        """Pass an event of the storages' test on to the core, with the failures of devices added."""
        if isinstance(event, StoragesChanged):
            self._tested = event
            self._failed = self._device_failures()
            event = replace(event, failed=(*event.failed, *self._failed))
        self._observe(event)

    def on_io_error(self, name: VmName, alias: str, paused: bool) -> None:
        """Take note of a failed request. If QEMU has paused the VM instead of telling the guest, the pause is shown."""
        if (watched := self._watched.get(name)) is not None:
            watched.thorough = True
            if not paused:
                watched.errors[alias] = Errors(_loop_time_s())

    def has_hanging_file(self, name: VmName) -> bool:
        """Return whether a stale file of the VM hangs. Writes may be queued behind it, even after the process has ended."""
        return name in self._watched and bool(self._watched[name].overdue_findings(_loop_time_s()))

    async def watch_forever(self) -> None:
        """Watch until cancelled."""
        rules = self._host().rules
        if rules.driver.kind is not QEMU:
            return
        with contextlib.closing(Examiner(rules.settings.locks and f"{rules.settings.locks}/devices")) as examiner:
            while True:
                await asyncio.sleep(EVERY_S)
                await self._check_all_instances(examiner)
                if self._device_failures() != self._failed:
                    self.forward_with_device_failures(self._tested)

    async def _check_all_instances(self, examiner: Examiner) -> None:
        host = self._host()
        if host.lines is None:
            for each in self._watched.values():
                each.thorough = True  # libvirt does not keep its events for us
            return
        self._give_images_back(examiner, host)
        steady = self._update_watched_instances(host)
        if unknown := [name for name, each in steady.items() if each.pid is None]:
            pids = await run_in_thread(host.rules.driver.instance_numbers_by_uuid)
            for name in unknown:
                steady[name].pid = pids.get(host.managed[name].uuid, 0)
        for name, watched in steady.items():
            await self._examine_disks_if_due(examiner, host, name, watched)
            await self._check_and_reattach_ports(name, watched)
            self._confirm_new_findings(name, watched, host.managed[name])
            if watched.errors and (watched.counting is None or watched.counting.done()):
                watched.counting = asyncio.create_task(_clear_errors_after_new_writes(host.lines, name, watched))

    def _give_images_back(self, examiner: Examiner, host: Host) -> None:
        """Log what the last rounds have mended, and begin one check of all shared images, also those of unmanaged VMs."""
        for request in [each for each in self._owner_checks if each.done.is_set()]:
            self._owner_checks.remove(request)
            for path, (_, uuid) in (request.findings or {}).items():
                name = next((each.name for each in host.vms.values() if each.uuid == uuid), uuid)
                self._told("vm-image-given-back", {"vm": name, "image": path})
        failed = {each.storage for each in self._tested.failed}
        images = {
            each.uuid: _written_image_paths(each.parsed.live.data, host.rules.pools)
            for each in host.vms.values()
            if each.observed and each.parsed and each.observed.vm.storages and failed.isdisjoint(each.observed.vm.storages)
        }
        if any(images.values()) and len(self._owner_checks) < PENDING_MOST:
            self._owner_checks.append(examiner.start_examination([images], OWNERS))

    def _update_watched_instances(self, host: Host) -> dict[VmName, Watched]:
        """Update the list of instances. Return those that are neither starting nor arriving, and so have their devices."""
        numbers = {name: each.id for name, each in host.managed.items() if each.observed is not None}
        self._watched = {
            name: it for name, it in self._watched.items() if it.id == numbers.get(name) or self.has_hanging_file(name)
        }
        steady = {}
        for name, each in host.managed.items():
            if each.observed is None or each.parsed is None or each.observed.pause in (Pause.BUSY, Pause.STARTING):
                continue
            watched = self._watched.setdefault(name, Watched(each.id))
            if watched.id == each.id:
                if watched.xml != each.parsed.live_xml:
                    watched.attached = parse_attached_devices(each.parsed.live_xml)
                    watched.xml = each.parsed.live_xml
                watched.storages = each.observed.vm.storages
                steady[name] = watched
        return steady

    def _has_failed_storage(self, watched: Watched) -> bool:
        """Return whether a whole storage of the instance has failed. That explains the failures of its disks."""
        return any(each.storage in watched.storages for each in self._tested.failed)

    async def _examine_disks_if_due(self, examiner: Examiner, host: Host, name: VmName, watched: Watched) -> None:
        if self._has_failed_storage(watched):
            watched.thorough = True
            watched.disks = ({}, {})
            return
        watched.collect_finished_results()
        # If an earlier read still waits, another would wait too.
        thorough = not watched.requests and (watched.thorough or bool(watched.disks[1]))
        due = thorough or _loop_time_s() >= watched.asked_at + ROUTINE_S
        if not due or not watched.pid or len(watched.requests) >= PENDING_MOST or self.has_hanging_file(name):
            return
        request = examiner.start_examination(
            [watched.pid, *_examination_arguments(host.rules, watched.attached.drives), thorough]
        )
        watched.requests.append(request)
        watched.asked_at = _loop_time_s()
        watched.thorough = watched.thorough and not thorough
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                await request.done.wait()
        watched.collect_finished_results()

    async def _check_and_reattach_ports(self, name: VmName, watched: Watched) -> None:
        before = watched.ports[1]
        found = {port.name: why for port in watched.attached.ports if (why := ports.why_cut_off(port))}
        watched.reattached = [at for at in watched.reattached if _loop_time_s() < at + REATTACHED_S]
        loose = [port for port in watched.attached.ports if port.name in found.keys() & before.keys()]
        mended = False
        for port in loose if len(watched.reattached) < REATTACHED_MOST else ():
            if await run_in_thread(partial(ports.reattach_to_bridge, port)):
                del found[port.name]
                mended = True
                self._told("vm-port-reattached", {"vm": name, "port": port.name, "bridge": port.bridge})
        if mended:
            watched.reattached.append(_loop_time_s())
        watched.ports = before, found

    def _confirm_new_findings(self, name: VmName, watched: Watched, examined: Inspection) -> None:
        """Ask libvirt about an instance with new findings. It reports an end late, and some changes of a device never."""
        found = watched.disks[1].keys() | watched.ports[1].keys()
        if not examined.meaning.ends:
            watched.confirmed |= {device for device, before in watched.suspected.items() if before is not examined}
        watched.confirmed &= found
        watched.suspected = {}
        if unconfirmed := found - watched.confirmed:
            watched.suspected = dict.fromkeys(unconfirmed, self._host().managed.get(name, examined))
            self._reread(name)

    def _device_failures(self) -> tuple[StorageFailure, ...]:
        rules = self._host().rules
        found = [
            each
            for name, watched in sorted(self._watched.items())
            for each in self._device_failures_of_vm(rules, name, watched)
        ]
        return tuple(sorted(found, key=lambda each: not each.lies_on)[:SHOWN_MOST])

    def _device_failures_of_vm(self, rules: Rules, name: VmName, watched: Watched) -> Iterator[StorageFailure]:
        explained = self._has_failed_storage(watched)
        findings = Findings()
        if not explained:
            refusing = (each.disk.target for each in watched.attached.drives if each.alias in watched.errors)
            findings |= dict.fromkeys(refusing, (Verdict.DOUBTFUL, REFUSED))
            for disk, (verdict, why) in watched.disks[1].items():
                if disk in watched.disks[0] and (disk in watched.confirmed or verdict != Verdict.DOUBTFUL):
                    findings[disk] = verdict, why
        findings |= watched.overdue_findings(_loop_time_s())
        for drive in watched.attached.drives:
            if (found := findings.get(drive.disk.target)) is not None:
                verdict, why = found
                lies_on = ""
                if verdict != Verdict.DOUBTFUL:
                    lies_on = find_shared_storage(drive.disk, rules.settings.shared_storage, rules.pools) or ""
                yield StorageFailure(
                    f"disk {drive.disk.target} of {name}", why[:WHY_MOST], verdict == Verdict.HANGS, name, lies_on
                )
        for port, why in watched.ports[1].items():
            if port in watched.confirmed:
                yield StorageFailure(f"port {port} of {name}", why, vm=name)


def _loop_time_s() -> float:
    return asyncio.get_running_loop().time()


def _written_image_paths(places: frozenset[str], pools: Mapping[str, str]) -> list[str]:
    """Return the files among these places of disks. A device node is local to its host, so no other host changes its owner."""
    paths = []
    for place in places:
        pool, _, volume = place.partition(":")
        paths.append(f"{pools[POOL + pool]}/{volume}" if POOL + pool in pools else place)
    return [path for path in paths if path.startswith("/") and not is_device_path(path)]


def _examination_arguments(rules: Rules, drives: tuple[Drive, ...]) -> tuple[dict[str, str], list[str], dict[str, object]]:
    """Return the arguments `paths`, `guessed` and `servers` of an examination. Most pools name a volume's file like it.

    Mirrors are left out, because a read of a frozen one would prevent its demotion (safety rule 52).
    """
    drives = tuple(each for each in drives if not rules.mirror_name_of(each.disk))
    paths = {each.disk.target: each.disk.place for each in drives if each.disk.kind in ("file", "block")}
    pools = {each: rules.pools.get(POOL + each.disk.place) for each in drives if each.disk.volume}
    guessed = {each.disk.target: f"{pool}/{each.disk.volume}" for each, pool in pools.items() if pool}
    return paths | guessed, list(guessed), {each.disk.target: each.ports for each in drives if each.ports}


async def _clear_errors_after_new_writes(lines: Lines, name: VmName, watched: Watched) -> None:
    """Forget the errors of each disk that has been written since. Silence is no recovery: a guest gives a failed disk up."""

    def count_successful_writes(target: str) -> int:
        with lines.borrow_connection() as connection:
            return int(connection.lookupByName(name).blockStats(target)[2])  # QEMU counts failed requests separately

    targets = {each.alias: each.disk.target for each in watched.attached.drives}
    for alias, errors in list(watched.errors.items()):
        if alias not in targets:
            del watched.errors[alias]
        elif _loop_time_s() >= max(errors.at + EVERY_S, errors.counted_at + ROUTINE_S):
            errors.counted_at = _loop_time_s()
            with contextlib.suppress(Fault):
                writes = await run_in_thread(wrap_errors_as_fault(partial(count_successful_writes, targets[alias])))
                if errors.writes is None:
                    errors.writes = writes
                elif writes > errors.writes and _loop_time_s() >= errors.at + QUIET_S and watched.errors.get(alias) is errors:
                    del watched.errors[alias]
