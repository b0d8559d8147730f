"""Test setup: one node's directory with a corosync.conf, and the effect of lane `config` that manages this file."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from corolistener.confchange.apply import ConfigAction
from corolistener.confchange.reading import config_id
from corolistener.core.model.edits import Change
from corolistener.core.protocol.actions import InstallConfig, PrepareConfig
from corolistener.core.protocol.events import Outcome
from corolistener.effects.config.distribution import ConfigFile
from corolistener.ids import NodeId, Ticket

from .conffiles import names

T1 = Ticket(1)
ME = NodeId(2)
MEMBERS = (NodeId(1), NodeId(2))


async def no_reload(version: int) -> None:
    raise AssertionError("nobody asked for a reload")


def unjudged(old: bytes, new: bytes) -> str:
    """Accept every file, because the test files do not match a real machine. tests/lab/membership/test_config.py uses a real
    corosync."""
    return ""


@dataclass
class Corosync:
    """A fake corosync that records the requested versions, and the host names that a reload would resolve."""

    reloads: Callable[[int], Awaitable[None]] = no_reload
    names: list[str] = field(default_factory=list)
    renumbered: list[tuple[int, int]] = field(default_factory=list)

    async def reload_on_all_nodes(self, version: int, names: Sequence[str]) -> None:
        self.names = list(names)
        await self.reloads(version)

    async def renumber_config(self, old: int, new: int) -> None:
        self.renumbered.append((old, new))

    async def reread_local_config(self, restart: bool) -> None:
        raise AssertionError("only MendConfig asks for this, and it needs other nodes")


@dataclass
class Here:
    """One node's configuration directory, which starts with version 5 of corosync.conf."""

    directory: Path
    reload: Callable[[int], Awaitable[None]] = no_reload

    @property
    def path(self) -> Path:
        return self.directory / "corosync.conf"

    @property
    def file(self) -> ConfigFile:
        return ConfigFile(self.path, ME, Corosync(self.reload), worse=unjudged)

    def do(self, action: ConfigAction) -> Outcome:
        return asyncio.run(self.file.perform(action))

    def prepare(self, change: Change, version: int = 6, members: tuple[NodeId, ...] = MEMBERS) -> Outcome:
        """Prepare a change of the present file, and check that nothing was written."""
        before = {name: (self.directory / name).read_bytes() for name in names(self.directory)}
        outcome = self.do(PrepareConfig(T1, config_id(self.path.read_bytes()), version, change, members))
        assert {name: (self.directory / name).read_bytes() for name in names(self.directory)} == before
        return outcome

    def install(self, text: bytes) -> Outcome:
        return self.do(InstallConfig(T1, config_id(text), text))
