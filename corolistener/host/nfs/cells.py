"""Reads and writes the cells of a file on NFS like host/rawdevice, but without the kernel's client."""

import asyncio
import contextlib
import mmap
from collections.abc import Iterable

from corolistener.errors import EffectError
from corolistener.host.nfs.client import Client, File
from corolistener.host.nfs.mounts import Share
from corolistener.host.nfs.xdr import User
from corolistener.host.rawdevice import CELLS_MOST, Image
from corolistener.host.rawworker import CELL


class NfsCells:
    """A file for one caller at a time. After an error, a new session replaces the old one, so that no old call is served."""

    def __init__(self, path: str, share: Share, user: User, limit_s: float | None) -> None:
        self.path = path
        self.limit_s = limit_s
        self._share = share
        self._client = Client(share.server, limit_s)
        self._client.user = user
        self._file: File | None = None
        self._memory = mmap.mmap(-1, CELLS_MOST * CELL)

    async def write_then_read(
        self, writes: Iterable[tuple[int, bytes]] = (), reads: Iterable[range] = (), anew: bool = False
    ) -> Image:
        """See `RawDevice.write_then_read`."""
        client = self._client
        client.limit_s = self.limit_s
        try:
            if self._file is None:
                await client.begin_session(f"corolistener on {self._share.client}")
            if self._file is None or anew:
                self._file = await client.look_up_file(self._share.path)
            file = self._file
            for index, content in writes:
                await self._write_and_verify_cell(file, index, content)
            for cells in reads:
                data = await client.read(file, cells.start * CELL, len(cells) * CELL)
                self._memory[cells.start * CELL : cells.stop * CELL] = data
        except OSError as error:
            self.close()
            raise EffectError(self.path, error.strerror or str(error)) from None
        except asyncio.CancelledError:
            self.close()
            raise
        return Image(self._memory, file.size // CELL, file.inode)

    async def check_access(self) -> None:
        """Raise EffectError unless the file can be read and written. A write of no bytes changes nothing."""
        await self.write_then_read([(0, b"")], [range(1)])

    async def _write_and_verify_cell(self, file: File, index: int, content: bytes) -> None:
        if (index + 1) * CELL > file.size:
            raise OSError(f"it has no cell {index}")
        await self._client.write(file, index * CELL, content)
        if await self._client.read(file, index * CELL, len(content)) != content:
            raise OSError(f"cell {index} does not read back as it was written")

    async def end_session(self) -> None:
        """End the session in order, if there is one."""
        with contextlib.closing(self), contextlib.suppress(OSError):
            if self._file is not None:
                await self._client.end_session()

    def close(self) -> None:
        """Drop the connection. The file can be used again."""
        self._file = None
        self._client.close()
