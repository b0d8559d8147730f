"""A process that holds the watchdog's descriptor during a restart of the daemon, for a systemd whose store cannot do that.

The store of systemd 219 refuses a descriptor that cannot be polled. The holder never writes to the device, and ends when the
daemon disarms. It is this file, run as a program, so the file imports only the standard library.
"""

import contextlib
import os
import socket
import subprocess
import sys

NAME = "watchdog-holder"
ANSWER_S = 5.0
START_S = 0.5
"""How long to wait for a sign that a new holder works. The watchdog is not fed meanwhile."""
PING, GIVE, END = b"p", b"g", b"x"


class Holder:
    """The daemon's side. `run` is the run directory. All methods block for up to ANSWER_S."""

    def __init__(self, run: str) -> None:
        self._run, self._path = run, os.path.join(run, NAME)

    def keep(self, descriptor: int) -> bool:
        """Start a holder for the descriptor. Returns True, as systemd's store does. Raises OSError."""
        self.forget()
        os.makedirs(self._run, 0o755, exist_ok=True)
        with socket.socket(socket.AF_UNIX) as listening:
            listening.bind(self._path)
            os.chmod(self._path, 0o600)  # before listen(), so that no other user can connect
            listening.listen()
            passed = listening.fileno(), descriptor
            detached = ["/bin/sh", "-c", '"$@" &', "sh"]  # so that no daemon has to collect the holder
            words = [*detached, sys.executable, "-I", "-S", __file__, *map(str, passed)]
            subprocess.run(words, pass_fds=passed, cwd="/", env={}, start_new_session=True, check=False)
        with contextlib.suppress(TimeoutError), self._asked(PING, START_S) as line:  # a slow holder has the descriptor too
            if not line.recv(1):
                raise OSError("the holder has ended")
        return True

    def take(self) -> int | None:
        """Return a copy of the descriptor; None if no holder runs."""
        with contextlib.suppress(OSError), self._asked(GIVE, ANSWER_S) as line:
            for descriptor in socket.recv_fds(line, 1, 1)[1]:
                os.set_inheritable(descriptor, False)
                return descriptor
        return None

    def forget(self) -> None:
        """End the holder, and wait until it has closed the descriptor."""
        with contextlib.suppress(OSError), self._asked(END, ANSWER_S) as line:
            line.recv(1)
        with contextlib.suppress(OSError):
            os.unlink(self._path)

    def _asked(self, request: bytes, limit_s: float) -> socket.socket:
        line = socket.socket(socket.AF_UNIX)
        line.settimeout(limit_s)
        try:
            line.connect(self._path)
            line.sendall(request)
        except OSError:
            line.close()
            raise
        return line


def _hold(listening: socket.socket, descriptor: int) -> None:
    while True:
        with contextlib.suppress(OSError), listening.accept()[0] as line:
            line.settimeout(ANSWER_S)
            if (request := line.recv(1)) == END:
                os.close(descriptor)
                return
            socket.send_fds(line, [b"."], [descriptor] if request == GIVE else [])


if __name__ == "__main__":
    _hold(socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2]))
