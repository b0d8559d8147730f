"""Checks every few seconds whether this node could act as master, to find problems before a takeover (safety rule 17).

Each check tests a requirement of the master role: a file can be created in the directories, the device exists, the hook can be
executed. The checks run in a separate thread, because a hanging disk is one of the problems that they find.
"""

import asyncio
import errno
import os
import socket
import subprocess
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from corolistener.core.protocol.events import Event, Probed
from corolistener.host.threads import await_shielded
from corolistener.host.ticks import sleep_until_tick

EVERY_S = 5.0
ASKING_S = 2.0
HANGS_S = 5.0
"""A check that takes longer than this is reported as a problem."""
FREE_LEAST = 1 << 20
"""A state disk with fewer free bytes is full. That is more than the ledger frees from its reserve (effects/ledger/reserve)."""


@dataclass(frozen=True, slots=True)
class Needs:
    """The directories, network device and programs that a master needs. `device` is '' if no cloud IP is configured."""

    directories: tuple[tuple[str, str], ...]
    """The purpose and path of each directory in which a master creates files."""
    device: str = ""
    programs: tuple[str, ...] = ()
    unit: str = ""
    """The systemd unit of the service, or '' if the service is not a unit."""
    state: str = ""
    """The state directory, which must also have room."""


def required_directories(locks: str, state: str) -> tuple[tuple[str, str], ...]:
    """The directories in which a master creates files, in the form of `Needs.directories`."""
    return ("lock directory", locks), ("state directory", state)


class Probes:
    """Periodically checks whether this node could act as master.

    - `observe`: is called with the result of the first check in `probe_forever`, and with each result that differs from the
      last.
    - `known`: returns problems that other components have found. These problems are added to each result.
    """

    def __init__(self, needs: Needs, observe: Callable[[Event], None], known: Callable[[], tuple[str, ...]] = tuple) -> None:
        self.needs = needs
        self._known = known
        self._observe = observe
        self._thread = ThreadPoolExecutor(1, "probes")

    async def probe_at_startup(self) -> Event:
        """Run the first check at startup and return its result."""
        return await self._probe_with_timeout()

    async def probe_forever(self) -> None:
        """Repeat the check periodically until cancelled."""
        told = None
        while True:
            await sleep_until_tick(EVERY_S)
            found = await self._probe_with_timeout()
            found = replace(found, problems=found.problems + self._known())
            if found != told:
                self._observe(told := found)

    def close(self) -> None:
        """Stop the thread without waiting for a check that hangs."""
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def _probe_with_timeout(self) -> Probed:
        looking = asyncio.get_running_loop().run_in_executor(self._thread, _probe_needs, self.needs)
        try:
            return await asyncio.wait_for(await_shielded(looking), HANGS_S)
        except TimeoutError:
            return Probed((f"the directory check did not finish within {HANGS_S:.0f} s",))


def _probe_needs(needs: Needs) -> Probed:
    found = find_unmet_needs(needs)
    disk = why_state_disk_is_unusable(needs.state) if needs.state else ""
    if disk and f"state directory {disk}" not in found:
        found += (f"state directory {disk}",)
    return Probed(found, disk)


def why_state_disk_is_unusable(path: str) -> str:
    """Return why data cannot be stored in the directory, or ''. The write finds what the count of free blocks does not show."""
    try:
        with tempfile.NamedTemporaryFile(dir=path, prefix=".corolistener-probe-", buffering=0) as file:
            file.write(b"\n")
        disk = os.statvfs(path)
    except OSError as error:
        return f"{path}: {error.strerror}"
    full = disk.f_blocks and disk.f_bfree * disk.f_frsize < FREE_LEAST
    return f"{path}: {os.strerror(errno.ENOSPC)}" if full else ""


def find_unmet_needs(needs: Needs) -> tuple[str, ...]:
    """Return one message for each requirement of a master that this node does not meet now."""
    found = [_why_unwritable(what, path) for what, path in needs.directories]
    if needs.device and not network_device_exists(needs.device):
        found.append(f"device {needs.device}: is not there")
    found += [f"hook {path}: cannot be executed" for path in needs.programs if not os.access(path, os.X_OK)]
    found.append(_why_unit_cannot_load(needs.unit) if needs.unit else "")
    return tuple(why for why in found if why)


def network_device_exists(device: str) -> bool:
    """Whether this machine has a network device with this name or alternative name."""
    try:
        return socket.if_nametoindex(device) > 0
    except OSError:
        return False


def unit_properties_from_bus(unit: str, names: list[str]) -> dict[str, str] | None:
    """Return properties of a unit, or None if systemctl must be asked. Blocks."""
    from corolistener.effects.service import unit_bus  # ctypes and libsystemd take 2 MB, which only a unit needs

    return unit_bus.properties(unit, names)


def _why_unit_cannot_load(unit: str) -> str:
    """Return why systemd cannot load the unit. Returns '' if the unit can be loaded or if systemd does not respond."""
    if unit_properties_from_bus(unit, ["LoadState"]) == {"LoadState": "loaded"}:
        return ""
    words = ["systemctl", "show", "--property=LoadState", "--", unit]
    try:
        said = subprocess.run(words, capture_output=True, text=True, timeout=ASKING_S, check=False).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ""
    said = said.strip().removeprefix("LoadState=")
    return f"unit {unit}: {said}" if said in ("not-found", "bad-setting", "error", "masked") else ""


def _why_unwritable(what: str, path: str) -> str:
    """Try to create a file in the directory. Returns the error message, or '' on success.

    A full disk is not reported, because an empty lock file can still be created there. `why_state_disk_is_unusable` tests for
    room.
    """
    try:
        with tempfile.NamedTemporaryFile(dir=path, prefix=".corolistener-probe-"):
            return ""
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            return ""
        return f"{what} {path}: {error.strerror}"
