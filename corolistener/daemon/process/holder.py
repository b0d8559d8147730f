"""Starts, asks and ends the holder, a process that keeps an armed watchdog open (watchdog.md#no-feed-by-accident).

The last close of the device feeds it, and systemd closes its store when the unit stops or fails. The reset would then come
after the other nodes have their proof. This module imports no other library, so it works when the daemon's imports fail.

If no holder can start, no watchdog is used. systemd's copy of the descriptor outlasts a kill of the holder. Each new daemon
replaces a missing copy. The keeper borrows the descriptor under a lock, which the daemon takes before it disarms.
So a held host whose holder was killed is reset.
"""

import contextlib
import os
import socket
import subprocess
import sys
from pathlib import Path

from corolistener.effects.fencing import holder_program, watchdog_loan, watchdog_sysfs
from corolistener.effects.fencing.holder_program import ANSWER_S, END, GIVE, NAME
from corolistener.host import kernel

START_S = 0.5
"""How long to wait for a sign that a new holder works. The watchdog is not fed meanwhile."""
PROGRAM = Path(holder_program.__file__).read_bytes()
"""Read at once, because a bad update must not keep a running daemon from arming the watchdog."""


class Holder:
    """The daemon's side. `run` is the run directory. All methods block for up to ANSWER_S."""

    def __init__(self, run: str) -> None:
        self._run = run
        self._path = os.path.join(run, NAME)

    def hold_descriptor(self, descriptor: int) -> None:
        """Start a holder for the descriptor, unless a holder runs. Raises OSError."""
        if holder_program.may_have_listener(self._path):
            return
        self.stop()
        os.makedirs(self._run, 0o755, exist_ok=True)
        with socket.socket(socket.AF_UNIX) as listening:
            listening.bind(self._path)
            os.chmod(self._path, 0o600)  # before listen(), so that no other user can connect
            listening.listen()
            starting = _spawn_holder(listening.fileno(), descriptor)
        with contextlib.suppress(subprocess.TimeoutExpired):  # a slow holder has the descriptor too
            if starting.wait(START_S):
                raise OSError("the holder has ended")

    def fetch_descriptor(self) -> int | None:
        """Return a copy of the descriptor; None if no holder runs."""
        with contextlib.suppress(OSError), self._connect_and_send(GIVE) as line:
            for descriptor in socket.recv_fds(line, 1, 1)[1]:
                os.set_inheritable(descriptor, False)
                return descriptor
        return None

    def stop(self) -> None:
        """End the holder, and wait until it and the keeper have closed the descriptor."""
        with watchdog_loan.without_loan(self._run):
            with contextlib.suppress(OSError), self._connect_and_send(END) as line:
                line.recv(1)
            with contextlib.suppress(OSError):
                os.unlink(self._path)

    def _connect_and_send(self, request: bytes) -> socket.socket:
        line = socket.socket(socket.AF_UNIX)
        line.settimeout(ANSWER_S)
        try:
            line.connect(self._path)
            line.sendall(request)
        except OSError:
            line.close()
            raise
        return line


def _spawn_holder(listening: int, descriptor: int) -> subprocess.Popen[bytes]:
    """Start Python under the holder's name. At the end of a shutdown, systemd spares a process whose name begins with `@`."""
    state = watchdog_sysfs.device_directory(os.fstat(descriptor).st_rdev) / "state"
    with open(kernel.create_memory_file(NAME), "rb") as program:
        os.pwrite(program.fileno(), PROGRAM, 0)
        return subprocess.Popen(
            [f"@{NAME}", "-S", "-P", "-B", "-", str(listening), str(descriptor), state],
            executable=sys.executable,
            env={"PYTHONHOME": sys.base_prefix},  # under another name, Python does not find its library
            stdin=program,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=(listening, descriptor),
            cwd="/",
            start_new_session=True,
        )
