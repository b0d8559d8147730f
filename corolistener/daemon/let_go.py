"""`corolistener let-go`: cleans up after an exited daemon by releasing its cloud IP, locks and service (safety rule 4).

systemd runs the command whenever the daemon exits (ExecStopPost=). The command does nothing if a new daemon process will take
over (daemon/process/restart_job). The command needs no settings, because the daemon has recorded in a file what must be
released (effects/service/held). The keeper runs the command too, when the daemon has not renewed its deadline (effects/keeper).
"""

import asyncio
import contextlib
import logging
import os
import select
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from corolistener.core.model.config import CloudAddress
from corolistener.core.protocol.actions import DropAddress, KillService, Lock, ReleaseLock, StopService
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.messages import DutiesReleased
from corolistener.core.protocol.reasons import Reason
from corolistener.corosync import cpg
from corolistener.corosync.errors import CsError
from corolistener.daemon.process.clock import boot_id
from corolistener.daemon.process.log import STDERR, is_journal_stream, with_journal_priority
from corolistener.daemon.ring.membership import GROUP
from corolistener.effects.addresses.cloud import Addresses
from corolistener.effects.keeper import files, groups
from corolistener.effects.service.held import NAME, Held, decode, read_if_abandoned
from corolistener.effects.service.lockfiles import LockFiles
from corolistener.effects.service.service import Service
from corolistener.errors import EffectError
from corolistener.ids import Ticket
from corolistener.settings import last_good
from corolistener.wire import ring as wire

SAYING_S = 5.0
NO_TICKET = Ticket(0)


@dataclass(frozen=True, slots=True)
class Programs:
    """The service settings that the previous daemon process used."""

    hook: str
    unit: str | None
    moved: str | None = None
    relocate: str | None = None
    placed: str | None = None


def run(path: str | None) -> int:
    """Run `let-go`. Return the exit status 1 if the cloud IP, a lock or the service could not be released, and 0 otherwise."""
    directory = last_good.run_directory(path)
    if read_if_abandoned(directory) is None:
        _print_message("nothing to release: no cloud IP, lock or service is recorded, or a running daemon still manages them")
        return 0
    return 0 if release_recorded_duties(directory) else 1


def run_for_keeper(deadline: int) -> int:
    """Run `let-go` for the keeper, which passes held.json on standard input. A daemon that hangs may hold the file's lock."""
    try:
        held = decode(sys.stdin.buffer.read(1 << 16))
    except ValueError as error:
        _print_message(f"--overdue is for the keeper, and needs {NAME} on standard input: {error}", logging.ERROR)
        return 1
    if files.read_number(held.run, files.DEADLINE) not in (None, deadline):
        _print_message("the daemon is back, and manages the cloud IP, locks and service again")
        return 0
    if not asyncio.run(_release_all_duties(held, orderly=not held.kills)):
        return 1
    _try_announce_release()
    return 0


def release_recorded_duties(directory: str) -> bool:
    """Release the cloud IP, locks and service that are recorded in the run directory `directory`. Notify the other nodes.

    Returns True if nothing is held any more.
    """
    held = read_if_abandoned(directory)
    if held is None:
        return True
    gone = held.boot != boot_id() or asyncio.run(_release_all_duties(held))
    if gone:
        with contextlib.suppress(OSError):  # the keeper would only repeat the release
            files.write_number(directory, files.DEADLINE, 0)
        _try_announce_release()
        Path(directory, NAME).unlink(missing_ok=True)
    return gone


async def _release_all_duties(held: Held, orderly: bool = True) -> bool:
    """Release the service, the locks and the cloud IP.

    The timeout for stopping the service is the same as after the loss of a lease. Without `orderly`, it is killed at once.
    """
    found = await asyncio.gather(
        _stop_or_kill_service(held, orderly), _release_locks(held), _release_address(held), return_exceptions=True
    )
    for each in found:
        if isinstance(each, BaseException):
            _print_message(f"not released: {each}", logging.ERROR)
    return all(each is True for each in found)


async def _stop_or_kill_service(held: Held, orderly: bool) -> bool:
    """End the service, and return whether it has ended."""
    service = Service(Programs(held.hook, held.unit), held.corosync_conf, held.run, held.database, held.facts)
    try:
        if orderly and await _try_stop_service(service, held):
            return True
        return _report_release("service", await service.perform(KillService(NO_TICKET, Reason.LEAVING)), held.serves)
    finally:
        await service.close()


async def _try_stop_service(service: Service, held: Held) -> bool:
    try:
        async with asyncio.timeout(held.orderly_ms / 1000):
            outcome = await service.perform(StopService(NO_TICKET, Reason.LEAVING))
    except (TimeoutError, EffectError) as error:
        outcome = Outcome(Result.FAILED, str(error) or "did not finish in time")
    if outcome.result is Result.DONE:
        return _report_release("service", outcome, held.serves)
    _print_message(f"the service is killed: {outcome.why}", logging.WARNING)
    return False


async def _release_locks(held: Held) -> bool:
    locks = LockFiles(held.locks, held.node, held.boot)
    try:
        released = True
        for lock in Lock:
            outcome = await locks.perform(ReleaseLock(NO_TICKET, lock, Reason.LEAVING))
            released &= _report_release(lock.value, outcome, held.serves)
        return released
    finally:
        await locks.close()


async def _release_address(held: Held) -> bool:
    if not held.address:
        return True
    cloud = CloudAddress(held.address, held.prefix, held.device)
    addresses = Addresses(cloud, lambda event: None)
    await addresses.open()
    try:
        return _report_release("address", await addresses.perform(DropAddress(NO_TICKET, cloud, Reason.LEAVING)))
    finally:
        await addresses.close()


def _report_release(what: str, outcome: Outcome, in_use: bool = True) -> bool:
    """Print the result of a release, and return whether it has succeeded. A success is printed only if `in_use`."""
    done = outcome.result is Result.DONE
    if not done:
        _print_message(f"{what}: not released: {outcome.why}", logging.ERROR)
    elif in_use:
        _print_message(f"{what}: let go")
    return done


def _try_announce_release() -> None:
    """Announce that this node has released the cloud IP, locks and service, so that the others need not wait for a proof.

    Nothing is sent if corosync is down or if a daemon is running on this node.
    """
    try:
        _multicast_duties_released()
    except (CsError, OSError, TimeoutError) as error:
        _print_message(f"cannot notify the other nodes: {error}", logging.WARNING)


def _multicast_duties_released() -> None:
    with cpg.Cpg() as marker, cpg.Cpg() as handle:
        me = handle.local_nodeid()
        if any(process.node == me for process in handle.membership(GROUP)):
            return
        marker.join(groups.MARKER)
        handle.join(GROUP)
        _dispatch_until(handle, lambda value: isinstance(value, cpg.GroupChanged))
        handle.mcast(wire.encode(DutiesReleased(os.getpid())))
        _dispatch_until(
            handle, lambda value: isinstance(value, cpg.Delivered) and value.node == me and value.pid == os.getpid()
        )


def _dispatch_until(handle: cpg.Cpg, found: Callable[[object], bool]) -> None:
    end = time.monotonic() + SAYING_S
    while time.monotonic() < end:
        if any(map(found, handle.dispatch())):
            return
        select.select([handle], [], [], 0.1)
    raise TimeoutError("corosync does not answer")


def _print_message(text: str, severity: int = logging.INFO) -> None:
    line = f"let-go: {text}\n"
    sys.stderr.write(with_journal_priority(severity, line) if is_journal_stream(STDERR) else line)
    sys.stderr.flush()
