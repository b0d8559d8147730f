"""Finds out beforehand whether this machine could isolate its VMs, and under which name each NFS server knows it."""

import contextlib
import pwd
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from corolistener.core.model import mirrors
from corolistener.effects.isolation import block, freezer
from corolistener.errors import EffectError
from corolistener.host import share_files, storage_probe
from corolistener.host.nfs.cells import NfsCells
from corolistener.host.nfs.client import Client, Server
from corolistener.host.nfs.mounts import Share, require_isolatable_share
from corolistener.host.nfs.trial import Unsafe, require_safe_server
from corolistener.host.nfs.xdr import User
from corolistener.host.threads import run_in_thread

CALL_S = 8.0


@dataclass(frozen=True, slots=True)
class Ability:
    """What was verified. It stays valid while the mounts are the same, so an outage does not revoke it.

    - `shares`: the storages that can be blocked.
    - `heartbeat`: the heartbeat file and the user that may write to it, if the block would cut it off too.
    - `obstacle`: why no isolation is possible, or ''.
    - `unsafe`: the servers that have failed their trial. They are not tried again.
    - `sources`: the addresses from which this machine reaches the servers of `shares`.
    - `tried`: the shares that have passed the trial, but no later step. They need no second throwaway client.
    """

    shares: dict[str, Share] = field(default_factory=dict)
    heartbeat: tuple[Share, User] | None = None
    obstacle: str = "its shares are not verified yet"
    unsafe: frozenset[Server] = frozenset()
    sources: tuple[str, ...] = ()
    tried: frozenset[Share] = frozenset()

    @property
    def unwatched(self) -> tuple[str, ...]:
        """The storages whose server does not hold the heartbeat file."""
        watched = None if self.heartbeat is None else self.heartbeat[0].server
        return tuple(sorted(storage for storage, share in self.shares.items() if share.server != watched))


async def examine_ability(
    before: Ability, storages: Mapping[str, str], disk: str, uuids: Collection[str], mirrored: bool = False
) -> Ability:
    """Return the ability now. `storages` has the path of each storage, and `uuids` are the managed VMs.

    `mirrored`: True if the cluster uses mirrors.
    """
    shares = {}
    unsafe = frozenset[Server]()
    tried = frozenset[Share]()
    why = "it has no shared storage"
    # For mirrors, the freezer is enough (safety rule 52).
    to_block = {each: path for each, path in storages.items() if not (mirrored and each == mirrors.DIRECTORY)}
    for storage, path in to_block.items():
        try:
            share = await run_in_thread(partial(require_isolatable_share, path))
            if share != before.shares.get(storage):
                if share not in before.tried:
                    await _try_server_unless_unsafe(share.server, before.unsafe | unsafe)
                tried |= {share}
                await _verify_share(share)
                tried -= {share}
            shares[storage] = share
        except Unsafe as error:
            unsafe |= {error.server}
            why = str(error)
        except OSError as error:
            why = error.strerror or str(error)
    if not shares and not mirrored:
        return Ability(obstacle=why, unsafe=unsafe, tried=tried)
    addresses = {each.server.address for each in shares.values()}
    heartbeat = None
    obstacle = ""
    try:
        heartbeat = await _find_heartbeat_access(before, disk, addresses)
        if shares:
            await run_in_thread(block.refuse_earlier_rules)
        await run_in_thread(partial(_require_freezable_vms, uuids, addresses))
    except OSError as error:
        obstacle = error.strerror or str(error)
    sources = await run_in_thread(partial(_nfs_client_addresses, [storages[each] for each in shares]))
    return Ability(shares, heartbeat, obstacle, unsafe, sources, tried)


def _nfs_client_addresses(paths: Collection[str]) -> tuple[str, ...]:
    options = {each.partition("=") for path in paths for each in storage_probe.mount_of(path).options}
    return tuple(sorted(value for name, _, value in options if name == "clientaddr"))


async def _try_server_unless_unsafe(server: Server, unsafe: Collection[Server]) -> None:
    if server in unsafe:
        raise Unsafe(server)
    await require_safe_server(server, CALL_S)


async def _verify_share(share: Share) -> None:
    await run_in_thread(block.refuse_earlier_rules)
    with contextlib.closing(Client(share.server, CALL_S)) as client:
        if not await client.server_knows_client(share.client):
            raise OSError(f"{share.server.address} has no client {share.client!r}: after a rename, reboot this host")
    await run_in_thread(partial(block.rehearse_on_unused_port, share.server))


async def _find_heartbeat_access(before: Ability, disk: str, addresses: Collection[str]) -> tuple[Share, User] | None:
    """Return the heartbeat file's share and a user that may write to it, or None if no block cuts it off. Raises OSError."""
    options = (await run_in_thread(partial(storage_probe.mount_of, disk))).options
    if not disk or not any(f"addr={each}" in options for each in addresses):
        return None
    share = await run_in_thread(partial(require_isolatable_share, disk))
    if before.heartbeat is not None and before.heartbeat[0] == share:
        return before.heartbeat
    why = ""
    for user in await run_in_thread(lambda: list(_candidate_users())):
        cells = NfsCells(disk, share, user, CALL_S)
        try:
            await cells.check_access()
            return share, user
        except EffectError as error:
            why = error.why
        finally:
            await cells.end_session()
    raise OSError(f"an isolated node would not reach {disk}: {why}")


def _candidate_users() -> Iterator[User]:
    """Yield root, and the users that may own the file if the server squashes root."""
    yield User()
    for name in share_files.QEMU_USERS:
        with contextlib.suppress(KeyError):
            found = pwd.getpwnam(name)
            yield User(found.pw_uid, found.pw_gid)


def _require_freezable_vms(uuids: Collection[str], addresses: Collection[str]) -> None:
    if not (freezer.CGROUPS / "cgroup.controllers").exists():
        raise OSError("this machine does not use cgroup v2")
    for pid in freezer.qemu_pids(uuids):
        freezer.freeze(pid, dry_run=True)
        freezer.refuse_other_writes(pid, addresses)
