"""The effects of xapi mode: the checkpoint, the state file with the heartbeat disk behind it, and the programs for xapi."""

import asyncio
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from corolistener.core.model.xapi import Checkpoint, ExitCode, Pool
from corolistener.core.protocol.actions import AccessStateFile, BeatDisk, CheckXapi, StoreCheckpoint
from corolistener.core.protocol.events import Outcome, Result, XapiRecalled
from corolistener.daemon.process.log import Log
from corolistener.effects.disk.heartbeat import Heartbeat
from corolistener.effects.xapi import snapshot, state_file, xhad_conf
from corolistener.effects.xapi.xhad_conf import XapiError
from corolistener.errors import EffectError
from corolistener.host.programs import Programs, describe_exit
from corolistener.host.rawdevice import RawDevice
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings

CLOSE_S = 2.0
"""How long a stop waits for an access in flight. xapi detaches the device next."""
NOT_RUN = (126, 127, 128 + signal.SIGKILL)
"""How a shell or the loader ends if a command cannot be executed, is missing, or was killed for lack of memory."""


class XapiEffects:
    """The effect of the lane kind `xapi`, and of `disk` if the heartbeat disk is on the state file's device.

    `heartbeat` makes the effect for a heartbeat disk on a device.
    """

    def __init__(self, settings: Settings, me: NodeId, log: Log, heartbeat: Callable[[RawDevice], Heartbeat]) -> None:
        self._settings = settings
        self._me = me
        self._log = log
        self._heartbeat = heartbeat
        self._thread = ThreadPoolExecutor(1, "xapi")
        self._programs = Programs()
        self._pool: Pool | None = None
        self._devices: tuple[RawDevice, Heartbeat] | None = None
        self._busy: set[asyncio.Future[None]] = set()
        self._unable: set[str] = set()

    def load_checkpoint(self, boot: str) -> XapiRecalled:
        """Return the checkpoint of the former process. Raises EffectError, because a guess could break a promise."""
        try:
            found = snapshot.load_checkpoint(self._settings.paths.run, boot)
        except (OSError, ValueError) as error:
            raise EffectError(f"{self._settings.paths.run}/{snapshot.CHECKPOINT}", str(error)) from None
        self._switch_device(found)
        return XapiRecalled(found)

    async def read_pool(self) -> Pool:
        """Read xhad.conf. Raises XapiError."""
        path = self._settings.xapi.config or ""
        conf = self._settings.cluster.corosync_conf
        pool = await run_in_thread(lambda: xhad_conf.load_pool(path, conf))
        if (self._me, pool.local) not in pool.hosts:
            raise XapiError(ExitCode.INVALID_CONFIG, f"{path}: <HostID> {pool.local} of <localhost> has another node's address")
        return pool

    async def perform(self, action: StoreCheckpoint | AccessStateFile | CheckXapi | BeatDisk) -> Outcome:
        """Carry out an action. Raises EffectError."""
        if isinstance(action, StoreCheckpoint):
            return await self._store_checkpoint(action)
        if isinstance(action, CheckXapi):
            return await self._check_or_restart_xapi(action)
        if self._devices is None or (isinstance(action, AccessStateFile) and action.pool != self._pool):
            raise EffectError("state file", "the stack is not started")
        (file, disk) = self._devices
        done = asyncio.get_running_loop().create_future()
        self._busy.add(done)
        try:
            if isinstance(action, BeatDisk):
                return await disk.perform(action)
            return Outcome(Result.DONE, state_file=await state_file.read_and_update_slot(file, action.pool, action.slot))
        finally:
            self._busy.discard(done)
            done.set_result(None)
            if self._devices != (file, disk):
                (disk if isinstance(action, BeatDisk) else file).close()

    def _switch_device(self, checkpoint: Checkpoint) -> None:
        """Use the device of this checkpoint. A former device is closed now, or after the accesses in flight."""
        pool = checkpoint.pool if checkpoint.present else None
        run = self._settings.paths.run
        if pool == self._pool:
            return
        for each in self._devices or () if not self._busy else ():
            each.close()
        self._pool = pool
        self._devices = None
        if pool is not None:
            disk = RawDevice(pool.state_file, "shared", None, f"{run}/disk.daemon", state_file.first_heartbeat_cell(pool))
            self._devices = state_file.open_device(pool, None, f"{run}/xapi.daemon"), self._heartbeat(disk)

    async def _store_checkpoint(self, action: StoreCheckpoint) -> Outcome:
        if self._busy and not action.checkpoint.present:
            await asyncio.wait(self._busy, timeout=CLOSE_S)
        self._switch_device(action.checkpoint)
        words = self._settings.paths.run, action.checkpoint, action.liveset, self._settings.xapi.host_index
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, snapshot.save_checkpoint_and_liveset, *words)
        except OSError as error:
            raise EffectError("checkpoint", f"{error.filename or words[0]}: {error.strerror}") from None
        return Outcome(Result.DONE)

    async def _check_or_restart_xapi(self, action: CheckXapi) -> Outcome:
        """Run the check or the restart. The result is SUPERSEDED if it cannot be run, which says nothing about xapi."""
        xapi = self._settings.xapi
        argv = xapi.restart if action.restart else (xapi.health_check,)
        try:
            done = await self._programs.run(argv, {}, b"")
        except Exception as error:  # noqa: BLE001 - any other way out is FAILED, and a cause that all hosts share would fence all
            why = error.strerror if isinstance(error, OSError) else None
            return self._report_not_run(argv[0], why or repr(error))
        if done.code < 0 or done.code in NOT_RUN:
            return self._report_not_run(argv[0], done.last_stderr_line() or describe_exit(done.code))
        self._unable.discard(argv[0])
        return (
            Outcome(Result.FAILED, done.last_stderr_line() or f"{argv[0]}: {describe_exit(done.code)}")
            if done.code
            else Outcome(Result.DONE)
        )

    def _report_not_run(self, path: str, why: str) -> Outcome:
        if path not in self._unable:
            self._log.say("xapi-unchecked", path=path, why=why)
        self._unable.add(path)
        return Outcome(Result.SUPERSEDED, f"{path}: {why}")

    def close(self) -> None:
        """Stop using the device. The checkpoint and the snapshot stay for the next process."""
        self._thread.shutdown(cancel_futures=True)
        for each in self._devices or ():
            each.close()
