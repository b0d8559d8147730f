"""Connects the effect for isolations to the settings, and keeps its findings current."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Collection, Mapping

from corolistener.core.model.config import IsolationConfig
from corolistener.core.protocol.actions import BeatDisk
from corolistener.core.protocol.events import Outcome
from corolistener.effects.disk.heartbeat import Heartbeat
from corolistener.effects.isolation.effect import IsolationEffect
from corolistener.effects.vm.settings import QEMU, hypervisor_kind_of
from corolistener.settings.schema import Settings

AGAIN_S = 5.0
"""The time between two examinations while there is an obstacle."""
SELDOM_S = 30.0


class Isolating:
    """`pools` returns the paths of the pools. `restarting` is set before a planned restart of the daemon."""

    def __init__(self, settings: Settings, pools: Callable[[], Mapping[str, str]]) -> None:
        self.restarting = False
        self.effect = IsolationEffect(settings.paths.run, self._share_paths)
        self._pools = pools
        self._ever_wanted = False
        self._configured = asyncio.Event()
        self.configure(settings)

    def configure(self, settings: Settings) -> None:
        self._settings = settings
        self._ever_wanted = self._ever_wanted or self._is_enabled
        self._configured.set()

    @property
    def _is_enabled(self) -> bool:
        uri = self._settings.vms.uri
        return self._settings.fencing.isolation_watchdog_ms is not None and bool(uri) and hypervisor_kind_of(uri) is QEMU

    def _share_paths(self) -> list[str]:
        return [self._pools().get(each, each) for each in self.effect.ability.shares]

    def core_config(self, rounds: int) -> IsolationConfig | None:
        """Return the core's view. After the setting was removed, the core must still restore the usual timeout."""
        if not self._ever_wanted:
            return None
        fencing = self._settings.fencing
        usual_ms = _effective_timeout_ms(fencing.watchdog_timeout_ms, rounds)
        if fencing.isolation_watchdog_ms is None:
            return IsolationConfig(usual_ms, usual_ms, rounds, obstacle="fencing.isolation_watchdog_ms is not set")
        short_ms = min(usual_ms, _effective_timeout_ms(fencing.isolation_watchdog_ms, rounds))
        ability = self.effect.ability
        shares = tuple((storage, share.client) for storage, share in sorted(ability.shares.items()))
        return IsolationConfig(
            short_ms, usual_ms, rounds, shares, ability.obstacle, self.restarting, ability.sources, ability.unwatched
        )

    async def beat_disk(self, disk: Heartbeat, action: BeatDisk) -> Outcome:
        """Beat on the disk, past the block if necessary."""
        return await disk.perform(action, await self.effect.update_heartbeat_bypass(disk.path))

    async def keep_examining(self, managed: Callable[[], Collection[str]], changed: Callable[[], None]) -> None:
        """Examine this machine until cancelled. `managed` returns the UUIDs of the managed VMs."""
        while True:
            self._configured.clear()
            if not self._is_enabled:
                await self._configured.wait()
                continue
            storages = {each: self._pools().get(each, each) for each in self._settings.vms.shared_storage}
            if await self.effect.refresh_ability(
                storages, self._settings.disk.device or "", managed(), self._settings.vms.has_mirrors()
            ):
                changed()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(AGAIN_S if self.effect.ability.obstacle else SELDOM_S):
                    await self._configured.wait()


def _effective_timeout_ms(timeout_ms: int, rounds: int) -> int:
    """Return the time until the reset, for a device that counts whole seconds."""
    return math.ceil(timeout_ms / 1000) * 1000 * rounds
