"""Divides `vms.resync_bandwidth_mib` among the resyncs and verifies of this host.

DRBD 8.4 copies a mirror's rates to the peer at each change, and the hosts swap them when they connect. So the rates are read
back, and never assumed. A host lowers a rate whenever it exceeds the share, but raises it only once for each new share. Two
hosts with different shares therefore settle on the lower one.

DRBD has no common limit. A new resync can exceed ours by its idle share, for a second or two.
"""

import asyncio
import re
from collections.abc import Callable
from typing import NamedTuple

from corolistener.core.model.mirrors import ATTACHED, Disk, Link
from corolistener.effects.mirror import names, resource_file
from corolistener.effects.mirror.tools import Tools
from corolistener.effects.mirror.watch import AGAIN_S, Watch
from corolistener.errors import EffectError
from corolistener.host.drbd_kernel import is_drbd_9_loaded

EVERY_S = 1.0
LEAST_KIB = 250
"""DRBD takes no lower `c-max-rate`."""
KIB_PER_BUFFER = 20
"""DRBD requests at most half of `max-buffers` pages of 4 KiB, ten times a second."""


class Rates(NamedTuple):
    """DRBD's disk options of these names, in KiB per second. `c_fill_target` is in sectors."""

    resync_rate: int
    c_fill_target: int
    c_min_rate: int
    c_max_rate: int

    @property
    def is_paced(self) -> bool:
        """Return whether `rates_for_share` has made these rates. The peer's may have replaced all but `c_min_rate`."""
        return self.c_min_rate == 0 or self.resync_rate == self.c_max_rate

    def as_drbdsetup_options(self) -> list[str]:
        return [f"--{name.replace('_', '-')}={value}" for name, value in self._asdict().items()]


UNPACED = Rates(resync_rate=50 << 10, c_fill_target=2048, c_min_rate=20 << 10, c_max_rate=250 << 10)
"""The values of resource_file.DISK."""


class Options(NamedTuple):
    """What the kernel has for a mirror. `buffers` is 0 without a connection."""

    rates: Rates
    buffers: int


class Wish(NamedTuple):
    """`share`: KiB per second, or None without a limit. `link` and `disk` are here because their changes replace the rates."""

    share: int | None
    running: bool
    link: Link
    disk: Disk


def rates_for_share(share: int) -> Rates:
    """Return the rates with which a resync reaches its share within about ten seconds, and never exceeds it.

    DRBD speeds up in steps that grow with the fill target, here the data of 10 ms. Any `c_min_rate` but 0 would hold the
    resync down to that rate while a guest uses the disk.
    """
    sectors = 2 * share // 100
    return Rates(resync_rate=share, c_fill_target=max(sectors, UNPACED.c_fill_target), c_min_rate=0, c_max_rate=share)


def bandwidth_share_kib(limit_mib: int, count: int) -> int:
    """Return the KiB per second of each of `count` resyncs. A count above 8 is rounded up, which saves calls."""
    step = 1 << max(count.bit_length() - 3, 0)
    parts = max(count + -count % step, 1)
    return max((limit_mib << 10) // parts, LEAST_KIB)


def parse_options(text: str) -> dict[str, Options]:
    """Read `drbdsetup show --show-defaults`. Return the options of each resource that has a disk."""
    found = {}
    for name, body in re.findall(r'^resource "?([^\s"]+)"? \{(.*?)^\}', text, re.MULTILINE | re.DOTALL):
        values = {key.replace("-", "_"): int(value) for key, value in re.findall(r"(?<![\w-])([\w-]+)\s+(\d+)[ks]?;", body)}
        if values.keys() >= set(Rates._fields):
            rates = Rates(*(values[key] for key in Rates._fields))
            found[name] = Options(rates, values.get("max_buffers", 0))
    return found


class Pace:
    """`limit_mib` returns the present setting. If it has never been set since the host's boot, DRBD gets no call."""

    def __init__(self, tools: Tools, watch: Watch, limit_mib: Callable[[], int | None]) -> None:
        self._tools = tools
        self._watch = watch
        self._limit_mib = limit_mib
        self._granted: dict[str, Wish] = {}

    async def adjust_rates_forever(self) -> None:
        while True:
            try:
                await self.adjust_rates()
            except (EffectError, OSError):  # a disk or a connection has gone since the listing
                await asyncio.sleep(AGAIN_S)
            await asyncio.sleep(EVERY_S)

    async def adjust_rates(self) -> None:
        """Give each mirror its share. Raises EffectError and OSError."""
        limit = self._limit_mib()
        mark = names.RUN / "paced"
        if self._watch.no_listing or (limit is None and not mark.exists()):
            return
        if is_drbd_9_loaded():
            return  # DRBD 9 has these options for each peer
        mark.touch()
        wishes = self._wanted_shares(limit)
        self._granted = {name: wish for name, wish in self._granted.items() if wishes.get(name) == wish}
        watched = limit is not None and any(each.running for each in wishes.values())
        if self._granted == wishes and not watched:
            return
        shown = parse_options(await self._tools.run("drbdsetup", "show", "all", "--show-defaults"))
        found = {name: shown[names.drbd_resource(name)] for name in wishes if names.drbd_resource(name) in shown}
        for name in sorted(found, key=lambda name: not _exceeds_share(found[name], wishes[name])):  # make room first
            await self._apply_share(name, wishes[name], found[name])

    def _wanted_shares(self, limit: int | None) -> dict[str, Wish]:
        """Return the share of each mirror that is attached and not frozen. An idle mirror gets the share that it would have if
        all began a resync at once."""
        states = {name: self._watch.resource_state(name) for name in self._watch.records}
        running = {name for name, state in states.items() if state.resyncing or state.verifying}
        wishes = {}
        for name, state in states.items():
            count = len(running) if name in running else len(states)
            share = None if limit is None else bandwidth_share_kib(limit, count)
            if state.disk in ATTACHED and not state.frozen:
                wishes[name] = Wish(share, name in running, state.link, state.disk)
        return wishes

    async def _apply_share(self, name: str, wish: Wish, found: Options) -> None:
        is_new = name not in self._granted
        if wish.share is None:
            rates = UNPACED
            sets_rates = is_new and found.rates.is_paced
            buffers = resource_file.BUFFERS
            # no handler awaits a permit
            is_settled = wish.running or self._watch.resource_state(name).peer_disk is Disk.UP_TO_DATE
            sets_buffers = is_new and is_settled and found.buffers > buffers
        else:
            rates = rates_for_share(wish.share)
            sets_rates = _exceeds_share(found, wish) or (is_new and wish.running and found.rates != rates)
            buffers = wish.share // KIB_PER_BUFFER
            sets_buffers = wish.running and found.buffers < buffers
        if sets_rates:
            if not self._is_still_wanted(name, wish):
                return
            # This call suspends no I/O, and waits for no handler.
            minor = names.drbd_minor(self._watch.records[name].slot)
            await self._tools.run("drbdsetup", "disk-options", str(minor), *rates.as_drbdsetup_options())
        if sets_buffers and wish.link is Link.CONNECTED:
            if not self._is_still_wanted(name, wish):
                return
            # This call holds DRBD's lock while it waits for the thread that runs handlers (safety rule 52). So it is rare.
            endpoints = resource_file.endpoints(self._watch.records[name])
            await self._tools.run("drbdsetup", "net-options", *endpoints, f"--max-buffers={buffers}")
        self._granted[name] = wish

    def _is_still_wanted(self, name: str, wish: Wish) -> bool:
        """Return whether the latest listing still calls for this wish."""
        return self._wanted_shares(self._limit_mib()).get(name) == wish


def _exceeds_share(found: Options, wish: Wish) -> bool:
    return wish.share is not None and found.rates.c_max_rate > wish.share
