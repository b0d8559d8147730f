"""Reads the files that a user writes or names: with a size limit, and in UTF-8. Blocks."""

import os
import select
import stat
import sys
from typing import BinaryIO

from corolistener.errors import ConfigError

WRITER_MS = 500
"""How long a named pipe may be without a writer."""
BOM = "\ufeff"


def read(path: str, most: int, what: str) -> bytes:
    """Return the content of a file or pipe, or of stdin for "-". `what` names the kind of file. Raises ConfigError."""
    try:
        if path == "-":
            data = sys.stdin.buffer.read(most + 1)
        else:
            with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
                data = _await_pipe_writer(file)
                os.set_blocking(file.fileno(), True)
                data += file.read(most + 1)
    except OSError as error:
        raise ConfigError(path, 0, f"cannot be read: {error.strerror or error}") from None
    if len(data) > most:
        raise ConfigError(path, 0, f"longer than {most} bytes: too large for {what}")
    return data


def _await_pipe_writer(file: BinaryIO) -> bytes:
    """Wait for the writer of a named pipe, and return what the test for a writer has consumed. A writer may be slow."""
    waiting = select.poll()
    waiting.register(file, select.POLLIN)
    if not stat.S_ISFIFO(os.fstat(file.fileno()).st_mode) or waiting.poll(WRITER_MS):
        return b""
    try:
        first = os.read(file.fileno(), 1)
    except BlockingIOError:
        return b""
    if not first:
        raise OSError("no program writes to this named pipe")
    return first


def decode(data: bytes, path: str, errors: str = "strict") -> str:
    """Decode UTF-8. Return the text with LF line ends and without byte order marks. Raises ConfigError."""
    if b"\0" in data[:4]:  # such a file can be valid UTF-8, in which no key would be found
        raise ConfigError(path, 0, "not UTF-8: it has NUL bytes, like UTF-16 or UTF-32; save the file as UTF-8")
    try:
        text = data.decode("utf-8-sig", errors)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ConfigError(path, line, f"not UTF-8: byte {error.start}; save the file as UTF-8") from None
    # Files that were joined with cat have a byte order mark at the beginning of a later line.
    return text.replace("\r\n", "\n").replace("\r", "\n").replace(f"\n{BOM}", "\n").lstrip(BOM)
