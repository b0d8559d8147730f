"""A node of the lab: a machine with corosync and corolistener on it."""

import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from lab import old_kernel, texts
from lab.hypervisor import Hypervisor
from lab.machine import CHECKOUT, LIMIT_S, Entered, Machine, asleep, poll
from lab.waiting import wait_for

if TYPE_CHECKING:
    from lab.cluster import Cluster
    from lab.dog import Dog

WITH_DOG = Path(__file__).with_name("run_with_dog.py")
FAVOUR = ("sh", "-c", "{ echo -15 >/proc/self/autogroup; } 2>/dev/null")
"""Gives a unit a larger share of the processors. A daemon must start within the lab's short deadlines for restarts and the
watchdog, while the nodes of other tests keep this machine busy."""
NOTES_S = 0.01
"""The daemon's timer for log lines (daemon/node/node.py). Not imported, because scripts/lab runs without corolistener's
packages."""
CONFINED = ThreadPoolExecutor(1, initializer=old_kernel.confine)
"""A thread whose children inherit the filter. `old_kernel.command` would cost the start of an interpreter for each command."""
LOCKS = (".lock.vmmgr.service", ".lock.vmmgr.relocated")


def daemon_argv(*args: str) -> list[str]:
    """Return the command line of corolistener: the program next to our interpreter, or the checkout's own if there is none."""
    beside = Path(sys.executable).parent / "corolistener"
    program = beside if beside.exists() else CHECKOUT / ".venv/bin/corolistener"
    return [str(program), "--config", "/etc/corolistener/corolistener.toml", *args]


class Membership(NamedTuple):
    """What corosync-quorumtool reports on one node."""

    quorate: bool
    ring: str
    members: frozenset[int]


class Node(Machine):
    """A machine in the nodelist, with corosync, corolistener, and its ring address on a bridge vmbr0."""

    def __init__(self, cluster: "Cluster", nodeid: int, number: int, prio: int | None) -> None:
        super().__init__(f"n{nodeid}", cluster.directory / f"n{nodeid}", cluster.kept)
        self.cluster, self.nodeid, self.number, self.prio = cluster, nodeid, number, prio
        self.hypervisor = Hypervisor(self)
        self.dog: Dog | None = None
        """Its watchdog. Set it before the node is started. It takes the node's power away if it is starved."""
        self.release: Path | None = None
        """Where another version of corolistener is installed. The next daemon is started from there."""
        self.at_boot: list[Callable[[Node], None]] = []
        """Further units that `start_all` starts after corosync."""
        self.harmed = False
        """The test took its corosync, link or power away, so `Cluster.unrest` ignores how the ring reacts to that."""

    @property
    def address(self) -> str:
        """Its ring0 address."""
        return f"{texts.NETWORK}.{self.number}"

    @property
    def address6(self) -> str:
        """Its IPv6 address on the same device."""
        return f"{texts.NETWORK6}:{self.number}"

    @property
    def mac(self) -> str:
        """The hardware address of vmbr0. It ends with the node's number, so a frame shows its sender."""
        return f"02:c0:00:00:00:{self.number:02x}"

    def popen(self, argv: Sequence[str], **options: Any) -> Entered:
        if self.cluster.old_kernel:
            return CONFINED.submit(super().popen, argv, **options).result()
        return super().popen(argv, **options)

    # -- power and link

    def power_on(self, *, start: bool = False, pull: bool = True) -> None:
        """Boot the node with a new boot id and empty /run, /tmp and /dev/shm. /etc and /var are unchanged.

        With `start` the normal start follows: `corolistener config pull` (unless `pull` is False), corosync, corolistener.
        """
        self.cluster.power_on([self])
        if start:
            self.start_all(pull=pull)

    def power_off(self) -> None:
        """Kill everything on the node at once, then remove its link."""
        self.harmed = True
        if self.cluster.disk is not None:
            self.cluster.disk.power_off(self)
        self.power_down()
        self.cluster.unplug(self)

    def start_all(self, *, pull: bool = True) -> None:
        """Start what systemd starts at boot: corosync (ExecStartPre pull, Restart=always), then the daemon, supervised.

        Before that, start libvirtd on a node for VMs, and the node's watchdog if it has one.
        """
        if self.cluster.hypervisor:
            self.hypervisor.start(wait=False, supervised=True)
        if self.dog is not None:
            self.dog.start()
        self.start_corosync(restart="always", pull=pull)
        for start in self.at_boot:
            start(self)
        if self.cluster.hypervisor:  # as with After=libvirtd.socket
            wait_for(self.path("/run/libvirt/libvirt-sock").exists, f"libvirtd on {self.name} has its socket")
        self.start_daemon(supervised=True)

    def cut(self, carrier: bool = False) -> None:
        """Cut the node's link on the bridge's side. With `carrier` the node's own device stays up, as when a switch fails."""
        self.harmed = True
        self.cluster.ip(f"link set {self.name} nomaster" if carrier else f"link set {self.name} down")

    def heal(self) -> None:
        """Undo `cut()` and `Cluster.split()`."""
        self.cluster.ip(f"link set {self.name} master br0 up")

    def linked(self) -> bool:
        """Return whether the node's port is up and on the bridge that all nodes share."""
        shown = self.cluster.ip("link show " + self.name)
        return "master br0 " in shown and "NO-CARRIER" not in shown and ",UP" in shown

    # -- corosync

    def start_corosync(self, wait: bool = False, *, restart: str = "no", pull: bool = False) -> None:
        """Start corosync. With `wait` return when it answers. `pull` runs `config pull` before it, as the drop-in does."""
        before = daemon_argv("config", "pull") if pull else None
        self.start("corosync", ["corosync", "-f"], restart=restart, before=before, delay_s=0.2)
        if wait:
            wait_for(self.membership, f"corosync on {self.name} answers")

    def stop_corosync(self) -> None:
        """Stop cleanly with SIGTERM and wait for the end."""
        self.harmed = True
        self.stop("corosync")

    def kill_corosync(self) -> None:
        """Send SIGKILL to corosync alone."""
        self.harmed = True
        self.send("corosync", signal.SIGKILL)

    def pause_corosync(self) -> None:
        """Send SIGSTOP to corosync alone."""
        self.harmed = True
        self.send("corosync", signal.SIGSTOP)

    def resume_corosync(self) -> None:
        """Send SIGCONT to corosync."""
        self.send("corosync", signal.SIGCONT)

    def membership(self) -> Membership | None:
        """Return the membership that corosync on this node reports; None if it does not answer."""
        if not self.on:
            return None
        try:
            text = self.run(["corosync-quorumtool", "-s"], check=False, timeout=10).stdout
        except subprocess.TimeoutExpired:
            return None
        facts = dict(re.findall(r"^(Quorate|Ring ID): +(\S+)", text, re.MULTILINE))
        members = re.findall(r"^ +(\d+) +\d+ .*\S", text.partition("Membership information")[2], re.MULTILINE)
        if "Quorate" not in facts:
            return None
        return Membership(facts["Quorate"] == "Yes", facts["Ring ID"], frozenset(map(int, members)) - {0})

    def quorate(self) -> bool:
        """Return whether corosync on this node answers and reports quorum."""
        seen = self.membership()
        return seen is not None and seen.quorate

    @property
    def corosync_conf(self) -> str:
        """The text of the node's corosync.conf."""
        return self.path("/etc/corosync/corosync.conf").read_text()

    @corosync_conf.setter
    def corosync_conf(self, text: str) -> None:
        self.path("/etc/corosync/corosync.conf").write_text(text)

    def config_version(self) -> int:
        """Return config_version of the node's corosync.conf; 0 if it has none."""
        found = re.search(r"^\s*config_version:\s*(\d+)", self.corosync_conf, re.MULTILINE)
        return int(found[1]) if found else 0

    # -- corolistener

    def write_settings(self, **sections: Mapping[str, Any]) -> None:
        """Write corolistener.toml: the lab's settings, with single keys overridden (None removes a key)."""
        self.path("/etc/corolistener/corolistener.toml").write_text(texts.toml(texts.settings(**sections)))

    def start_daemon(self, args: Sequence[str] = (), *, supervised: bool = False, env: Mapping[str, str] | None = None) -> None:
        """Start corolistener. `supervised`: it is started again 100 ms after any end, as with Restart=always."""
        restart = "always" if supervised else "no"
        argv = daemon_argv(*args, "run")
        if self.dog is not None:
            argv = [sys.executable, str(WITH_DOG), *argv[1:]]
            env = {**(env or {}), "PYTHONPATH": f"{self.release or CHECKOUT}:{CHECKOUT / 'tests'}"}
        elif self.release is not None:
            argv = [sys.executable, "-P", "-m", "corolistener", *argv[1:]]
            env = {**(env or {}), "PYTHONPATH": str(self.release)}
        self.start("daemon", argv, restart=restart, before=FAVOUR, burst=1000, env=env)

    def stop_daemon(self) -> None:
        """Stop cleanly with SIGTERM and wait for the end."""
        self.stop("daemon")

    def kill_daemon(self) -> None:
        """Send SIGKILL to the daemon alone. A supervised daemon is started again."""
        self.send("daemon", signal.SIGKILL)

    def pause_daemon(self) -> None:
        """Send SIGSTOP to the daemon."""
        self.send("daemon", signal.SIGSTOP)

    def resume_daemon(self) -> None:
        """Send SIGCONT to the daemon."""
        self.send("daemon", signal.SIGCONT)

    def cli(
        self, *args: str, check: bool = True, timeout: float = LIMIT_S, input: str | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run `corolistener ARGS` on the node with the node's settings."""
        return self.run(daemon_argv(*args), check=check, timeout=timeout, input=input)

    def lock_files(self) -> set[str]:
        """Return the names of VMmanager's lock files in the node's /tmp that are regular files."""
        paths = [self.path("/tmp") / name for name in LOCKS] if self.on else []
        return {path.name for path in paths if path.is_file() and not path.is_symlink()}

    def service_running(self) -> bool:
        """Return whether the lab's service runs on this node."""
        return self.on and self.run(["/etc/corolistener/service", "status"], check=False).returncode == 0

    def service_log(self) -> list[tuple[int, str]]:
        """Return (wall clock in ns, start or stop) for every change of the lab's service, oldest first."""
        path = self.path("/var/log/service.log")
        lines = path.read_text().splitlines() if path.exists() else []
        return [(int(line.split()[0]), line.split()[1]) for line in lines]

    def log_text(self) -> str:
        """Return the text of the daemon's log file, with the lines about everything that the daemon did before this call.

        A line waits for a timer of NOTES_S, and then for the thread that writes it. When that timer is due, some thread of the
        daemon can run until the line is in the file.
        """
        if (pid := self.pid("daemon")) is not None:
            time.sleep(2 * NOTES_S)
            poll(lambda: asleep(pid), LIMIT_S, 0.003)
        path = self.path("/var/log/corolistener.log")
        return path.read_text(errors="replace") if path.exists() else ""

    def log_lines(self) -> list[str]:
        """Return the lines of the daemon's log file."""
        return self.log_text().splitlines()
