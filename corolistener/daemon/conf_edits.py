"""Reports edits of corosync.conf that were made by hand: they are on this node only, and are not in force.

`config push` is the way to change all nodes. Nothing here spreads an edit. When another node changes corosync.conf, the
edited file is replaced and kept beside it.
"""

import asyncio
import contextlib
import os
import time
from functools import partial

from corolistener.core.model.config import Cluster
from corolistener.core.protocol import commands
from corolistener.daemon.node import Node
from corolistener.effects.confstore import Undone, Versions
from corolistener.effects.detached import detached
from corolistener.errors import ConfigError, EffectError

LOOK_S = 0.5
SETTLE_S = 0.1
"""How long the file must be unchanged before it is read: an editor may write it in several steps."""


async def read(node: Node, path: str) -> Cluster:
    """Return the facts of corosync.conf for the core. An edited file is only reported.

    If another file is installed during the read, the read is repeated.
    """
    files = node.core.files
    while True:
        before = files().own.id
        try:
            found, _ = await detached(Versions(path).load)
        except ConfigError as error:
            node.log.say("config-differs", agreed=before.version, why=error)
            return files().own
        if files().own.id == before:
            break
    if files().accepts(found.id):
        return found
    why = f"{path} was edited by hand: `{commands.push(path)}` puts it into force on all nodes"
    node.log.say("config-differs", version=found.id.version, agreed=before.version, why=why)
    return files().own


async def watch(node: Node) -> None:
    """Report an edit within a second, and report when an edited file is replaced. Record rollbacks. Runs until cancelled."""
    file = node.config_file
    file.on_replaced = lambda kept: node.log.say("config-edit-replaced", kept=kept)
    with contextlib.suppress(ConfigError):
        file.undone = next(reversed(await detached(file.versions.undone)), None)
    told = None
    while True:
        files, stamp = node.core.files, partial(_stamp, str(file.versions.path))
        seen = (await detached(stamp), files().own.id, files().in_force, files().agreed)
        if seen != told:
            await asyncio.sleep(SETTLE_S)
            if await detached(stamp) == seen[0] and not files().busy:
                await _look(node)
                await _record_rollback(node)
                told = seen
        await asyncio.sleep(LOOK_S)


async def _look(node: Node) -> None:
    """Cache the text of corosync.conf if the core knows this file. Otherwise save the cached text and report the edit."""
    versions, files = node.config_file.versions, node.core.files
    with contextlib.suppress(ConfigError):
        found, text = await detached(versions.load)
        if files().busy:
            return
        if found.id == files().own.id:
            versions.in_force = text
            return
    with contextlib.suppress(EffectError):  # the next change tries again, and reports the error
        await detached(versions.keep_in_force)
    if files().agreed:
        await read(node, str(versions.path))


async def _record_rollback(node: Node) -> None:
    """Write the core's last rollback to the disk, because the core forgets it with the next one and when the daemon ends."""
    file, last = node.config_file, node.status().rolled_back
    if last is None or not last.done or (file.undone is not None and file.undone.version == last.version):
        return
    if last.lost and node.core.files().in_force.version <= last.version:
        return  # the master's change is not committed yet
    undone = Undone(last.version, last.to, last.lost, time.time() - last.ms_ago / 1000)
    with contextlib.suppress(EffectError):  # the rollback is also in the log
        await detached(partial(file.versions.record, undone))
        file.undone = undone


def _stamp(path: str) -> tuple[int, ...]:
    """Return values that change with the file; () if it does not exist."""
    try:
        look = os.stat(path)
    except OSError:
        return ()
    return look.st_mtime_ns, look.st_size, look.st_ino
