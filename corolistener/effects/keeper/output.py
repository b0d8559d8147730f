"""The keeper's lines in the journal."""

import os


def log_line(text: str) -> None:
    """Write a line to standard error, which may be a pipe without a reader."""
    try:
        os.write(2, f"keeper: {text}\n".encode())
    except OSError:
        pass


class Changes:
    """Writes a lasting problem once."""

    def __init__(self) -> None:
        self._last = ""

    def log_if_new(self, text: str) -> None:
        if text != self._last:
            log_line(text)
        self._last = text

    def clear(self) -> None:
        self._last = ""
