"""A virtual machine with its own watchdog, in which a part of this checkout runs against real ioctls.

It boots Debian's kernel (fetched by scripts/setup) and an initramfs with busybox. Its root file system is that of this machine,
read-only, so the guest runs the same Python and the same files. QEMU's monitor reports from outside what happens to it:
WATCHDOG when the device has expired, then SHUTDOWN with its cause (guest-reset or guest-shutdown).
"""

import contextlib
import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from lab.machine import CHECKOUT, LabError

KERNEL = CHECKOUT / ".guest/vmlinuz"
MODULES = CHECKOUT / ".guest/lib"
QEMU, BUSYBOX = "qemu-system-x86_64", "busybox"
PRESS = "guest: press the power button"
MEMORY = "256M"
BMC = ("-device", "ipmi-bmc-sim,id=bmc", "-device", "isa-ipmi-kcs,bmc=bmc")
LIMIT_S = 600  # usually it takes 15 s; without KVM, on a busy machine, a guest is ten times slower

# Pid 1. When its program has ended, it ends the guest by itself. Any other end of the guest was not the program's doing.
INIT = """#!/bin/busybox sh
busybox mount -t proc proc /proc
busybox mount -t sysfs sys /sys
busybox mount -t devtmpfs dev /dev
busybox modprobe -a virtio_pci 9pnet_virtio 9p {drivers}
{dog}
busybox mount -t 9p -o ro,trans=virtio,version=9p2000.L,msize=131072,cache=loose host /host
for each in dev proc sys; do busybox mount --bind /$each /host/$each; done
busybox mount -t tmpfs tmpfs /host/run
PYTHONHASHSEED=0 busybox chroot /host {python} -S -c '{seed}'
{then}
"""
SEED = 'import fcntl; fcntl.ioctl(open("/dev/urandom"), 0x40045201, (256).to_bytes(4, "little"))'
"""RNDADDTOENTCNT. A clock that counts instructions has no jitter, so the first read of /dev/urandom would spin for minutes."""
RUN = """busybox chroot /host {command} </dev/null
echo "guest: exit $?"
busybox poweroff -f
"""


class Told(NamedTuple):
    """What was observed of a guest: QEMU's events in their order, and everything on its console."""

    events: list[tuple[str, Any]]
    console: str

    @property
    def bitten(self) -> bool:
        """Return whether the watchdog expired and then reset the machine."""
        names = [name for name, _ in self.events]
        return "WATCHDOG" in names and "guest-reset" in names[names.index("WATCHDOG") :]

    @property
    def ended(self) -> bool:
        """Return whether the program succeeded, the guest then ended by itself, and nothing else happened."""
        return [name for name, _ in self.events] == ["guest-shutdown"] and "guest: exit 0" in self.console.splitlines()

    @property
    def lines(self) -> list[str]:
        """Return the lines that the program printed."""
        said = self.console.splitlines()
        return [line.removeprefix("story: ") for line in said if line.startswith("story: ")]


def cannot() -> str:
    """Return in one line why no guest can run here; empty if one can."""
    if missing := [name for name in (QEMU, BUSYBOX, "setpriv") if not shutil.which(name)]:
        return f"not installed: {', '.join(missing)}"
    return "" if KERNEL.exists() else f"no kernel at {KERNEL}: run scripts/setup (it fetches one on amd64)"


def accelerator() -> list[str]:
    """Return QEMU's options for KVM if the processors support it, else for its interpreter (TCG). A /dev/kvm alone is not
    enough: without hardware support (kvm_pvm) it runs only kernels made for it, and others hang.

    While a guest is busy, the interpreter counts its time in instructions (4 ns each), and that of its watchdog too. So a
    machine that stalls for a while does not starve a watchdog.
    """
    hardware = any(Path("/sys/module", name).exists() for name in ("kvm_intel", "kvm_amd"))
    if hardware and os.access("/dev/kvm", os.R_OK | os.W_OK):
        return ["-accel", "kvm"]
    return ["-accel", "tcg", "-icount", "shift=2"]


def play(
    story: str, *, dog: str = "", module: str = "lab.guest_stories", drivers: str = "", bmc: str = "", intel: bool = False
) -> Told:
    """Run a story of `module` in a new guest. `dog`: the options for its watchdog driver. `drivers`: more kernel modules.

    With `bmc`, the options for ipmi_watchdog, the guest's watchdog is that of an IPMI controller instead of i6300esb.
    With `intel`, it is that of Intel's chipset.
    """
    python = [sys.executable, "-u", "-B", "-m", module, story]
    command = ["/usr/bin/env", "-i", f"PYTHONPATH={CHECKOUT}:{CHECKOUT}/tests", "PATH=/usr/bin:/bin:/usr/sbin", *python]
    return boot(RUN.format(command=shlex.join(command)), dog=dog, drivers=drivers, bmc=bmc, intel=intel)


def boot(then: str, *, dog: str = "", memory: str = MEMORY, drivers: str = "", bmc: str = "", intel: bool = False) -> Told:
    """Boot a guest whose pid 1 continues with the shell lines `then`, and watch it until it ends.

    Raise LabError with the console's text if it has not ended after LIMIT_S. Nothing of the guest is left in any case.
    """
    with tempfile.TemporaryDirectory(prefix=f"corolab-{os.getpid()}-guest-") as place:
        directory = Path(place)
        load = f"busybox modprobe ipmi_si; busybox modprobe ipmi_watchdog {bmc}" if bmc else f"busybox modprobe i6300esb {dog}"
        hardware = BMC if bmc else ()
        if intel:
            load = "busybox modprobe -a lpc_ich iTCO_wdt"
            hardware = ("-machine", "q35", "-global", "ICH9-LPC.noreboot=off")
        initramfs(directory, INIT.format(dog=load, then=then, drivers=drivers, python=sys.executable, seed=SEED))
        console = directory / "console"
        ours, its = socket.socketpair()
        with ours, _process([*arguments(directory, its.fileno(), memory), *hardware], its):
            try:
                events = watch(ours, console)
            except TimeoutError:
                said = console.read_text(errors="replace") if console.exists() else ""
                raise LabError(f"the guest has not ended after {LIMIT_S} s; its console:\n{said}") from None
        return Told(events, console.read_text(errors="replace"))


@contextlib.contextmanager
def _process(argv: Sequence[str], its: socket.socket) -> Iterator[None]:
    """Run QEMU while the block runs. It dies with this process, even if that is killed."""
    killed = ["setpriv", "--pdeathsig", "KILL", *argv]
    running = subprocess.Popen(killed, pass_fds=(its.fileno(),), stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    its.close()
    try:
        yield
    except ConnectionError as error:
        raise LabError(f"QEMU did not start: {running.communicate(timeout=10)[1].strip()}") from error
    finally:
        running.kill()
        running.communicate()


def arguments(directory: Path, monitor: int, memory: str) -> list[str]:
    """Return QEMU's command line. With -no-reboot QEMU ends when the guest is reset, and reports why."""
    return [
        QEMU,
        *("-machine", "pc", *accelerator(), "-m", memory, "-smp", "1"),
        *("-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-S"),
        *("-chardev", f"socket,id=monitor,fd={monitor}", "-mon", "chardev=monitor,mode=control"),
        *("-serial", f"file:{directory}/console"),
        *("-device", "i6300esb", "-action", "watchdog=reset"),
        *("-fsdev", "local,id=host,path=/,security_model=none,readonly=on,multidevs=remap"),
        *("-device", "virtio-9p-pci,fsdev=host,mount_tag=host"),
        *("-kernel", str(KERNEL), "-initrd", str(directory / "initramfs")),
        *("-append", "console=ttyS0 loglevel=5 panic=-1"),
    ]


def initramfs(directory: Path, init: str, modules: Path = MODULES) -> None:
    """Make DIRECTORY/initramfs from busybox, the kernel's modules and `init`."""
    root = directory / "root"
    for name in ("bin", "proc", "sys", "dev", "host"):
        (root / name).mkdir(parents=True)
    shutil.copy(shutil.which(BUSYBOX) or BUSYBOX, root / "bin/busybox")
    shutil.copytree(modules, root / "lib")
    (root / "init").write_text(init)
    (root / "init").chmod(0o755)
    packing = 'find . | "$1" cpio -o -H newc 2>/dev/null >../initramfs'
    subprocess.run(["sh", "-ec", packing, "pack", BUSYBOX], cwd=root, check=True)


def watch(monitor: socket.socket, console: Path) -> list[tuple[str, Any]]:
    """Start the guest and read QEMU's events until it ends. Raise TimeoutError after LIMIT_S, ConnectionError if it never ran.

    A SHUTDOWN event is listed under its reason. The power button is pressed once, when PRESS is on the console.
    """
    end = time.monotonic() + LIMIT_S
    for command in ("qmp_capabilities", "cont"):
        monitor.sendall(json.dumps({"execute": command}).encode() + b"\n")
    answered, events, text, pressed = 0, [], b"", False
    monitor.settimeout(0.2)
    while True:
        try:
            more = monitor.recv(65536)
        except TimeoutError:
            if time.monotonic() >= end:
                raise
            if answered and not pressed and (pressed := PRESS.encode() in console.read_bytes()):
                monitor.sendall(b'{"execute": "system_powerdown"}\n')
            continue
        except ConnectionResetError:
            more = b""
        if not more:
            break
        *lines, text = (text + more).split(b"\n")
        for told in map(json.loads, lines):
            answered += "return" in told
            if (name := told.get("event")) == "SHUTDOWN":
                events.append((told["data"]["reason"], told["data"]))
            elif name in ("WATCHDOG", "RESET", "GUEST_PANICKED"):
                events.append((name, told.get("data")))
    if answered < 2:
        raise ConnectionError("the monitor did not answer")
    return events
