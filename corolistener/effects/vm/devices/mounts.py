"""Keeps the mount of a shared storage: mounts it if it is missing, and has it outlast the daemon at a shutdown.

A line in /etc/fstab, an enabled mount unit and an automount all count. `systemctl mask --runtime` keeps a share unmounted, but
has no effect on a mount unit in /etc/systemd/system.
"""

import asyncio
import contextlib
import zlib

from corolistener.errors import EffectError
from corolistener.host import storage_probe, systemd
from corolistener.host.programs import Programs
from corolistener.host.threads import run_in_thread

AGAIN_S = 5.0
LIMIT_S = 180.0
"""The timeout of one attempt. mount.nfs goes on trying for two minutes."""


class Mount:
    """The mount of one storage. At most one attempt is in flight, and the storage's tests never wait for it."""

    def __init__(self) -> None:
        self._programs = Programs()
        self._work: asyncio.Task[None] | None = None
        self._ordered = ""

    def on_storage_tested(self, why: str, point: str) -> None:
        """Act on a test of the storage. `why` it has failed, or ''; `point`: where it was last mounted, or ''."""
        if self._work is not None and not self._work.done():
            return
        if why.endswith(storage_probe.NOT_MOUNTED):
            self._work = asyncio.create_task(self._try_to_mount(why.removesuffix(storage_probe.NOT_MOUNTED)))
        elif not why and point != self._ordered:
            self._work = asyncio.create_task(self._order_unmount_after_daemon(point))

    def close(self) -> None:
        if self._work is not None:
            self._work.cancel()

    async def _try_to_mount(self, point: str) -> None:
        """systemd is asked if it knows the mount, so that its order, its log and an operator's mask apply."""
        state = ""
        if systemd.is_running():
            state = await self._run_for_output("systemctl", "show", "--property=LoadState", point)
        if state not in ("", "LoadState=not-found"):
            await self._run_for_output("systemctl", "start", "--job-mode=fail", point)
        elif await run_in_thread(lambda: storage_probe.is_in_fstab(point)):
            await self._run_for_output("mount", "--target", point)
        await asyncio.sleep(AGAIN_S)

    async def _order_unmount_after_daemon(self, point: str) -> None:
        """Start an empty unit that stands between the mount and the daemon. systemd stops the three in the reverse order.

        The daemon's own unit must not follow the mount: its restart would wait for a server that is away.
        """
        self._ordered = point
        if not point:
            return
        with contextlib.suppress(EffectError):
            if await run_in_thread(systemd.runs_this_process):
                mount = await self._run_for_output("systemd-escape", "--path", "--suffix=mount", point)
                quoted = mount.replace("\\", "\\\\")  # systemd-run removes one level of backslashes
                await self._run_for_output(
                    "systemd-run",
                    f"--unit=corolistener-storage-{zlib.crc32(mount.encode()):08x}",  # so there is only one
                    "--description=corolistener leaves before its storage is unmounted",
                    f"--property=After={quoted}",
                    "--property=Before=corolistener.service virt-guest-shutdown.target",
                    "--remain-after-exit",
                    "/bin/true",
                )

    async def _run_for_output(self, *words: str) -> str:
        """Run a program, and return its output. The next test of the storage shows whether it has helped."""
        try:
            _, output = await asyncio.wait_for(self._programs.run_with_output(words, b""), LIMIT_S)
        except OSError:
            return ""
        return output.strip()
