"""Two Xen hosts, each in a QEMU of its own, with a cable between them and two disks that both see.

    with pair(directory) as (first, second):
        first.run("virsh list")

scripts/setup makes Xen, the kernel and the disk of dom0 (.host/xen). A host keeps nothing when it is switched off.
QEMU has no network but the cable, which is a pair of unix sockets.
"""

import contextlib
import os
import pickle
import shutil
import socket
import struct
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from lab import guest
from lab.kernel_guest import BUSYBOX, QEMU
from lab.machine import CHECKOUT, LabError

XEN, HERE = CHECKOUT / ".host/xen", Path(__file__).parent
LIMIT_S = 900
SLOWER = 3
"""A second of a host lasts so many real seconds. At the real speed, dom0 is too slow for the daemon's fixed time limits."""
GUEST_DISK, HEARTBEAT = "/dev/vdb", "/dev/vdc"
UUID = "6b1f4a52-0c0e-4f0b-9d53-1c2f5a7e0001"
GUEST = f"""<domain type='xen'>
  <name>web</name><uuid>{UUID}</uuid><memory unit='MiB'>160</memory><vcpu>1</vcpu>
  <os>
    <type arch='x86_64' machine='xenpv'>linux</type>
    <kernel>/boot/vmlinux</kernel><initrd>/boot/counter</initrd><cmdline>quiet mitigations=off cryptomgr.notests</cmdline>
  </os>
  <devices>
    <disk type='block' device='disk'>
      <driver name='phy' type='raw'/><source dev='{GUEST_DISK}'/><target dev='xvda' bus='xen'/>
    </disk>
  </devices>
</domain>
"""
# Debian's own script times out on so slow a machine.
BLOCK = """#!/bin/sh
[ "$1" = add ] || exit 0
device=$(xenstore-read "$XENBUS_PATH/params")
exec xenstore-write "$XENBUS_PATH/physical-device" "$(stat -L -c %t:%T "$device")" \\
    "$XENBUS_PATH/physical-device-path" "$device" "$XENBUS_PATH/hotplug-status" connected
"""
FILES = {
    "etc/hosts": "127.0.0.1 localhost\n10.77.0.1 x1\n10.77.0.2 x2\n",
    "etc/libvirt/libvirtd.conf": 'host_uuid_source = "machine-id"\nauth_unix_rw = "none"\nkeepalive_interval = -1\n',
    "etc/libvirt/libvirt.conf": 'uri_default = "xen:///system"\n',
    "etc/libvirt/libxl.conf": "autoballoon = 0\nkeepalive_interval = -1\n",
    "etc/xen/scripts/block": BLOCK,
    "usr/local/bin/corolistener": '#!/bin/sh\nexec python3 -m corolistener "$@"\n',
    "usr/lib/python3/dist-packages/lab.pth": "/opt\n",
    "root/web.xml": GUEST,
}
LIBRARIES = (
    "alembic",
    "mako",
    "markupsafe",
    "msgspec",
    "netifaces",
    "pyroute2",
    "sqlalchemy",
    "tomlkit",
    "typing_extensions.py",
)
"""As in the Debian package. dom0 has Debian's packages of the other libraries."""
DOM0_PYTHON = "3.11"


def cannot() -> str:
    """Return in one line why no Xen host can run here; empty if one can."""
    if missing := [name for name in (QEMU, BUSYBOX, "setpriv", "gcc", "mke2fs") if not shutil.which(name)]:
        return f"not installed: {', '.join(missing)}"
    return "" if (XEN / "stamp").exists() else f"no Xen in {XEN}: run scripts/setup xen"


class Host:
    """Host `number`, 1 or 2, of the pair in `directory`."""

    def __init__(self, directory: Path, number: int) -> None:
        self.directory, self.number = directory, number
        self.name, self.address = f"x{number}", f"10.77.0.{number}"
        self.console = directory / f"{self.name}.console"
        self.qemu = None
        self._port = None

    def power_on(self) -> None:
        """Start QEMU. It dies with this process, even if that is killed."""
        here, name = self.directory, self.name
        xen = "console=com1 com1=115200,8n1 dom0_mem=900M,max:900M xpti=0 spec-ctrl=no pv-l1tf=0 smap=0 smep=0"
        linux = f"console=hvc0 quiet mitigations=off cryptomgr.notests ADDRESS={self.address}"
        argv = [
            *("setpriv", "--pdeathsig", "KILL", QEMU, "-machine", "pc", "-accel", "tcg", "-cpu", "Nehalem,+rdrand"),
            *("-m", "1536", "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-rtc", "clock=vm"),
            *("-serial", f"file:{self.console}", "-kernel", XEN / "xen", "-append", xen),
            *("-initrd", f"{XEN}/vmlinux {linux},{self._initramfs()}"),
            *("-drive", f"file={XEN}/disk,format=raw,if=none,id=root,snapshot=on", "-device", "virtio-blk-pci,drive=root"),
            *("-netdev", f"dgram,id=cable,local.type=unix,local.path={name},remote.type=unix,remote.path=x{3 - self.number}"),
            *("-device", f"virtio-net-pci,netdev=cable,mac=52:54:00:00:00:0{self.number},romfile="),
            *("-chardev", f"socket,id=agent,path={name}.agent,server=on,wait=off"),
            *("-device", "virtio-serial-pci", "-device", "virtserialport,chardev=agent,nr=1"),
        ]
        for disk in ("guest", "heartbeat"):
            argv += ["-drive", f"file={disk},format=raw,if=none,id={disk},file.locking=off"]
            argv += ["-device", f"virtio-blk-pci,drive={disk},share-rw=on"]
        argv += ["-drive", "file=program.disk,format=raw,if=none,id=opt,snapshot=on", "-device", "virtio-blk-pci,drive=opt"]
        env = {**os.environ, "LD_PRELOAD": str(here / "slow_clock.so")}
        self.qemu = subprocess.Popen(argv, cwd=here, env=env, stdin=subprocess.DEVNULL)

    def _initramfs(self) -> Path:
        root = self.directory / f"{self.name}.root"
        shutil.copytree(XEN / "initramfs", root)
        for name in ("bin", "dev", "proc", "root", "files/boot", "files/etc/libvirt/hooks"):
            (root / name).mkdir(parents=True)
        own = {"etc/hostname": self.name, "etc/machine-id": uuid.uuid4().hex, "root/agent.py": (HERE / "agent.py").read_text()}
        for name, text in {**FILES, **own}.items():
            (path := root / "files" / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755 if text.startswith("#!") else 0o644)
        shutil.copy(shutil.which(BUSYBOX), root / "bin")
        shutil.copy(self.directory / "counter.cpio", root / "files/boot/counter")
        shutil.copy(HERE / "init.sh", root / "init")
        (root / "init").chmod(0o755)
        return _packed(root)

    def wait(self) -> None:
        """Wait until dom0 takes commands."""
        end = time.monotonic() + LIMIT_S
        while not self.console.exists() or b"dom0: up" not in self.console.read_bytes():
            if self.qemu.poll() is not None or time.monotonic() > end:
                raise LabError(f"{self.name} has not booted; see {self.console}")
            time.sleep(0.5)

    def power_off(self) -> None:
        """Pull the plug."""
        if self.qemu is not None:
            self.qemu.kill()
            self.qemu.wait()
        if self._port is not None:
            self._port.close()

    def attempt(self, command: str, given: bytes = b"") -> tuple[int, str]:
        """Run a shell command in dom0, with `given` as its input. Return its exit status and all that it has printed."""
        if self._port is None:
            with socket.socket(socket.AF_UNIX) as line, contextlib.chdir(self.directory):  # a socket's path must be short
                line.settimeout(LIMIT_S)
                line.connect(f"{self.name}.agent")
                self._port = line.makefile("rwb")
        pickle.dump((number := uuid.uuid4().hex, command, given), self._port)
        self._port.flush()
        while (answer := pickle.load(self._port))[0] != number:
            pass
        return answer[1:]

    def run(self, command: str, given: bytes = b"") -> str:
        """Like `attempt`, but raise LabError if the command fails."""
        status, said = self.attempt(command, given)
        if status:
            raise LabError(f"{self.name}: `{command}` has ended with {status}:\n{said}")
        return said


def _packed(root: Path) -> Path:
    packed = root.with_name(f"{root.name}.cpio")
    subprocess.run(["sh", "-ec", 'find . | "$1" cpio -o -H newc 2>/dev/null >"$2"', "-", BUSYBOX, packed], cwd=root, check=True)
    return packed


def _counter(root: Path) -> None:
    """Make the initramfs of the guest."""
    for name in ("dev", "sbin"):
        (root / name).mkdir(parents=True)
    subprocess.run(["gcc", "-static", "-w", "-o", root / "init", HERE / "counter.c"], check=True)
    (root / "sbin/poweroff").symlink_to("/init")
    shutil.copy(next(XEN.glob("initramfs/**/xen-blkfront.ko")), root)
    _packed(root)


def _program(root: Path) -> None:
    """Make a disk with this checkout's program and its libraries. They are compiled here, because dom0 would need minutes."""
    site = root.with_name("libraries")
    wheels = ["--no-index", "--find-links", XEN.parent / "wheels", "--only-binary=:all:", "--python-version", DOM0_PYTHON]
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", site]
    subprocess.run([*pip, *wheels, "--requirement", CHECKOUT / "constraints.txt"], check=True)
    places = [*(CHECKOUT / name for name in ("corolistener", "conf", "vmmgr_hooks")), *(site / name for name in LIBRARIES)]
    root.mkdir(mode=0o755)
    subprocess.run(["cp", "-a", *places, root], check=True)
    subprocess.run([f"/usr/bin/python{DOM0_PYTHON}", "-m", "compileall", "-qq", root], check=False)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, f"{root}.disk", "200M"], check=True, capture_output=True)


def counts(directory: Path) -> tuple[int, int, int]:
    """Return how often the guest has booted, its count, and how often it has found another instance's write on its disk."""
    return struct.unpack_from("<III", (directory / "guest").read_bytes(), guest.SECTOR + len(guest.MAGIC))


def reboot_guest(directory: Path) -> None:
    """Make the guest reboot from inside."""
    with (directory / "guest").open("r+b") as disk:
        disk.seek(2 * guest.SECTOR)
        disk.write(bytes([counts(directory)[0]]))


@contextlib.contextmanager
def pair(directory: Path) -> Iterator[tuple[Host, Host]]:
    """Boot both hosts. Xen runs on them, and libvirtd does not yet."""
    (directory / "guest").write_bytes(guest.image())
    (directory / "heartbeat").write_bytes(bytes(16 << 20))
    gcc = ["gcc", "-shared", "-fPIC", f"-DSLOWER={SLOWER}"]
    subprocess.run([*gcc, "-o", directory / "slow_clock.so", HERE / "slow_clock.c"], check=True)
    _counter(directory / "counter")
    _program(directory / "program")
    hosts = Host(directory, 1), Host(directory, 2)
    with contextlib.ExitStack() as stack:
        for host in hosts:
            stack.callback(host.power_off)
            host.power_on()
        for host in hosts:
            host.wait()
        yield hosts
