"""Carries out each MirrorStep. core/protocol/mirrors has their contract. All methods raise EffectError and OSError."""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from corolistener.core.mirrors import trust
from corolistener.core.model.mirrors import ATTACHED, SECTOR, WHOLE, Disk, Link, Mirror, MirrorStage, device_path_of
from corolistener.core.model.upkeep import SLICE
from corolistener.effects.mirror import helper, metadata, names, network, resident, resource_file, run_files, teardown
from corolistener.effects.mirror.listing import Resource
from corolistener.effects.mirror.run_files import NOWHERE, Record
from corolistener.effects.mirror.tools import Tools, mirror_error
from corolistener.effects.mirror.watch import Watch
from corolistener.errors import EffectError
from corolistener.host import device_holders
from corolistener.host.drbd_kernel import is_drbd_9_loaded
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId

TOO_SMALL = "(111)"
HELD = "held open"
ALONE = "--assume-peer-has-space"
"""Lets a disconnected device grow. The next resync covers the new space."""
SIZE_LOOKS = 50
"""The device grows only when the peer has answered."""
VERIFY_LOOK_S = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """This host. The functions block, and raise EffectError.

    - `key`: returns the key that both hosts have.
    - `users`: returns the VMs that name one of these paths.
    - `grown`: tells running guests the new size of the disk with one of these paths.
    - `limit_mib`: returns the MiB per second for all resyncs together, or None. It does not block.
    """

    me: NodeId
    group: str
    handler: str
    address: Callable[[], str]
    key: Callable[[], bytes]
    users: Callable[[set[str]], list[str]]
    grown: Callable[[set[str], int], None]
    limit_mib: Callable[[], int | None] = lambda: None


class Steps:
    """A step relies on the last listing, which began after the step before it."""

    def __init__(self, site: Site, tools: Tools, watch: Watch) -> None:
        self._site = site
        self._tools = tools
        self._watch = watch
        self._installing = asyncio.Lock()
        self._installed = False

    async def permit(self, row: Mirror) -> None:
        if row.name in self._watch.records:
            self._require_free_resource_name(row)
        run_files.write_permit(row)

    async def forbid(self, row: Mirror) -> None:
        run_files.remove_permit(row.name)

    async def make(self, row: Mirror) -> None:
        """Create this host's volumes and DRBD's metadata, unless a copy with the row's serial exists. A blank copy is zeroed
        too: it may be larger than the peer's device, and no resync covers the rest."""
        watch = self._watch
        serial = row.side_of(self._site.me).serial
        await watch.group.refresh()
        await watch.await_fresh_listing()
        volume = watch.group.complete_volumes().get(row.id)
        if volume is not None and volume.serial == serial:
            return
        if volume is not None and volume.serial > serial:
            raise mirror_error("this copy is newer than the order to replace it, so it stays; see `corolistener mirror list`")
        watch.volumes.require_free_names(row)
        watch.volumes.require_matching_sector_size(row)
        self._require_free_name_and_minor(row)
        state = self._resource_state(row)
        if not state.primary:
            await self.down(row)
        elif state.disk is not Disk.DISKLESS:
            raise mirror_error("the copy is primary and has its disk; stop the VM on this host")
        await watch.volumes.recreate_and_zero(row, zeros_from=state.size if state.primary else 0)
        record = self._new_record(row, row.size)
        await self._run_drbdadm_with_record(record, "create-md", "--force")
        await self.remove_failed_source_note(row)
        await watch.volumes.mark_complete(row, serial)

    async def extend(self, row: Mirror) -> None:
        await self._watch.volumes.extend_with_zeros(row)
        if self._is_ours(row):
            self._save_record_and_config(
                replace(self._require_record(row), volume_size=self._watch.group.complete_volumes()[row.id].size, size=row.size)
            )

    async def attach(self, row: Mirror) -> None:
        """Bring the resource up, and attach this host's volume to it. A connected device keeps its size. If it grew now, DRBD
        would choose the source of a resync by the roles."""
        state = self._resource_state(row)
        if state.disk in ATTACHED:
            return
        self._require_free_name_and_minor(row)
        self._watch.volumes.require_free_names(row)
        volume = self._watch.group.complete_volumes().get(row.id)
        if volume is None or volume.serial != row.side_of(self._site.me).serial:
            raise mirror_error(self._watch.group.why or f"{names.volume_path(self._site.group, row.name)} is missing")
        await self._watch.volumes.activate(row)
        if state.disk is Disk.DISKLESS and not state.primary and state.link is not Link.CONNECTED:
            await self.down(row)  # the device may remember a freeze, and would begin a generation at the next meeting
            state = Resource()
        record = self._new_record(row, volume.size)
        if state.link is not Link.ALONE:
            record = replace(record, size=state.size or record.size, route=self._require_record(row).route)
        self._save_record_and_config(record)
        run_files.remove_permit_of_namesake(record)
        if state.disk is Disk.DOWN:
            await self._run_drbdadm(row, "new-resource")
            await self._run_drbdadm(row, "new-minor")
        if await run_in_thread(names.failed_source_path(row.name).exists):
            raise mirror_error(trust.FAILED_SOURCE)
        record = await self._with_stored_size(row, record)  # only now: a failure must leave a device without a disk
        self._save_record_and_config(record)
        if not is_drbd_9_loaded():
            await self._install_handler()
            await self._prepare_metadata(row)
        try:
            await self._run_drbdadm(row, "attach")
        except EffectError as error:
            if TOO_SMALL not in error.why:
                raise
            # DRBD sees larger metadata only after an attach
            await self._run_drbdadm_with_record(replace(record, size=0), "attach")
        await self._release_queued_requests(record)

    async def _with_stored_size(self, row: Mirror, record: Record) -> Record:
        """Return the record with a size that does not truncate the copy."""
        if record.size >= record.volume_size:
            return record
        stored = await metadata.read_size(self._tools, self._site.group, row)
        return replace(record, size=trust.size_at_attach(record.size, stored))

    async def remove_failed_source_note(self, row: Mirror) -> None:
        await run_in_thread(partial(names.failed_source_path(row.name).unlink, missing_ok=True))

    async def _install_handler(self) -> None:
        """Each daemon installs its own handler. A mirror also works without that, so only `check` reports a failure."""
        async with self._installing:
            if not (self._installed and resident.is_installed()):
                with contextlib.suppress(OSError):
                    await run_in_thread(partial(resident.install, self._site.handler))
                    self._installed = True

    async def _prepare_metadata(self, row: Mirror) -> None:
        found = await metadata.read_state(self._tools, self._site.group, row)
        if self._resource_state(row).primary:
            await self._watch.await_fresh_listing()  # DRBD has no event for waiting requests
            state = self._resource_state(row)
            if state.peer_disk is not Disk.UP_TO_DATE and not trust.may_attach_alone(found, state.requests_wait):
                raise mirror_error(trust.NOT_UNDER_GUEST)
            run_files.file_path(row.name, "release").touch()
        wanted = trust.metadata_for_attach(found, named=row.sole == self._site.me)
        await metadata.write_changes(self._tools, self._site.group, row, found, wanted)

    async def _release_queued_requests(self, record: Record) -> None:
        """End the requests that DRBD has queued for the peer after a failure of the disk. They would block the next handshake.

        A read is repeated on the disk, and a write fails. In any other state, `resume-io` would bypass the permit.
        A file says that this is due, so that the next daemon finishes it.
        """
        due = run_files.file_path(record.name, "release")
        if not due.exists():
            return
        await self._watch.await_fresh_listing()
        state = self._watch.resource_state(record.name)
        writes_alone = state.primary and state.disk is Disk.UP_TO_DATE and state.link is Link.ALONE
        if writes_alone and not state.awaits_handler:
            await self._tools.run("drbdsetup", "suspend-io", str(names.drbd_minor(record.slot)))
            await self._tools.run("drbdsetup", "resume-io", str(names.drbd_minor(record.slot)))
        due.unlink()

    async def adopt_resource(self, record: Record) -> None:
        """Give a resource of an earlier daemon the present handlers and options, and finish an interrupted attach."""
        self._save_record_and_config(record)
        if self._watch.resource_state(record.name).disk in ATTACHED and not is_drbd_9_loaded():
            option = f"--on-io-error={resource_file.ON_IO_ERROR}"
            await self._tools.run("drbdsetup", "disk-options", str(names.drbd_minor(record.slot)), option)
            await self._release_queued_requests(record)
            await self._install_handler()

    async def connect(self, row: Mirror) -> None:
        state = self._resource_state(row)
        if state.link is not Link.ALONE:
            return
        if why := helper.why_loaded_helper_is_unusable():
            raise mirror_error(why)
        if row.slot in await run_in_thread(network.slots_with_busy_port):
            raise mirror_error(f"another program has the TCP port {names.tcp_port(row.slot)}; find it with `ss -tanp`")
        await self._release_queued_requests(self._require_record(row))
        await self._end_fencing_without_disk(row)
        secret = resource_file.derive_shared_secret(await run_in_thread(self._site.key), row.id)
        first, second = (side.address for side in row.sides)
        if (":" in first) != (":" in second):
            raise mirror_error(f"DRBD cannot connect {first} and {second}; set [vms] mirror_network")
        await self._raise_size_limit(row)
        self._save_record_and_config(replace(self._require_record(row), route=row.route))
        if is_drbd_9_loaded():
            if state.has_peer:
                await self._run_drbdadm(row, "del-peer")
            for verb in ("new-peer", "new-path", "peer-device-options"):
                await self._run_drbdadm_with_record(self._require_record(row), verb, secret=secret)
        await self._run_drbdadm_with_record(self._require_record(row), "connect", secret=secret)

    async def _raise_size_limit(self, row: Mirror) -> None:
        """Raise the size limit of an attached device to the row's size, as far as its volume reaches. A peer that has grown
        alone would refuse a smaller limit.

        The named copy may have grown alone itself. DRBD then still remembers the peer's old size, and refuses to shrink to it.
        """
        state = self._resource_state(row)
        size = min(row.size, self._require_record(row).volume_size)
        if state.disk in ATTACHED and state.size < size:
            options = [ALONE] if row.sole == self._site.me and state.primary else []
            await self._resize_device(replace(row, size=size), *options)

    async def _end_fencing_without_disk(self, row: Mirror) -> None:
        """At a meeting, DRBD 8.4 queues each waiting write once for each cause of its freeze. Twice corrupts a kernel's list.

        A primary without a disk gives the fencing up when it would call the handler.
        """
        state = self._resource_state(row)
        if is_drbd_9_loaded() or not (state.primary and state.awaits_handler and state.disk is Disk.DISKLESS):
            return
        await self.trigger_fence_handler(self._require_record(row))
        await self._watch.await_fresh_listing()
        if self._resource_state(row).awaits_handler:
            raise mirror_error("DRBD still waits for its handler")

    async def disconnect(self, row: Mirror) -> None:
        if self._resource_state(row).link is not Link.ALONE:
            await self._run_drbdadm(row, "disconnect", "--force")

    async def initialise(self, row: Mirror) -> None:
        state = self._resource_state(row)
        if state.disk is Disk.UP_TO_DATE:
            return
        if state.disk is not Disk.INCONSISTENT or state.peer_disk is not Disk.INCONSISTENT:
            raise mirror_error("the two blank copies are not connected")
        await self._run_drbdadm(row, "new-current-uuid", "--clear-bitmap")

    async def promote(self, row: Mirror, qcow2: bool) -> None:
        state = self._resource_state(row)
        if not state.primary:
            if state.disk is not Disk.UP_TO_DATE:  # with a permit, DRBD would accept a Consistent copy
                raise mirror_error(f"the copy is {state.disk.value}, not up to date")
            await self._run_drbdadm(row, "primary")
        if row.stage is MirrorStage.READY:
            run_files.create_device_link(row, qcow2)

    async def force(self, row: Mirror) -> None:
        state = self._resource_state(row)
        if state.primary:
            return
        usable = ATTACHED if row.stage is MirrorStage.CREATING else WHOLE
        if state.disk not in usable or state.link is not Link.ALONE or not names.permit_path(row.name).exists():
            raise mirror_error("only a whole, disconnected copy with a permit is promoted by force")
        await self._run_drbdadm(row, "primary", "--force")

    async def demote(self, row: Mirror) -> None:
        if self._resource_state(row).primary:
            try:
                await self._run_drbdadm(row, "secondary")
            except EffectError as error:
                if HELD in error.why and (
                    holders := await run_in_thread(partial(device_holders.find_by_path, names.device(row.slot)))
                ):
                    raise mirror_error(f"the mirror is {HELD} by {holders[0].words}") from None
                raise
        if self._is_ours(row):
            run_files.remove_device_link(row.name)

    async def resize(self, row: Mirror) -> None:
        is_alone = row.sole == self._site.me and self._resource_state(row).link is Link.ALONE
        await self._resize_device(row, ALONE if is_alone else "--assume-clean")
        for _ in range(SIZE_LOOKS):
            await self._watch.await_fresh_listing()
            if self._resource_state(row).size >= row.size:
                await run_in_thread(partial(self._site.grown, self._device_paths(row), row.size))
                return
        raise mirror_error("the other host has not agreed to the new size")

    async def read(self, row: Mirror) -> None:
        await self._watch.volumes.scan_for_bad_sectors(row)

    async def verify(self, row: Mirror, offset: int) -> None:
        """Let DRBD compare one slice of both copies from `offset` on, and wait for the end. The hash is set on the live
        connection, and the peer adopts it.

        The hash is in no configuration, because DRBD refuses a peer with another hash. After a scrub, a rebooted peer is
        refused once, and both daemons connect anew without the hash."""
        if is_drbd_9_loaded():
            raise mirror_error("only DRBD 8.4 is scrubbed")
        await self._await_verify(row)  # an earlier daemon may have begun a slice
        record = self._require_record(row)
        if offset == 0:
            await self._tools.run("drbdsetup", "net-options", *resource_file.endpoints(record), "--verify-alg=sha256")
        limits = (f"--start={offset // SECTOR}", f"--stop={(offset + SLICE) // SECTOR}")
        await self._tools.run("drbdsetup", "verify", str(names.drbd_minor(record.slot)), *limits)
        await self._await_verify(row)

    async def _await_verify(self, row: Mirror) -> None:
        await self._watch.await_fresh_listing()
        while self._resource_state(row).verifying:  # noqa: ASYNC110 - DRBD's event for the end causes a listing
            await asyncio.sleep(VERIFY_LOOK_S)
        if not self._resource_state(row).is_whole:
            raise mirror_error("a disk or the link has failed")

    async def close(self, row: Mirror) -> None:
        if users := await run_in_thread(partial(self._site.users, self._device_paths(row))):
            raise mirror_error(f"the VM {users[0]} names it; detach the disk, or undefine the VM")
        await self.demote(row)

    async def down(self, row: Mirror) -> None:
        if not self._is_ours(row):
            return
        if self._resource_state(row).primary:
            raise mirror_error("the copy is still primary")
        await teardown.take_resource_down(self._tools, self._require_record(row))
        del self._watch.records[row.name]

    async def delete(self, row: Mirror) -> None:
        await self.down(row)
        await self._watch.volumes.delete(row)
        await self.remove_failed_source_note(row)
        run_files.remove_permit(row.name)

    async def trigger_fence_handler(self, record: Record) -> None:
        """Make a frozen primary call its handler again. DRBD does that whenever it gives a connection up."""
        if self._watch.resource_state(record.name).link is Link.ALONE:
            if is_drbd_9_loaded():
                return  # it would connect to the peer that it knows
            record = replace(record, route=NOWHERE)
            self._save_record_and_config(record)
            await self._run_drbdadm_with_record(record, "connect")
        await self._run_drbdadm_with_record(record, "disconnect", "--force")

    # -- what is ours

    def _is_ours(self, row: Mirror) -> bool:
        record = self._watch.records.get(row.name)
        return record is not None and record.id == row.id

    def _require_record(self, row: Mirror) -> Record:
        if not self._is_ours(row):
            raise mirror_error("the copy is not attached")
        return self._watch.records[row.name]

    def _new_record(self, row: Mirror, volume_size: int) -> Record:
        place = row.hosts.index(self._site.me)
        return Record(row.name, row.id, row.slot, place, row.sides[place].serial, volume_size, min(row.size, volume_size))

    def _resource_state(self, row: Mirror) -> Resource:
        return self._watch.resource_state(row.name) if self._is_ours(row) else Resource()

    def _save_record_and_config(self, record: Record) -> None:
        run_files.write_atomically(run_files.file_path(record.name, "conf"), self._render_config(record))
        run_files.write_record(record)
        self._watch.records[record.name] = record

    def _require_free_resource_name(self, row: Mirror) -> None:
        name = names.drbd_resource(row.name)
        if name in self._watch.resources and not self._is_ours(row):
            raise mirror_error(f"DRBD's resource {name} is not this mirror's; take it down, or choose another name")

    def _require_free_name_and_minor(self, row: Mirror) -> None:
        self._require_free_resource_name(row)
        for name, resource in self._watch.resources.items():
            if names.drbd_minor(row.slot) in resource.minors and name != names.drbd_resource(row.name):
                raise mirror_error(f"DRBD's resource {name} has {names.device(row.slot)}; give it another minor")

    def _device_paths(self, row: Mirror) -> set[str]:
        paths = {device_path_of(row.name)}
        if self._is_ours(row):
            paths |= {names.device(row.slot), names.volume_path(self._site.group, row.name)}
        return paths

    # -- drbdadm

    async def _resize_device(self, row: Mirror, *options: str) -> None:
        self._save_record_and_config(replace(self._require_record(row), size=row.size))
        await self._tools.run("drbdsetup", "resize", str(names.drbd_minor(row.slot)), f"--size={row.size >> 10}K", *options)

    def _render_config(self, record: Record, secret: str = "") -> str:
        return resource_file.render_config(record, self._site.group, self._site.handler, secret, is_drbd_9_loaded())

    async def _run_drbdadm(self, row: Mirror, verb: str, *options: str) -> None:
        """Run drbdadm with the mirror's file. drbdadm remembers that file for the calls of the kernel."""
        path = run_files.file_path(self._require_record(row).name, "conf")
        await self._tools.run("drbdadm", verb, "-c", str(path), *options, names.drbd_resource(row.name))

    async def _run_drbdadm_with_record(self, record: Record, verb: str, *options: str, secret: str = "") -> None:
        """Run drbdadm with a configuration that is in no file."""
        await self._tools.run(
            "drbdadm", verb, "-c", "-", *options, names.drbd_resource(record.name), stdin=self._render_config(record, secret)
        )
