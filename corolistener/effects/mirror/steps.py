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
from corolistener.effects.mirror.tools import Tools, failure
from corolistener.effects.mirror.watch import Watch
from corolistener.errors import EffectError
from corolistener.host import device_holders
from corolistener.host.drbd_kernel import is_nine
from corolistener.host.threads import detached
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
            self._require_name(row)
        run_files.permit(row)

    async def forbid(self, row: Mirror) -> None:
        run_files.forbid(row.name)

    async def make(self, row: Mirror) -> None:
        """A blank copy is zeroed too: it may be larger than the peer's device, and no resync covers the rest."""
        watch = self._watch
        serial = row.side_of(self._site.me).serial
        await watch.group.look()
        await watch.listed()
        volume = watch.group.complete().get(row.id)
        if volume is not None and volume.serial == serial:
            return
        if volume is not None and volume.serial > serial:
            raise failure("this copy is newer than the order to replace it, so it stays; see `corolistener mirror list`")
        watch.volumes.require_names(row)
        watch.volumes.require_sector(row)
        self._require_slot(row)
        state = self._state(row)
        if not state.primary:
            await self.down(row)
        elif state.disk is not Disk.DISKLESS:
            raise failure("the copy is primary and has its disk; stop the VM on this host")
        await watch.volumes.make(row, zeros_from=state.size if state.primary else 0)
        record = self._new_record(row, row.size)
        await self._with(record, "create-md", "--force")
        await self.forget_failure(row)
        await watch.volumes.seal(row, serial)

    async def extend(self, row: Mirror) -> None:
        await self._watch.volumes.extend(row)
        if self._is_ours(row):
            self._keep(replace(self._record(row), volume_size=self._watch.group.complete()[row.id].size, size=row.size))

    async def attach(self, row: Mirror) -> None:
        """A connected device keeps its size. If it grew now, DRBD would choose the source of a resync by the roles."""
        state = self._state(row)
        if state.disk in ATTACHED:
            return
        self._require_slot(row)
        self._watch.volumes.require_names(row)
        volume = self._watch.group.complete().get(row.id)
        if volume is None or volume.serial != row.side_of(self._site.me).serial:
            raise failure(self._watch.group.why or f"{names.volume_path(self._site.group, row.name)} is missing")
        await self._watch.volumes.activate(row)
        if state.disk is Disk.DISKLESS and not state.primary and state.link is not Link.CONNECTED:
            await self.down(row)  # the device may remember a freeze, and would begin a generation at the next meeting
            state = Resource()
        record = self._new_record(row, volume.size)
        if state.link is not Link.ALONE:
            record = replace(record, size=state.size or record.size, route=self._record(row).route)
        self._keep(record)
        run_files.forbid_others(record)
        if state.disk is Disk.DOWN:
            await self._adm(row, "new-resource")
            await self._adm(row, "new-minor")
        if await detached(names.failed_source(row.name).exists):
            raise failure(trust.FAILED_SOURCE)
        record = await self._with_stored_size(row, record)  # only now: a failure must leave a device without a disk
        self._keep(record)
        if not is_nine():
            await self._install_handler()
            await self._prepare_metadata(row)
        try:
            await self._adm(row, "attach")
        except EffectError as error:
            if TOO_SMALL not in error.why:
                raise
            await self._with(replace(record, size=0), "attach")  # DRBD sees larger metadata only after an attach
        await self._release_requests(record)

    async def _with_stored_size(self, row: Mirror, record: Record) -> Record:
        """Return the record with a size that does not truncate the copy."""
        if record.size >= record.volume_size:
            return record
        stored = await metadata.read_size(self._tools, self._site.group, row)
        return replace(record, size=trust.size_at_attach(record.size, stored))

    async def forget_failure(self, row: Mirror) -> None:
        await detached(partial(names.failed_source(row.name).unlink, missing_ok=True))

    async def _install_handler(self) -> None:
        """Each daemon installs its own handler. A mirror also works without that, so only `check` reports a failure."""
        async with self._installing:
            if not (self._installed and resident.is_installed()):
                with contextlib.suppress(OSError):
                    await detached(partial(resident.install, self._site.handler))
                    self._installed = True

    async def _prepare_metadata(self, row: Mirror) -> None:
        found = await metadata.read(self._tools, self._site.group, row)
        if self._state(row).primary:
            await self._watch.listed()  # DRBD has no event for waiting requests
            state = self._state(row)
            if state.peer_disk is not Disk.UP_TO_DATE and not trust.may_attach_alone(found, state.requests_wait):
                raise failure(trust.NOT_UNDER_GUEST)
            run_files.path(row.name, "release").touch()
        wanted = trust.metadata_for_attach(found, named=row.sole == self._site.me)
        await metadata.change(self._tools, self._site.group, row, found, wanted)

    async def _release_requests(self, record: Record) -> None:
        """End the requests that DRBD has queued for the peer after a failure of the disk. They would block the next handshake.

        A read is repeated on the disk, and a write fails. In any other state, `resume-io` would bypass the permit.
        A file says that this is due, so that the next daemon finishes it.
        """
        due = run_files.path(record.name, "release")
        if not due.exists():
            return
        await self._watch.listed()
        state = self._watch.resource(record.name)
        writes_alone = state.primary and state.disk is Disk.UP_TO_DATE and state.link is Link.ALONE
        if writes_alone and not state.awaits_handler:
            await self._tools.run("drbdsetup", "suspend-io", str(names.minor(record.slot)))
            await self._tools.run("drbdsetup", "resume-io", str(names.minor(record.slot)))
        due.unlink()

    async def adopt(self, record: Record) -> None:
        """Give a resource of an earlier daemon the present handlers and options, and finish an interrupted attach."""
        self._keep(record)
        if self._watch.resource(record.name).disk in ATTACHED and not is_nine():
            option = f"--on-io-error={resource_file.ON_IO_ERROR}"
            await self._tools.run("drbdsetup", "disk-options", str(names.minor(record.slot)), option)
            await self._release_requests(record)
            await self._install_handler()

    async def connect(self, row: Mirror) -> None:
        state = self._state(row)
        if state.link is not Link.ALONE:
            return
        if why := helper.present_objection():
            raise failure(why)
        if row.slot in await detached(network.busy_slots):
            raise failure(f"another program has the TCP port {names.port(row.slot)}; find it with `ss -tanp`")
        await self._release_requests(self._record(row))
        await self._end_fencing_without_disk(row)
        secret = resource_file.secret_of(await detached(self._site.key), row.id)
        first, second = (side.address for side in row.sides)
        if (":" in first) != (":" in second):
            raise failure(f"DRBD cannot connect {first} and {second}; set [vms] mirror_network")
        await self._raise_limit(row)
        self._keep(replace(self._record(row), route=row.route))
        if is_nine():
            if state.has_peer:
                await self._adm(row, "del-peer")
            for verb in ("new-peer", "new-path", "peer-device-options"):
                await self._with(self._record(row), verb, secret=secret)
        await self._with(self._record(row), "connect", secret=secret)

    async def _raise_limit(self, row: Mirror) -> None:
        """A peer that has grown alone would refuse a smaller limit.

        The named copy may have grown alone itself. DRBD then still remembers the peer's old size, and refuses to shrink to it.
        """
        state = self._state(row)
        size = min(row.size, self._record(row).volume_size)
        if state.disk in ATTACHED and state.size < size:
            options = [ALONE] if row.sole == self._site.me and state.primary else []
            await self._allow_size(replace(row, size=size), *options)

    async def _end_fencing_without_disk(self, row: Mirror) -> None:
        """At a meeting, DRBD 8.4 queues each waiting write once for each cause of its freeze. Twice corrupts a kernel's list.

        A primary without a disk gives the fencing up when it would call the handler.
        """
        state = self._state(row)
        if is_nine() or not (state.primary and state.awaits_handler and state.disk is Disk.DISKLESS):
            return
        await self.call_handler(self._record(row))
        await self._watch.listed()
        if self._state(row).awaits_handler:
            raise failure("DRBD still waits for its handler")

    async def disconnect(self, row: Mirror) -> None:
        if self._state(row).link is not Link.ALONE:
            await self._adm(row, "disconnect", "--force")

    async def initialise(self, row: Mirror) -> None:
        state = self._state(row)
        if state.disk is Disk.UP_TO_DATE:
            return
        if state.disk is not Disk.INCONSISTENT or state.peer_disk is not Disk.INCONSISTENT:
            raise failure("the two blank copies are not connected")
        await self._adm(row, "new-current-uuid", "--clear-bitmap")

    async def promote(self, row: Mirror, qcow2: bool) -> None:
        state = self._state(row)
        if not state.primary:
            if state.disk is not Disk.UP_TO_DATE:  # with a permit, DRBD would accept a Consistent copy
                raise failure(f"the copy is {state.disk.value}, not up to date")
            await self._adm(row, "primary")
        if row.stage is MirrorStage.READY:
            run_files.publish(row, qcow2)

    async def force(self, row: Mirror) -> None:
        state = self._state(row)
        if state.primary:
            return
        usable = ATTACHED if row.stage is MirrorStage.CREATING else WHOLE
        if state.disk not in usable or state.link is not Link.ALONE or not names.permit(row.name).exists():
            raise failure("only a whole, disconnected copy with a permit is promoted by force")
        await self._adm(row, "primary", "--force")

    async def demote(self, row: Mirror) -> None:
        if self._state(row).primary:
            try:
                await self._adm(row, "secondary")
            except EffectError as error:
                if HELD in error.why and (holders := await detached(partial(device_holders.of, names.device(row.slot)))):
                    raise failure(f"the mirror is {HELD} by {holders[0].words}") from None
                raise
        if self._is_ours(row):
            run_files.unpublish(row.name)

    async def resize(self, row: Mirror) -> None:
        is_alone = row.sole == self._site.me and self._state(row).link is Link.ALONE
        await self._allow_size(row, ALONE if is_alone else "--assume-clean")
        for _ in range(SIZE_LOOKS):
            await self._watch.listed()
            if self._state(row).size >= row.size:
                await detached(partial(self._site.grown, self._paths(row), row.size))
                return
        raise failure("the other host has not agreed to the new size")

    async def read(self, row: Mirror) -> None:
        await self._watch.volumes.read(row)

    async def verify(self, row: Mirror, offset: int) -> None:
        """The hash is set on the live connection, and the peer adopts it (mirroring.md#drbd)."""
        if is_nine():
            raise failure("only DRBD 8.4 is scrubbed")
        await self._await_verify(row)  # an earlier daemon may have begun a slice
        record = self._record(row)
        if offset == 0:
            await self._tools.run("drbdsetup", "net-options", *resource_file.endpoints(record), "--verify-alg=sha256")
        limits = (f"--start={offset // SECTOR}", f"--stop={(offset + SLICE) // SECTOR}")
        await self._tools.run("drbdsetup", "verify", str(names.minor(record.slot)), *limits)
        await self._await_verify(row)

    async def _await_verify(self, row: Mirror) -> None:
        await self._watch.listed()
        while self._state(row).verifying:  # noqa: ASYNC110 - DRBD's event for the end causes a listing
            await asyncio.sleep(VERIFY_LOOK_S)
        if not self._state(row).is_whole:
            raise failure("a disk or the link has failed")

    async def close(self, row: Mirror) -> None:
        if users := await detached(partial(self._site.users, self._paths(row))):
            raise failure(f"the VM {users[0]} names it; detach the disk, or undefine the VM")
        await self.demote(row)

    async def down(self, row: Mirror) -> None:
        if not self._is_ours(row):
            return
        if self._state(row).primary:
            raise failure("the copy is still primary")
        await teardown.down(self._tools, self._record(row))
        del self._watch.records[row.name]

    async def delete(self, row: Mirror) -> None:
        await self.down(row)
        await self._watch.volumes.delete(row)
        await self.forget_failure(row)
        run_files.forbid(row.name)

    async def call_handler(self, record: Record) -> None:
        """Make a frozen primary call its handler again. DRBD does that whenever it gives a connection up."""
        if self._watch.resource(record.name).link is Link.ALONE:
            if is_nine():
                return  # it would connect to the peer that it knows
            record = replace(record, route=NOWHERE)
            self._keep(record)
            await self._with(record, "connect")
        await self._with(record, "disconnect", "--force")

    # -- what is ours

    def _is_ours(self, row: Mirror) -> bool:
        record = self._watch.records.get(row.name)
        return record is not None and record.id == row.id

    def _record(self, row: Mirror) -> Record:
        if not self._is_ours(row):
            raise failure("the copy is not attached")
        return self._watch.records[row.name]

    def _new_record(self, row: Mirror, volume_size: int) -> Record:
        place = row.hosts.index(self._site.me)
        return Record(row.name, row.id, row.slot, place, row.sides[place].serial, volume_size, min(row.size, volume_size))

    def _state(self, row: Mirror) -> Resource:
        return self._watch.resource(row.name) if self._is_ours(row) else Resource()

    def _keep(self, record: Record) -> None:
        run_files.write(run_files.path(record.name, "conf"), self._text(record))
        run_files.keep(record)
        self._watch.records[record.name] = record

    def _require_name(self, row: Mirror) -> None:
        name = names.resource(row.name)
        if name in self._watch.resources and not self._is_ours(row):
            raise failure(f"DRBD's resource {name} is not this mirror's; take it down, or choose another name")

    def _require_slot(self, row: Mirror) -> None:
        self._require_name(row)
        for name, resource in self._watch.resources.items():
            if names.minor(row.slot) in resource.minors and name != names.resource(row.name):
                raise failure(f"DRBD's resource {name} has {names.device(row.slot)}; give it another minor")

    def _paths(self, row: Mirror) -> set[str]:
        paths = {device_path_of(row.name)}
        if self._is_ours(row):
            paths |= {names.device(row.slot), names.volume_path(self._site.group, row.name)}
        return paths

    # -- drbdadm

    async def _allow_size(self, row: Mirror, *options: str) -> None:
        self._keep(replace(self._record(row), size=row.size))
        await self._tools.run("drbdsetup", "resize", str(names.minor(row.slot)), f"--size={row.size >> 10}K", *options)

    def _text(self, record: Record, secret: str = "") -> str:
        return resource_file.text(record, self._site.group, self._site.handler, secret, is_nine())

    async def _adm(self, row: Mirror, verb: str, *options: str) -> None:
        """Run drbdadm with the mirror's file. drbdadm remembers that file for the calls of the kernel."""
        path = run_files.path(self._record(row).name, "conf")
        await self._tools.run("drbdadm", verb, "-c", str(path), *options, names.resource(row.name))

    async def _with(self, record: Record, verb: str, *options: str, secret: str = "") -> None:
        """Run drbdadm with a configuration that is in no file."""
        await self._tools.run(
            "drbdadm", verb, "-c", "-", *options, names.resource(record.name), stdin=self._text(record, secret)
        )
