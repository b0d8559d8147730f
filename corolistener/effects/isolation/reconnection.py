"""Gets the kernel's NFS client going after an isolation."""

import contextlib
from collections.abc import Collection
from pathlib import Path

from corolistener.host.nfs.client import Server

TRANSPORTS = Path("/sys/kernel/sunrpc/xprt-switches")
RECOVER = Path("/sys/module/nfs/parameters/recover_lost_locks")


def reconnect_nfs_now(servers: Collection[Server]) -> None:
    """End the back-off of the connections, which can last a minute. It needs Linux 5.14, and may block."""
    addresses = {each.address for each in servers}
    for file in TRANSPORTS.glob("*/xprt-*-tcp/dstaddr"):
        with contextlib.suppress(OSError):
            if (address := file.read_text().strip()) in addresses:
                file.write_text(address)


class LockRecovery:
    """Lets the kernel take locks again that the server has given up. Otherwise the guests would get I/O errors.

    That is right only while no other instance can have had the locks. A file in `run` says that we have switched it on.
    """

    def __init__(self, run: str) -> None:
        self._note = Path(run, "isolation-recovers")

    @property
    def allowed(self) -> bool:
        return self._note.exists()

    def is_enabled_by_others(self) -> bool:
        """Return whether the recovery is on although the daemon has not switched it on."""
        with contextlib.suppress(OSError):
            return RECOVER.read_text().strip() == "Y" and not self.allowed
        return False

    def enable(self) -> None:
        with contextlib.suppress(OSError):
            if RECOVER.read_text().strip() == "N":
                self._note.touch()
                RECOVER.write_text("Y")

    def disable_if_ours(self) -> None:
        with contextlib.suppress(OSError):
            if self.allowed:
                RECOVER.write_text("N")
                self._note.unlink()
