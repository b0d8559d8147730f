"""The format of a copy: a tar file with gzip, with one directory for each kind. Equal files give equal bytes."""

import gzip
import io
import tarfile

from corolistener.errors import EffectError
from corolistener.wire.pull import COPY_MOST

BYTES_MOST = 16 * 1024 * 1024
"""The largest size of all files of a VM together."""

Files = dict[str, bytes]
"""The content of files, by their names."""
Contents = dict[str, Files]
"""The files of each kind, by the kind's name."""


def pack(contents: Contents) -> bytes:
    """Return the copy. Raises EffectError if it is too large."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for kind, files in sorted(contents.items()):
            for name, data in sorted(files.items()):
                member = tarfile.TarInfo(f"{kind}/{name}")
                member.size = len(data)
                member.mode = 0o600
                archive.addfile(member, io.BytesIO(data))
    copy = gzip.compress(buffer.getvalue(), compresslevel=6, mtime=0)
    if buffer.tell() > BYTES_MOST or len(copy) > COPY_MOST:
        raise EffectError("copy", f"it is larger than {BYTES_MOST >> 20} MiB, or than {COPY_MOST >> 10} KiB when compressed")
    return copy


def unpack(copy: bytes) -> Contents:
    """Return the files of a copy whose checksum is verified."""
    contents: Contents = {}
    with tarfile.open(fileobj=io.BytesIO(gzip.decompress(copy)), mode="r:") as archive:
        for member in archive:
            kind, _, name = member.name.partition("/")
            file = archive.extractfile(member)
            if file is not None and "/" not in name:
                contents.setdefault(kind, {})[name] = file.read()
    return contents
