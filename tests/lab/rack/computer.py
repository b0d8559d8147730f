"""A computer of the rack: Debian with systemd on a kernel of its own.

The kernel is User-Mode Linux, a process of this machine. So it needs no KVM, and it has what this machine's kernel may lack:
NFS, iSCSI, the device mapper, a watchdog that resets it. Programs compute at full speed, but system calls are slow.
"""

import contextlib
import os
import shlex
import subprocess
from typing import Any, NamedTuple

from corolistener.wire.control import frames
from lab.cluster import Cluster
from lab.host import ROOT
from lab.machine import Entered, LabError, poll
from lab.texts import NETWORK

LAYER = ROOT.with_name("rack")
DISK = LAYER / "disk"
KERNEL = LAYER / os.environ.get("RACK_KERNEL", "forky")
"""The packages user-mode-linux and libc6 of this release of Debian. scripts/setup must have run with the same variable."""
LIMIT_S = 600
# Arguments: KERNEL and the kernel's options. This is pid 1 of a namespace, so `kill` ends only what a crashed kernel has left.
BOARD = """
libraries=/usr/lib/x86_64-linux-gnu
mount -t overlay -o "lowerdir=$0$libraries:$libraries" libc $libraries
while :; do "$0/usr/bin/linux.uml" "$@"; kill -9 -1; sleep 1; done
"""
SHELL_PORT = 7
ADMIN_PORT = 8
"""boot.sh forwards it to the daemon's admin socket."""
END = "\n-- exit "


class Network(NamedTuple):
    """A switch of the rack: its bridge, and the first three bytes of its addresses."""

    bridge: str
    prefix: str


RING, STORAGE = Network("br0", NETWORK), Network("br1", "172.31.224")
CONTROL = Network("br2", "172.31.225")
"""Carries only the commands of the test, and is never cut."""
NETWORKS = (RING, STORAGE, CONTROL)


class Computer:
    """A computer with a port on each of NETWORKS. Its addresses end in `number`. `options` are added to those of the kernel."""

    def __init__(self, lab: Cluster, name: str, number: int) -> None:
        self.lab, self.name, self.number = lab, name, number
        self.directory = lab.directory / name
        self.options: list[str] = []
        self._kernel: Entered | None = None
        self.directory.mkdir()
        (self.directory / "console").touch()
        for network in NETWORKS:
            lab.ip(f"tuntap add {self._port(network)} mode tap", f"link set {self._port(network)} master {network.bridge} up")

    def address(self, network: Network = RING) -> str:
        """Return its address on a network."""
        return f"{network.prefix}.{self.number}"

    def _port(self, network: Network) -> str:
        return f"{self.name}-{network.bridge}"

    def cut(self, *networks: Network) -> None:
        """Let these switches drop its frames. It keeps its carrier."""
        self.lab.ip(*(f"link set {self._port(each)} nomaster" for each in networks))

    def heal(self) -> None:
        """Undo `cut`."""
        self.lab.ip(*(f"link set {self._port(each)} master {each.bridge}" for each in NETWORKS))

    # -- power

    def power_up(self) -> None:
        """Start to boot. `await_up()` completes it."""
        cards = [
            f"vec{place}:transport=tap,gro=1,ifname={self._port(each)},mac=02:c0:00:00:{place:02x}:{self.number:02x}"
            for place, each in enumerate(NETWORKS)
        ]
        boot = (
            f"busybox mount -t hostfs -o ro rack /media; exec sh /media{self.lab.directory}/boot.sh {self.name} {self.number}"
        )
        # A system call wakes the kernel's process and then the caller's. That takes half the time if both are on one core.
        cores = sorted(os.sched_getaffinity(0))
        core = cores[(os.getpid() + self.number) % len(cores)]
        argv = [
            *("taskset", "-c", str(core), "unshare", "--pid", "--mount-proc", "--kill-child"),
            *("sh", "-c", BOARD, str(KERNEL), "mem=1G", "seccomp=auto", f"uml_dir={self.directory}", *cards),
            *(f"ubd0={self.directory}/changes,{DISK.resolve()}", *self.options, "root=/dev/ubda", "rw"),
            *("con=null", "con0=null,fd:1", "ssl=null", "console=tty0"),
            "pty.legacy_count=0",  # udev would take longer for these 512 devices than for all the rest
            *("init=/bin/sh", "--", "-c", f'"{boot}"'),
        ]
        with (self.directory / "console").open("a") as console:
            self._kernel = self.lab.bridge.popen(argv, stdin=subprocess.DEVNULL, stdout=console, stderr=console)

    def await_up(self) -> None:
        """Wait until systemd has started all units."""
        if not poll(self.answers, LIMIT_S, 0.5):
            raise LabError(f"{self.name} did not boot:\n{self.console()[-3000:]}")

    def power_off(self) -> None:
        """Kill its kernel. What it has not written to its disk or sent is lost."""
        if self._kernel is not None:
            self._kernel.kill()
            self._kernel.wait()
            self._kernel = None

    @property
    def on(self) -> bool:
        """Return whether it has power."""
        return self._kernel is not None

    def console(self) -> str:
        """Return what its kernel and systemd have printed in all boots."""
        return (self.directory / "console").read_text(errors="replace")

    def boots(self) -> int:
        """Return how often it has booted."""
        return self.console().count("Linux version")

    # -- commands

    def _connection(self, port: int) -> list[str]:
        return ["nsenter", "-t", str(self.lab.bridge.pid), "-n", "busybox", "nc", self.address(CONTROL), str(port)]

    def connect(self, port: int) -> subprocess.Popen[bytes]:
        """Return a process whose standard input and output are a connection to this port."""
        pipe = subprocess.PIPE
        return subprocess.Popen(self._connection(port), bufsize=0, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL)

    def shell(self) -> list[str]:
        """Return the command line of a root shell on it, which reads its commands from standard input."""
        return self._connection(SHELL_PORT)

    def ask(self, verb: str) -> dict[str, Any]:
        """Return its daemon's answer to a request, or {}. A command would take seconds of processor time just to start."""
        argv = ["timeout", "20", *self._connection(ADMIN_PORT)]
        decoder = frames.Decoder()
        pipe = subprocess.PIPE
        with subprocess.Popen(argv, bufsize=0, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as connection:
            with contextlib.suppress(BrokenPipeError):
                connection.stdin.write(frames.encode({"id": 1, "verb": verb}))
            while data := connection.stdout.read(frames.MOST):
                for answer in decoder.feed(data):
                    connection.terminate()
                    return answer.get("ok", {})
        return {}

    def answers(self) -> bool:
        """Return whether it runs commands now."""
        return self.on and self.succeeds("true", 10)

    def succeeds(self, script: str, limit_s: float = 60) -> bool:
        """Return whether shell lines succeed within `limit_s` s."""
        try:
            self.sh(script, limit_s=limit_s)
        except LabError:
            return False
        return True

    def sh(self, script: str, check: bool = True, limit_s: float = LIMIT_S) -> str:
        """Run shell lines as root until one fails, and return their standard output and error.

        Raise LabError if the computer does not answer, and with `check` if a line fails.
        """
        framed = f'(set -e\n{script}\n) </dev/null 2>&1; echo "{END}$?"; exit\n'
        try:
            done = subprocess.run(self.shell(), input=framed, capture_output=True, text=True, errors="replace", timeout=limit_s)
        except subprocess.TimeoutExpired as error:  # also after a reset, which closes no connection
            said = (error.stdout or b"").decode(errors="replace")
            raise LabError(f"{self.name}: {script.strip()}: no end within {limit_s} s\n{said}") from None
        said, ended, code = done.stdout.rpartition(END)
        if not ended:
            why = f"no answer (nc: status {done.returncode}) {code}{done.stderr}"
            raise LabError(f"{self.name}: {script.strip()}: {why}\nits console:\n{self.console()[-3000:]}")
        if check and int(code):
            raise LabError(f"{self.name}: {script.strip()}: {said.strip() or 'no answer'}")
        return said.strip()

    def write(self, path: str, text: str) -> None:
        """Write a file on it."""
        self.sh(f"printf %s {shlex.quote(text)} >{shlex.quote(path)}")
