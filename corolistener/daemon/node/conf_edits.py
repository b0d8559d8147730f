"""Reports manual edits of corosync.conf. Such an edit exists only on this node and is not in effect.

This module never distributes an edit: operators use `config push` to change the file on all nodes. When the cluster installs a
new corosync.conf, the edited file is replaced, and a backup is kept in the same directory.
"""

import asyncio
import contextlib
import os
import queue
import time
from collections.abc import Callable
from functools import partial

from corolistener.core.model.config import Cluster
from corolistener.core.model.view import NO_RING
from corolistener.core.protocol import commands
from corolistener.daemon.node.node import Node
from corolistener.errors import ConfigError, EffectError
from corolistener.host.corosync_conf import Undone, Versions
from corolistener.host.threads import run_in_thread, start_thread
from corolistener.host.ticks import sleep_until_tick
from corolistener.ids import NodeId

LOOK_S = 0.5
STAT_S = 0.8
SETTLE_S = 0.1
"""How long the file must be unchanged before it is read: an editor may write it in several steps."""


async def read_unless_edited(node: Node, path: str) -> Cluster:
    """Read corosync.conf and return the cluster configuration for the core.

    If the file was edited by hand, log a warning and return the configuration that the core already uses instead. If a new
    version is installed during the read, read the file again.
    """
    files = node.core.config_file_states
    while True:
        before = files().own.id
        try:
            found, _ = await run_in_thread(Versions(path).load)
        except ConfigError as error:
            node.log.say("config-differs", agreed=before.version, why=error)
            return files().own
        if files().own.id == before:
            break
    if files().may_adopt_file(found.id):
        return found
    if node.core.ring == NO_RING and found.id.version > before.version:
        return files().own  # `config pull` has fetched it, and corosync loads it at its start
    why = f"{path} was edited by hand: `{commands.config_push_command(path)}` applies the edit on all nodes"
    node.log.say("config-differs", version=found.id.version, agreed=before.version, why=why)
    return files().own


async def watch_corosync_conf(node: Node) -> None:
    """Watch corosync.conf until cancelled.

    Logs a manual edit within a second, logs when an edited file is replaced, and records each rollback on disk.
    """
    file = node.config_file
    file.on_replaced = lambda kept: node.log.say("config-edit-replaced", kept=kept)
    with contextlib.suppress(ConfigError):
        file.undone = next(reversed(await run_in_thread(file.versions.read_rollbacks)), None)
    told: object = None

    def known_versions() -> object:
        files = node.core.config_file_states()
        return files.own.id, files.in_force, files.agreed

    with contextlib.closing(_Stamps(str(file.versions.path), node.turned.run_callbacks)) as stamps:
        while True:
            await node.turned.wait_until(lambda: (stamps.last, known_versions()) != told)  # noqa: B023 - it is awaited here
            if (seen := (await run_in_thread(stamps.read_stamp), known_versions())) != told:
                await asyncio.sleep(SETTLE_S)
                if await run_in_thread(stamps.read_stamp) == seen[0] and not node.core.config_file_states().busy:
                    await _check_for_manual_edit(node)
                    await _record_rollback(node)
                    told = seen
            await sleep_until_tick(LOOK_S)


async def _check_for_manual_edit(node: Node) -> None:
    """Check whether corosync.conf was edited by hand.

    If the file is the expected version, cache its content. Otherwise, save a copy of the cached, unedited content, and log the
    edit.
    """
    versions = node.config_file.versions
    files = node.core.config_file_states
    with contextlib.suppress(ConfigError):
        found, text = await run_in_thread(versions.load)
        if files().busy:
            return
        if found.id == files().own.id:
            versions.in_force = text
            return
    with contextlib.suppress(EffectError):  # the next configuration change retries the save and reports any error
        await run_in_thread(versions.save_unedited_copy)
    if files().agreed:
        await read_unless_edited(node, str(versions.path))


async def _record_rollback(node: Node) -> None:
    """Record the last rollback of corosync.conf on disk, because the core's record is lost when the daemon exits."""
    file = node.config_file
    last = node.status()["rolled_back"]
    if last is None or not last["done"] or (file.undone is not None and file.undone.version == last["version"]):
        return
    if last["lost"] and node.core.config_file_states().in_force.version <= last["version"]:
        return  # the master's rollback is not committed yet
    undone = Undone(last["version"], last["to"], tuple(map(NodeId, last["lost"])), time.time() - last["ms_ago"] / 1000)
    with contextlib.suppress(EffectError):  # a failed write is acceptable, because the rollback is also in the log
        await run_in_thread(partial(file.versions.record, undone))
        file.undone = undone


class _Stamps:
    """Keeps `last` up to date from one thread. The disk may hang, and a new thread for each check costs ten times as much.

    `changed` is called in the event loop after each change.
    """

    def __init__(self, path: str, changed: Callable[[], None]) -> None:
        self._path = path
        # a wait for an Event costs twice as much
        self._closed = queue.SimpleQueue[None]()
        self._changed = partial(asyncio.get_running_loop().call_soon_threadsafe, changed)
        self.last: tuple[int, ...] = ()
        start_thread(self._poll_until_closed)

    def _poll_until_closed(self) -> None:
        while True:
            try:
                return self._closed.get(timeout=STAT_S)
            except queue.Empty:
                if (found := self.read_stamp()) != self.last:
                    self.last = found
                    self._changed()

    def read_stamp(self) -> tuple[int, ...]:
        """Return the file's modification time, size and inode, for detecting changes; () if the file does not exist."""
        try:
            look = os.stat(self._path)
        except OSError:
            return ()
        return look.st_mtime_ns, look.st_size, look.st_ino

    def close(self) -> None:
        self._closed.put(None)
