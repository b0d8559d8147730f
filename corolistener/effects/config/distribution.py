"""Performs the actions of lane `config`: reads, changes, installs, withdraws and reloads corosync.conf.

confchange/apply describes the actions. File operations run in a thread, so that a slow disk does not delay anything else.

A reload is dangerous while a name server is down: corosync resolves all node names, and hangs on every node during the lookup.
So a reload is requested only if the change affects a setting that corosync uses. If only priorities change, each node only
updates the version number in its running corosync.
"""

import contextlib
import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

from corolistener.confchange.apply import ConfigAction, perform_config_action
from corolistener.confchange.reading import config_id
from corolistener.core.model.config import Cluster, ConfigId
from corolistener.core.protocol.actions import InstallConfig, MendConfig, ReloadConfig, WithdrawConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.rewrite import with_version
from corolistener.coroconf.successor import same_for_corosync
from corolistener.coroconf.tree import parse
from corolistener.corosync.errors import CsError
from corolistener.effects.config import corosync_check, outvoted
from corolistener.effects.peer.pull import Pull
from corolistener.errors import ConfigError, CorolistenerError, EffectError
from corolistener.host.corosync_conf import EDITED, Undone, Versions
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId


class Corosync(Protocol):
    """The interface for requests to corosync. The methods raise CorolistenerError, CsError or OSError."""

    async def reload_on_all_nodes(self, version: int, names: Sequence[str]) -> None:
        """Make corosync on every node reload its file, and wait until the local corosync uses `version`.

        `names` lists the ring addresses in the file.
        """
        ...

    async def renumber_config(self, old: int, new: int) -> None:
        """If the local corosync uses configuration version `old`, change that number to `new` without a reload."""
        ...

    async def reread_local_config(self, restart: bool) -> None:
        """Make the local corosync read its file again, whatever version it uses: by a restart, or else by a reload."""
        ...


class ConfigFile:
    """Performs the actions of lane `config` on this node's corosync.conf.

    - `ours`: the id of the file's content at startup, used to detect edits made outside this daemon. After such an edit, the
      next configuration change always makes corosync reload the file.
    - `worse(old, new)`: returns the reason if corosync would refuse the new file but accept the old file, otherwise ''.
    """

    def __init__(
        self,
        path: Path | str,
        me: NodeId,
        corosync: Corosync,
        ours: ConfigId | None = None,
        worse: Callable[[bytes, bytes], str] = corosync_check.why_only_new_is_rejected,
    ) -> None:
        self.versions = Versions(path)
        self._me = me
        self._corosync = corosync
        self._ours = ours
        self._worse = worse
        self.on_replaced: Callable[[str], None] = lambda path: None
        """Called when a manual edit of corosync.conf is overwritten. The argument is the path of the edit's backup copy."""
        self.asking: Callable[[], Pull] = lambda: Pull(Path(path), me=me)
        """Returns the keys and the port with which the other nodes are asked for their files."""
        self.undone: Undone | None = None
        """The last rollback that is recorded on the disk."""

    def load(self) -> tuple[Cluster, bytes]:
        """Return the parsed cluster configuration and the bytes of the file. Raises ConfigError."""
        return self.versions.load()

    async def perform(self, action: ConfigAction | MendConfig) -> Outcome:
        """Perform the action. Returns FAILED for a problem with the configuration. Raises EffectError for a system error.

        In a DONE outcome, `cluster` describes the file that is now in place. The exception is a reload, which changes no file.
        If the action is cancelled, its thread keeps running. The directory lock makes the next action wait for that thread.
        """
        if isinstance(action, MendConfig):
            return await self._replace_outvoted_file(action)
        try:
            before = (
                await run_in_thread(self._read_file_or_empty) if isinstance(action, InstallConfig | WithdrawConfig) else b""
            )
            if (
                isinstance(action, InstallConfig)
                and before
                and (why := await run_in_thread(partial(self._worse, before, action.text)))
            ):
                return Outcome(Result.REFUSED, why=f"corosync would not start with this file here: {why}")
            outcome = await run_in_thread(lambda: perform_config_action(self.versions, self._me, action))
        except ConfigError as error:
            return Outcome(Result.FAILED, why=str(error))
        if isinstance(action, ReloadConfig) and outcome.result is Result.DONE:
            return await self._reload_corosync(action, outcome.text)
        kept = dict(outcome.facts).get(EDITED)
        if kept and isinstance(action, InstallConfig) and not _installs_manual_edit(before, action):
            self.on_replaced(kept)
        if before:
            await self._renumber_without_reload(before)
        return outcome

    async def _replace_outvoted_file(self, action: MendConfig) -> Outcome:
        """Replace an edited local file with the file of most nodes, and make corosync read it."""
        if hashlib.sha256(await run_in_thread(self._read_file_or_empty)).hexdigest() == action.in_force.sha256:
            return Outcome(Result.DONE)
        try:
            lost = await run_in_thread(partial(outvoted.install_majority_file, self.asking(), self.versions, action.known))
            if lost is None:
                return Outcome(Result.DONE)
            cluster, _ = await run_in_thread(self.load)
        except ConfigError as error:
            return Outcome(Result.FAILED, why=str(error))
        how = "restarted" if lost.cut else "reloaded"
        facts = (("nodes", ",".join(map(str, lost.nodes))), ("kept", lost.kept), ("corosync", how))
        try:
            await self._corosync.reread_local_config(restart=lost.cut)
        except (CorolistenerError, CsError, OSError) as error:
            why = f"corosync still uses the replaced file ({error}): run `systemctl restart corosync`"
            return Outcome(Result.FAILED, why, facts[:-1], cluster)
        return Outcome(Result.DONE, facts=facts, cluster=cluster)

    def _read_file_or_empty(self) -> bytes:
        with contextlib.suppress(ConfigError):
            return self.versions.read_bytes()
        return b""

    async def _renumber_without_reload(self, before: bytes) -> None:
        """Set the new version number in the running corosync, if the change needs no reload. `before` is the old file."""
        with contextlib.suppress(ConfigError, EffectError, CsError):  # if renumbering fails, corosync reloads the file instead
            after = await run_in_thread(self.versions.read_bytes)
            old = config_id(before)
            new = config_id(after)
            ours = self._ours
            self._ours = new
            if old == ours and old.version != new.version and same_for_corosync(before, after):
                await self._corosync.renumber_config(old.version, new.version)

    async def _reload_corosync(self, action: ReloadConfig, text: bytes) -> Outcome:
        names = [address for node in read_facts(parse(text)).nodes for address in node.addresses]
        try:
            await self._corosync.reload_on_all_nodes(action.config.version, names)
        except CsError as error:
            raise EffectError("reload", f"{error}; its log says why") from error
        except EffectError as error:
            raise EffectError("reload", error.why) from error
        except (CorolistenerError, OSError) as error:
            raise EffectError("reload", str(error)) from error
        return Outcome(Result.DONE)


def _installs_manual_edit(edit: bytes, action: InstallConfig) -> bool:
    """Return whether the action installs the manually edited text `edit`. Version numbers are ignored in the comparison."""
    try:
        return with_version(edit, action.config.version) == action.text
    except ConfigError:
        return False
