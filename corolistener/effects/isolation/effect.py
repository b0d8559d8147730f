"""The effect of the lanes `isolation` and `restart:NODE`.

The block and the freeze outlive this process. A record in the run directory is written before both, and removed after both.
"""

import asyncio
import contextlib
import sys
import threading
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from corolistener.core.model import mirrors
from corolistener.core.protocol.actions import EndIsolation, Isolate, IsolationAction, PingHost, ReportRestart
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.isolation_record import IsolatedVms
from corolistener.effects.addresses import echo
from corolistener.effects.isolation import ability, block, freezer, reconnection
from corolistener.effects.isolation.ability import CALL_S, Ability
from corolistener.errors import EffectError
from corolistener.host import files, share_files, threads
from corolistener.host.local_node import own_addresses
from corolistener.host.nfs.cells import NfsCells
from corolistener.host.nfs.client import Client, Server
from corolistener.host.programs import Programs
from corolistener.host.resolver import resolve_ring_addresses
from corolistener.host.threads import run_in_thread

T = TypeVar("T")
CONFIRM_S = 6.0
POLL_S = 0.1
RECOVERY_S = 30.0
"""How long lost locks are still recovered after the storage has answered. The kernel may find out only at the next write."""


@dataclass(frozen=True, slots=True)
class Record:
    """An isolation that may be in place."""

    vms: IsolatedVms
    servers: frozenset[Server]


class IsolationEffect:
    """`run`: a directory that lasts as long as the boot. `paths` returns the paths of the shares."""

    def __init__(self, run: str, paths: Callable[[], Collection[str]]) -> None:
        self._record_file = Path(run, "isolation.json")
        self._ability_file = Path(run, "isolation-ability.json")
        self.record = _read_json_file(self._record_file, Record)
        self.ability = _read_json_file(self._ability_file, Ability) or Ability()
        self._paths = paths
        self._recovery = reconnection.LockRecovery(run)
        self._recovering: asyncio.Task[None] | None = None
        self._bypass: NfsCells | None = None
        self._examined: set[int] = set()
        self._working = threading.Lock()

    def open(self) -> None:
        """Finish the recovery that an earlier process has begun."""
        if self._recovery.allowed and self.record is None:
            self._recovering = asyncio.create_task(self._recover_nfs_locks())

    def close(self) -> None:
        """Leave an isolation in place."""
        self._stop_recovery()

    async def refresh_ability(
        self, storages: Mapping[str, str], disk: str, uuids: Collection[str], mirrored: bool = False
    ) -> bool:
        """Renew `ability`, and return whether it has changed."""
        if self.record is not None:
            return False
        found = await ability.examine_ability(self.ability, storages, disk, uuids, mirrored)
        if found == self.ability or self._record_file.exists():
            return False
        self.ability = found
        with contextlib.suppress(OSError):  # the next process then verifies again
            _write_json_file(self._ability_file, found)
        return True

    async def update_heartbeat_bypass(self, disk: str) -> NfsCells | None:
        """Return the way to the heartbeat file while the kernel's is blocked. Call this between two beats."""
        heartbeat = self.ability.heartbeat
        if self.record is not None and heartbeat is not None and heartbeat[0].server in self.record.servers:
            self._bypass = self._bypass or NfsCells(disk, *heartbeat, CALL_S)
        elif self._bypass is not None:
            await self._bypass.end_session()
            self._bypass = None
        return self._bypass

    async def perform(self, action: IsolationAction) -> Outcome:
        """Carry out one action. Raises EffectError."""
        try:
            match action:
                case Isolate():
                    self._stop_recovery()
                    await self._run_exclusively(partial(self._block_storage_and_freeze, action.vms))
                case EndIsolation():
                    await self._run_exclusively(self._unblock_storage_and_thaw)
                    self.open()
                case PingHost():
                    await require_no_ping_answer(action.addresses)
                case ReportRestart():
                    await self._report_restart_to_servers(action)
        except OSError as error:
            raise EffectError(type(action).__name__, error.strerror or str(error)) from None
        return Outcome(Result.DONE)

    async def _run_exclusively(self, work: Callable[[], None]) -> None:
        """Work in a thread. An end that has timed out goes on there, and must not undo a later isolation."""
        if not self._working.acquire(blocking=False):
            raise OSError("the step before has not ended")

        def work_and_unlock() -> None:
            try:
                work()
            finally:
                self._working.release()

        await threads.await_shielded(asyncio.wrap_future(threads.start_thread(work_and_unlock, urgent=True)))

    def _server_of(self, storage: str) -> Server:
        if storage not in self.ability.shares:
            raise OSError(f"{storage} is not a verified share on this node")
        return self.ability.shares[storage].server

    def _block_storage_and_freeze(self, vms: IsolatedVms) -> None:
        if self.record is None:
            shares = set(vms.storages) - {mirrors.DIRECTORY}
            record = Record(vms, frozenset(map(self._server_of, shares)))
            _write_json_file(self._record_file, record)
            self.record = record
        servers = self.record.servers
        for server in servers:
            block.add_rule(server)
        pids = freezer.qemu_pids(dict(vms.generations))
        for pid in pids:
            freezer.freeze(pid)
        for pid in set(pids) - self._examined:
            freezer.refuse_other_writes(pid, [each.address for each in servers])
            self._examined.add(pid)
        if not all(map(block.is_drained, servers)):
            with contextlib.suppress(OSError):  # it only shortens the wait below
                block.drop_packets_awaiting_arp()
        _wait_until_or_raise(lambda: all(map(freezer.has_no_running_thread, pids)), "a frozen VM still executes")
        _wait_until_or_raise(
            lambda: all(map(block.is_drained, servers)), "packets for the storage wait in a queue of the network device"
        )

    def _unblock_storage_and_thaw(self) -> None:
        if (record := self.record) is None:
            return
        if record.vms.storages != (mirrors.DIRECTORY,):
            self._recovery.enable()
        for server in record.servers:
            block.remove_rule(server)
        threads.start_thread(partial(reconnection.reconnect_nfs_now, record.servers))
        for pid in freezer.qemu_pids(dict(record.vms.generations)):
            freezer.thaw(pid)
        self._record_file.unlink(missing_ok=True)
        self.record = None
        self._examined.clear()

    async def _recover_nfs_locks(self) -> None:
        with contextlib.suppress(OSError):
            await Programs().run([sys.executable, "-I", "-S", share_files.__file__, "/", *self._paths()], {}, b"")
        await asyncio.sleep(RECOVERY_S)
        self._recovery.disable_if_ours()

    def _stop_recovery(self) -> None:
        if self._recovering is not None:
            self._recovering.cancel()
        self._recovery.disable_if_ours()

    async def _report_restart_to_servers(self, action: ReportRestart) -> None:
        """End the NFS locks of a lost node, by presenting its client's name to each server as a restarted client."""
        for server, name in sorted({(self._server_of(storage), name) for storage, name in action.clients}):
            with contextlib.closing(Client(server, CALL_S)) as client:
                if await client.server_knows_client(name):  # else another survivor was faster
                    await client.begin_session(name)
                    await client.end_session()


def _wait_until_or_raise(condition: Callable[[], bool], failure: str) -> None:
    deadline = time.monotonic() + CONFIRM_S
    while not condition():
        if time.monotonic() >= deadline:
            raise OSError(failure)
        time.sleep(POLL_S)


def _write_json_file(file: Path, value: object) -> None:
    files.write_atomically(file, msgspec.json.encode(value), files.Owner(0o600), file.with_suffix(".new"))


def _read_json_file(file: Path, kind: type[T]) -> T | None:
    """Return the decoded file, or None if it is missing. Raises EffectError: a daemon that ignored an isolation could feed the
    watchdog of a node that must be reset."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=kind)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise EffectError(str(file), f"{error}; reboot this node") from None


# -- Pings a lost node before its locks are ended. A machine answers also without corosync and without a daemon.


ROUNDS = 2
ROUND_S = 0.1
"""Short, because a VM that is starting reaches its image meanwhile."""
ANY_DEVICE = ""


async def require_no_ping_answer(addresses: Collection[str]) -> None:
    """Raise OSError if another machine answers at one of these addresses or names."""
    targets = await run_in_thread(partial(_resolve_remote_addresses, addresses))
    for _ in range(ROUNDS):
        if any(await asyncio.gather(*(echo.answers_ping(each, ANY_DEVICE, ROUND_S) for each in targets))):
            raise OSError("the node answers a ping, so it may need its locks")


def _resolve_remote_addresses(addresses: Collection[str]) -> list[str]:
    """Resolve the addresses, and leave out those of this machine. A mount's `clientaddr` may be 0.0.0.0, which would reach this
    machine."""
    found = {each for known in resolve_ring_addresses(addresses).values() for each in known}
    return [str(each) for each in found.difference(own_addresses()) if not each.is_unspecified]
