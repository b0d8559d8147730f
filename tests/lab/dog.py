"""The lab's watchdog: a process outside a machine that takes the machine's power away unless a program on the machine feeds it.

- `Dog` is for the test. It starts the process and reports what the process did.
- `serve` is the process. It is started at every power on and ends when the machine does.
- `DogLine` is the device that a daemon on the machine gets instead of /dev/watchdog (effects.watchdog.Device). It sends
  requests over a socket in the machine's /run. That connection is the device's descriptor, and its last close feeds the
  watchdog, as with a real device. A daemon of an earlier release keeps no descriptor without systemd, so a new connection
  adopts a running watchdog too.
"""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from corolistener.effects.fencing.watchdog import Taken
from corolistener.errors import EffectError
from lab.machine import CHECKOUT, LIMIT_S, Init, LabError, Machine, poll
from lab.vm_watch import open_pidfd

SOCKET = "/run/lab/dog"
FOOD = b"\0"
"""A plain write to the descriptor, as the keeper makes it. It gets no answer."""
LONGEST = 4096
ANSWER_S = 5.0


class Dog:
    """A machine's watchdog. `start()` it when the machine is up. A starved watchdog does what `power_down()` does."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self._log = machine.directory / "dog.log"
        self._running: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Watch the machine as it is on now. Return when the watchdog answers. Raise LabError if it does not."""
        self.reap()
        self._log.unlink(missing_ok=True)
        init, path = self.machine.init, self.machine.path(SOCKET)
        argv = [sys.executable, "-m", "lab.dog", str(path), str(init.pid), str(init.started), str(self._log)]
        environment = os.environ | {"PYTHONPATH": f"{CHECKOUT}:{CHECKOUT / 'tests'}"}
        null = subprocess.DEVNULL
        self._running = subprocess.Popen(argv, env=environment, stdin=null, stdout=null, start_new_session=True)
        if not poll(lambda: path.exists() or self._running is None or self._running.poll() is not None, LIMIT_S):
            raise LabError(f"{self.machine.name}: its watchdog does not answer")

    @property
    def told(self) -> list[str]:
        """Return what the watchdog did since the power on: armed MS, adopted, shortened MS, fed by a close, stopped, bite."""
        return self._log.read_text().splitlines() if self._log.exists() else []

    @property
    def bitten(self) -> bool:
        """Return whether the watchdog was starved and the machine lost its power because of that."""
        return "bite" in self.told and not self.machine.on

    def reap(self) -> None:
        """Wait until the watchdog's process has ended. It ends when the machine is off."""
        if self._running is not None:
            self._running.wait(LIMIT_S)
            self._running = None


class DogLine:
    """The daemon's side of the watchdog. Every call is one request and its answer, and raises EffectError on failure."""

    def __init__(self, path: str = SOCKET) -> None:
        self._path = path
        self._socket: socket.socket | None = None

    def arm_or_adopt(self, kept: int | None, timeout_ms: int) -> Taken:
        """Arm the watchdog, or adopt it if it is already running."""
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET, fileno=kept)
        self._socket.settimeout(ANSWER_S)
        try:
            if kept is None:
                self._socket.connect(self._path)
        except OSError as error:
            raise EffectError("take", f"{self._path}: {error.strerror}") from error
        answer = self._ask("take", timeout_ms=timeout_ms)
        return Taken("the lab's", answer["timeout_ms"], answer["adopted"], True, self._socket.fileno())

    def feed(self) -> None:
        self._ask("feed")

    def shorten_timeout(self, timeout_ms: int) -> int:
        return self._ask("shorten", timeout_ms=timeout_ms)["timeout_ms"]

    def set_timeout_at_most(self, timeout_ms: int) -> int:
        return self._ask("retime", timeout_ms=timeout_ms)["timeout_ms"]

    def stop(self) -> None:
        self._ask("stop")

    def release(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _ask(self, verb: str, **more: int) -> Any:
        if self._socket is None:
            raise EffectError(verb, "not taken")
        number = time.monotonic_ns()
        answer = {"number": 0}
        try:
            self._socket.sendall(json.dumps({"verb": verb, "number": number, **more}).encode())
            while answer.get("number", number) != number:  # a killed daemon may have left its last answer
                answer = json.loads(self._socket.recv(LONGEST) or '{"refused": "it has gone"}')
        except OSError as error:
            raise EffectError(verb, f"{self._path}: {error}") from error
        if why := answer.get("refused"):
            raise EffectError(verb, why)
        return answer


class Watch:
    """The device: at most one holder, whether it is armed, and when it was last fed."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self.holder: socket.socket | None = None
        self.timeout_ms = 0
        self._fed_at: float | None = None

    def left_s(self) -> float | None:
        """Return the seconds until the watchdog expires, None if it is not armed."""
        return None if self._fed_at is None else self._fed_at + self.timeout_ms / 1000 - time.monotonic()

    def answer(self, asking: socket.socket, question: dict[str, Any]) -> dict[str, Any]:
        """Carry out a request and return the answer."""
        if self.holder is not asking and question["verb"] != "take":
            return {"refused": "another program has it"}
        match question["verb"]:
            case "take":
                self.holder, adopted = asking, self._fed_at is not None
                if not adopted:
                    self.timeout_ms, self._fed_at = question["timeout_ms"], time.monotonic()
                self.note("adopted" if adopted else f"armed {self.timeout_ms}")
                return {"timeout_ms": self.timeout_ms, "adopted": adopted}
            case "feed" if self._fed_at is not None:
                self._fed_at = time.monotonic()
                return {}
            case "shorten" | "retime" as verb if self._fed_at is not None:
                self.timeout_ms, self._fed_at = question["timeout_ms"], time.monotonic()
                self.note(f"{'shortened' if verb == 'shorten' else 'armed'} {self.timeout_ms}")
                return {"timeout_ms": self.timeout_ms}
            case "stop" if self.holder is asking:
                self._fed_at = None
                self.note("stopped")
                return {}
        return {"refused": "not armed"}

    def written(self) -> None:
        """Handle a plain write. Like ipmi_watchdog, a stopped watchdog is armed by it."""
        if self._fed_at is None:
            self.note("armed by a write")
        self._fed_at = time.monotonic()

    def closed(self, line: socket.socket) -> None:
        """Handle the last close of a connection: an armed watchdog is fed."""
        if self.holder is not line:
            return
        self.holder = None
        if self._fed_at is not None:
            self._fed_at = time.monotonic()
            self.note("fed by a close")

    def note(self, line: str) -> None:
        with self._log.open("a") as file:
            file.write(line + "\n")


def serve(path: str, init: Init, watch: Watch) -> None:
    """Answer requests until the machine has lost its power, by itself or because the watchdog expired."""
    try:
        power = open_pidfd(init.pid)
    except ProcessLookupError:
        return
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listening.bind(f"{path}.new")
    listening.listen()
    os.rename(f"{path}.new", path)  # the path appears only when connections are accepted
    held: list[socket.socket] = []
    while init.alive:
        left = watch.left_s()
        if left is not None and left <= 0:
            watch.note("bite")
            init.kill()
            return
        ready, _, _ = select.select([power, listening, *held], [], [], left)
        for each in ready:
            if each is listening:
                held.append(listening.accept()[0])
            elif isinstance(each, socket.socket):
                _hear(each, watch, held)


def _hear(asking: socket.socket, watch: Watch, held: list[socket.socket]) -> None:
    """Handle one request, or the end of a holder. The watchdog stays armed when its holder ends."""
    data = b""
    with contextlib.suppress(ConnectionError):
        data = asking.recv(LONGEST)
    if data == FOOD:
        watch.written()
        return
    if data:
        question = json.loads(data)
        answer = {"number": question["number"], **watch.answer(asking, question)}
        with contextlib.suppress(BrokenPipeError):
            asking.sendall(json.dumps(answer).encode())
        return
    held.remove(asking)
    asking.close()
    watch.closed(asking)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C ends the machines, and this process ends with its machine
    serve(sys.argv[1], Init(int(sys.argv[2]), int(sys.argv[3])), Watch(Path(sys.argv[4])))
