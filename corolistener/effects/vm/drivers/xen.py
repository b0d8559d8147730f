"""Xen through libvirt's driver libxl (docs/coming-from/vmmanager-cman-xen.md#xen).

Safety rule 35, ask Xen: With Xen, the state of an instance is what Xen reports. Every read and every suspend asks `xl`, between
two equal answers of libvirt about the guest's state and job.

libvirt only remembers what it has done to a guest. So the state comes from `xl`, and libvirt adds whether it has a *job* for
the guest: it holds one during every start, reboot and migration, while it calls the guest "shut off" or "running".

- A reboot creates an unpaused instance without a label. The hook allows that only under a lease. Until the job ends, the VM is
  not confirmed suspended.
- libvirt reports a reboot like a shutdown by the user. So that event is ignored if a new instance exists
  (effects/vm/stop_causes).
- A migration cannot be aborted. Without a lease, the node pauses the guest with `xl`, and does not wait for the migration.
- When it connects to libvirt, the node destroys a guest with a managed VM's UUID that only Xen knows.

For a migration, the daemon connects to `migrate_uri` too, and defines the VM on the target first. If the migration fails, that
definition stays there, and is harmless. A reboot is a destruction and a start: if the hook refuses it, that counts as a crash.
"""

import contextlib
import re
import subprocess
from collections.abc import Mapping
from typing import NamedTuple

import libvirt

from corolistener.core.protocol.actions import MigrateVm
from corolistener.effects.vm import domain_xml, settings
from corolistener.effects.vm.connections import Connection, Domain, Fault
from corolistener.effects.vm.drivers.qemu import Qemu, Standing
from corolistener.effects.vm.settings import Target
from corolistener.effects.vm.stop_causes import Restarts
from corolistener.host.hypervisor.baseline import Folders
from corolistener.ids import VmName

XL_S = 14.0
READS_MOST = 5
ROW = re.compile(r" ([0-9]+) +[0-9]+ +[0-9]+ +[r-][b-]([p-])([s-])(\S)([d-]) +[0-9.]+ +([0-9a-f-]{36})\s")
"""A line of `xl list -v` after the name: id, memory, CPUs, the six letters of the state, time, UUID."""
ABANDONED = "sw"
"""The reasons of a shutdown to which libvirt does not react: a suspend whose migration has failed, and the guest's watchdog."""
OFF = libvirt.VIR_DOMAIN_SHUTOFF, libvirt.VIR_DOMAIN_SHUTOFF_UNKNOWN
RUNS = libvirt.VIR_DOMAIN_RUNNING, libvirt.VIR_DOMAIN_RUNNING_UNKNOWN
PAUSED = libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_USER
STARTS = libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_STARTING_UP
MOVES = libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_MIGRATION
CRASHED = libvirt.VIR_DOMAIN_CRASHED, libvirt.VIR_DOMAIN_CRASHED_UNKNOWN


class Guest(NamedTuple):
    """A domain as Xen knows it. `down` is the letter for the reason of its shutdown, or ''. A dying domain never runs again."""

    id: int
    uuid: str
    paused: bool
    down: str
    dying: bool


class Memory(NamedTuple):
    """What libvirt remembers about a guest."""

    active: bool
    state: tuple[int, int]
    job: bool


def run_xl(*words: str) -> str:
    """Run Xen's own tool, and return its output. Raises Fault."""
    try:
        done = subprocess.run(["xl", *words], capture_output=True, text=True, errors="replace", timeout=XL_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Fault(f"`xl {words[0]}` does not work: {error}") from None
    if done.returncode:
        raise Fault(f"`xl {words[0]}` has failed: {' '.join(done.stderr.split())}")
    return done.stdout


def list_xen_guests() -> list[Guest]:
    """Return Xen's domains except Domain-0. Raises Fault unless every line is understood: a missing guest counts as ended."""
    lines = run_xl("list", "-v").splitlines()[1:]
    rows = [row.groups() for line in lines if (row := ROW.search(line))]
    if not rows or len(rows) != len(lines):
        raise Fault("the output of `xl list -v` is not understood")
    return [
        Guest(int(number), uuid, paused == "p", why if down == "s" else "", dying == "d")
        for number, paused, down, why, dying, uuid in rows
        if number != "0"
    ]


def _find_xen_guest(domain: Domain) -> Guest | None:
    return next((each for each in list_xen_guests() if each.uuid == domain.UUIDString() and not each.dying), None)


def _read_libvirt_view(domain: Domain) -> Memory:
    job = domain.jobInfo()[0] != libvirt.VIR_DOMAIN_JOB_NONE
    state, reason = domain.state()
    return Memory(bool(domain.isActive()), (state, reason), job)


def _read_consistent_views(domain: Domain) -> tuple[Memory, Guest | None]:
    """Return what libvirt and Xen say about the same moment."""
    before = _read_libvirt_view(domain)
    for _ in range(READS_MOST):
        guest = _find_xen_guest(domain)
        after = _read_libvirt_view(domain)
        if before == after:
            return after, guest
        before = after
    raise Fault(f"{domain.name()} kept changing while its state was being read")


def _true_state_of_shut_off_guest(domain: Domain, memory: Memory, guest: Guest | None) -> tuple[int, int]:
    """Return the state of a guest that libvirt calls shut off."""
    if not memory.job:
        return CRASHED if memory.active and guest is not None else memory.state  # active: libvirt preserves the remains
    if memory.active or not domain_xml.parse_content(domain.XMLDesc(0)).generation:
        return STARTS  # also while the old instance is destroyed, because a reboot may follow
    return memory.state if guest is None else MOVES  # only a guest that arrives has a label before it exists


def _true_state_of_started_guest(memory: Memory, guest: Guest | None) -> tuple[int, int]:
    """Return the state of a guest that libvirt calls running or paused."""
    if guest is None:
        return OFF
    if guest.down and not memory.job:
        return CRASHED if guest.down in ABANDONED else STARTS
    if guest.paused:  # Xen counts pauses, and a job can undo only libvirt's own
        return MOVES if memory.job and memory.state == PAUSED else PAUSED
    return MOVES if guest.down else RUNS


class Xen(Qemu):
    """Translates Xen's states into those of QEMU."""

    kind = settings.XEN
    folders = Folders("/etc/libvirt/libxl", "/run/libvirt/libxl", "/var/lib/libvirt/libxl/save")
    ends = Restarts
    hosts = frozenset({"Domain-0"})

    def read_full_state(self, domain: Domain) -> Standing:
        memory, guest = _read_consistent_views(domain)
        stopped = memory.state[0] == libvirt.VIR_DOMAIN_SHUTOFF
        state, reason = (
            _true_state_of_shut_off_guest(domain, memory, guest) if stopped else _true_state_of_started_guest(memory, guest)
        )
        return Standing(state != libvirt.VIR_DOMAIN_SHUTOFF, state, reason, max(domain.ID(), -1))

    def read_state_and_reason(self, domain: Domain) -> tuple[int, int]:
        return self.read_full_state(domain)[1:3]

    def has_instance(self, domain: Domain) -> bool:
        return self.read_full_state(domain).active

    def vms_changed_without_event(self, suspended: Mapping[VmName, tuple[str, bool]]) -> list[VmName]:
        """There is no event for `xl unpause`, nor for the end of a job that fails."""
        paused = {each.uuid for each in list_xen_guests() if each.paused} if suspended else set()
        return [name for name, (uuid, busy) in suspended.items() if busy or uuid not in paused]

    def has_call_in_progress(self, domain: Domain) -> bool:
        """A job that could resume the guest already shows in its state."""
        return False

    def is_migrating_in(self, domain: Domain, reason: int) -> bool:
        return bool(reason == MOVES[1] and not domain.isActive())

    def current_job_name(self, name: VmName) -> str:
        return ""

    def count_snapshots(self, domain: Domain) -> int:
        return 0

    def host_own_memory_kib(self, connection: Connection) -> int:
        return int(connection.lookupByID(0).info()[2])

    def pause(self, domain: Domain) -> None:
        """libvirt would wait for a job, and do nothing if it remembers a pause. But only it can wait for the end of a start."""
        memory = _read_libvirt_view(domain)
        if memory.state[0] == libvirt.VIR_DOMAIN_SHUTOFF or (memory.state[0] == libvirt.VIR_DOMAIN_RUNNING and not memory.job):
            domain.suspend()
        else:
            self.prepare_suspend_in_migration(domain)

    def unpause(self, domain: Domain) -> bool:
        if domain.state()[0] == libvirt.VIR_DOMAIN_PAUSED:
            domain.resume()
        elif (guest := _find_xen_guest(domain)) is not None:
            run_xl("unpause", str(guest.id))
        return (guest := _find_xen_guest(domain)) is None or not guest.paused

    def abort_job(self, domain: Domain) -> bool:
        """libxl cannot abort a job."""
        return False

    def prepare_suspend_in_migration(self, domain: Domain) -> None:
        """Pause the guest behind libvirt's back. It then stays paused, however the migration ends."""
        if (guest := _find_xen_guest(domain)) is not None and not guest.paused:
            run_xl("pause", str(guest.id))

    def prepare_migration(self, domain: Domain, to: Target, written: str) -> tuple[dict[str, str], int]:
        """PERSIST_DEST would store the instance's XML with its label, and lose an edit. So the definition goes ahead."""
        with contextlib.closing(libvirt.open(to.uri)) as there:
            there.defineXML(written)
        return ({}, libvirt.VIR_MIGRATE_TUNNELLED) if to.tls else ({libvirt.VIR_MIGRATE_PARAM_URI: to.data}, 0)

    def migration_tuning(self, action: MigrateVm, to: Target) -> tuple[dict[str, str | int], int]:
        """libxl refuses all of these parameters."""
        return {}, 0

    def instance_numbers_by_uuid(self) -> dict[str, int]:
        return {each.uuid: each.id for each in list_xen_guests() if not each.dying}

    def terminate_instance(self, number: int, uuid: str) -> bool:
        return self.instance_numbers_by_uuid().get(uuid) == number and self.ensure_instance_ended(uuid, force=True)

    def ensure_instance_ended(self, uuid: str, force: bool) -> bool:
        """Xen keeps a destroyed domain as dying while dom0 has a request of it in flight."""
        if (number := self.instance_numbers_by_uuid().get(uuid)) is not None:
            with contextlib.suppress(Fault):
                run_xl("destroy", str(number))
        return all(each.uuid != uuid for each in list_xen_guests())
