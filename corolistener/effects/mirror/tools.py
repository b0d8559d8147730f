"""Runs the programs of DRBD and LVM, and turns a failure into one line."""

import asyncio

from corolistener.errors import EffectError
from corolistener.host.programs import Programs, describe_exit

PACKAGES = {
    "drbdadm": "drbd-utils",
    "drbdmeta": "drbd-utils",
    "drbdsetup": "drbd-utils",
    "lvm": "lvm2",
    "modprobe": "kmod",
    "udevadm": "udev",
}
LIMIT_S = 60.0
SPACING_S = 0.001
NOISE = ("Command '", "WARNING:", "additional info")
"""drbdadm repeats a failed command, with the shared secret in it."""


def mirror_error(why: str) -> EffectError:
    return EffectError("mirror", why)


class Tools:
    """Starts one program in a turn of the event loop, so that the failover of many mirrors delays no heartbeat."""

    def __init__(self) -> None:
        self._programs = Programs()
        self._turn = asyncio.Lock()

    async def run(self, program: str, verb: str, *words: str, stdin: str = "") -> str:
        """Return the program's output. Raises EffectError."""
        async with self._turn:
            await asyncio.sleep(SPACING_S)
        try:
            async with asyncio.timeout(LIMIT_S):
                ended, output = await self._programs.run_with_output((program, verb, *words), stdin.encode())
        except TimeoutError:
            raise mirror_error(f"`{program} {verb}` hangs; look for a failing disk in `dmesg`") from None
        except FileNotFoundError:
            raise mirror_error(f"{program} is missing; install {PACKAGES[program]}") from None
        except OSError as error:
            raise mirror_error(f"{program} cannot be run: {error.strerror}") from None
        if ended.code:
            lines = [line for line in ended.stderr_lines() if not line.startswith(NOISE)]
            raise mirror_error(f"{program} {verb}: {' '.join(lines[:2]) or describe_exit(ended.code)}")
        return output

    def close(self) -> None:
        self._programs.close()
