"""A real libvirtd with QEMU on a node, and the storage that all nodes of a cluster share.

    with Cluster(nodes=2, hypervisor=True) as cluster:
        cluster.start_hypervisors()
        one, two = (node.hypervisor for node in cluster.nodes)
        cluster.storage.create_image("web")
        one.define("web")
        one.virsh("start", "web")
        one.migrate("web", two)
        cluster.add_vm("db", cluster.node(1))  # image, definition on every node, start on one

libvirtd and virtlogd are units of the node like corosync. A QEMU process is not their child: it survives the end of libvirtd
and dies with the node's power. differences.toml explains each setting that is not Debian's.

QEMU runs as the user that LAB_QEMU_USER names, by default as root. All tests use libvirt's own user (tests/conftest.py).
libvirt gives it the disks. Only a file that libvirt does not know must be given to that user: `give`.
"""

import os
import re
import shutil
import signal
import subprocess
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from lab import guest
from lab.machine import LIMIT_S, SHARED, LabError
from lab.waiting import wait_for

if TYPE_CHECKING:
    from lab.node import Node

UNIT = "libvirtd"
PROGRAMS = ("libvirtd", "virtlogd", "virsh", "qemu-system-x86_64")
MONITORS = "/run/vm"  # on every node: NAME.qmp, the monitor through which the witness asks a QEMU for its state
MEMORY_MIB = 16
NAMESPACE = uuid.UUID("5e0f6c2c-8d52-4f0a-9d1e-2b7c6a1f4e30")

CAPABILITIES = "/var/cache/libvirt/qemu/capabilities"
DRIVERS = "/etc/libvirt/drivers"  # only the QEMU driver: with the other six, libvirtd starts later and needs more memory
QEMU_UID = 64055
# libvirt's default user, with Debian's number. This machine may not have that user.
USERS = {
    "/etc/passwd": f"libvirt-qemu:x:{QEMU_UID}:{QEMU_UID}::/var/lib/libvirt:/usr/sbin/nologin\n",
    "/etc/group": f"libvirt-qemu:x:{QEMU_UID}:\n",
}

LIBVIRTD_CONF = """\
host_uuid = "{uuid}"
listen_tls = 0
listen_tcp = 1
auth_tcp = "none"
"""
QEMU_CONF = """\
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
remember_owner = 0
"""
# Debian opens /dev/kvm to QEMU's user; this machine may not. libvirt probes QEMU with privileges, and discards the result if
# that user lacks KVM. It would then probe again in every call, for up to minutes.
OPEN_KVM = f"""
[ -c /dev/kvm ] && ! mountpoint -q /dev/kvm || exit 0
mknod -m 660 /dev/shm/kvm c $(stat -c '%Hr %Lr' /dev/kvm) && chgrp {QEMU_UID} /dev/shm/kvm && mount --bind /dev/shm/kvm /dev/kvm
"""
# Only what the guest needs: no network card (its firmware would try to boot from it), no USB, no balloon.
DOMAIN = """\
<domain type='{kind}' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>{name}</name>
  <uuid>{uuid}</uuid>
  <memory unit='MiB'>{memory_mib}</memory>
  <vcpu>1</vcpu>
  <os><type arch='x86_64' machine='pc'>hvm</type><boot dev='hd'/></os>
  <features><acpi/></features>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
{disk}
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
  <qemu:commandline>
    <qemu:arg value='-qmp'/>
    <qemu:arg value='unix:{monitors}/{name}.qmp,server=on,wait=off'/>{options}
  </qemu:commandline>
</domain>
"""
DISK = """\
    <disk type='file' device='disk'>
      <driver name='qemu' type='raw'/>
      <source file='{image}'/>
      <target dev='hda' bus='ide'/>
    </disk>"""


def user() -> str:
    """Return the name of QEMU's user."""
    return os.environ.get("LAB_QEMU_USER", "root")


def hardware() -> bool:
    """Return whether the processor itself runs guests. If not, a guest boots in 3 s with /dev/kvm, in 0.1 s with TCG."""
    flags = re.search(r"^flags\s*:(.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return Path("/dev/kvm").exists() and bool(flags and {"vmx", "svm"} & set(flags[1].split()))


def give(path: Path) -> Path:
    """Make QEMU's user the owner of a file, as an administrator must. Return the path."""
    os.chown(path, QEMU_UID, QEMU_UID)
    return path


def cannot() -> str:
    """Return in one line why this machine cannot run VMs; empty if it can."""
    missing = [name for name in PROGRAMS if not shutil.which(name)]
    return f"not installed: {', '.join(missing)} (scripts/setup does that)" if missing else ""


def domain_xml(
    name: str,
    image: str | None = None,
    memory_mib: int = MEMORY_MIB,
    kvm: bool | None = None,
    unlocked: tuple[str, str] | None = None,
    arguments: Sequence[str] = (),
) -> str:
    """Return a VM's definition. The uuid depends only on the name. `image`: path on the node (default: the shared one).

    `kvm` None: use KVM if the processor can. `unlocked` is for a VM that must be able to run twice: options for QEMU's drive
    and device. ("file.locking=off", "") takes no lock, ("", "share-rw=on") one that others may take too. `arguments` are more
    ones for QEMU.
    """
    kind = "kvm" if (hardware() if kvm is None else kvm) else "qemu"
    path, disk, words = image or f"{SHARED}/{name}.img", "", list(arguments)
    if unlocked is None:
        disk = DISK.format(image=path)
    else:
        drive, device = (f",{each}" if each else "" for each in unlocked)
        words += ["-drive", f"file={path},format=raw,if=none,id=disk{drive}"]
        words += ["-device", f"ide-hd,drive=disk,bus=ide.0,bootindex=1{device}"]
    options = "".join(f"\n    <qemu:arg value='{word}'/>" for word in words)
    which = {"name": name, "uuid": uuid.uuid5(NAMESPACE, name), "kind": kind, "memory_mib": memory_mib}
    return DOMAIN.format(disk=disk, monitors=MONITORS, options=options, **which)


class Storage:
    """The shared storage of a cluster: `directory` on this machine is /var/lib/shared on every node."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def image(self, name: str) -> Path:
        """Return the path of a VM's image on this machine."""
        return self.directory / f"{name}.img"

    def create_image(self, name: str) -> str:
        """Make an image for a VM that has never started. Return its path on the nodes. Raise LabError if the image exists."""
        if self.image(name).exists():
            raise LabError(f"{name} has an image already")  # a counter that starts again would look like a VM that runs twice
        self.image(name).write_bytes(guest.image())
        return f"{SHARED}/{name}.img"

    def counts(self, name: str) -> guest.Counts:
        """Return the guest's counters: its starts, and a number that rises while it executes."""
        return guest.counts(self.image(name))


_capabilities: dict[str, bytes] = {}


class Hypervisor:
    """The libvirtd of a node. Methods that use virsh raise LabError with virsh's own message if the request is refused."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.supervised = False

    def install(self, storage: Storage) -> None:
        """Put libvirtd's files on the node's empty disk."""
        self.node.share(storage.directory)
        identity = uuid.uuid5(NAMESPACE, f"node {self.node.directory}")
        self.node.path("/etc/libvirt/libvirtd.conf").write_text(LIBVIRTD_CONF.format(uuid=identity))
        self.node.path("/etc/libvirt/qemu.conf").write_text(QEMU_CONF.replace('"root"', f'"{user()}"'))
        for file, line in USERS.items():  # replaces the links to this machine's own files
            self.node.path(file).unlink()
            self.node.path(file).write_text(line + Path(file).read_text())
        self.node.path(DRIVERS).mkdir()
        self.add_drivers("qemu")
        self.node.path(CAPABILITIES).mkdir(parents=True)
        for name, text in _capabilities.items():
            (self.node.path(CAPABILITIES) / name).write_bytes(text)

    def add_drivers(self, *names: str) -> None:
        """Let libvirtd load these drivers at its next start."""
        for name in names:
            for driver in Path("/usr/lib").glob(f"*/libvirt/connection-driver/libvirt_driver_{name}.so"):
                self.node.path(DRIVERS).joinpath(driver.name).symlink_to(driver)

    def share_capabilities(self) -> None:
        """Keep libvirt's cache of QEMU's capabilities for later nodes, which saves each a second. libvirt validates it."""
        for path in self.node.path(CAPABILITIES).glob("*.xml"):
            _capabilities.setdefault(path.name, path.read_bytes())

    # -- the daemon

    def start(self, wait: bool = True, *, supervised: bool = False) -> None:
        """Start libvirtd. With `wait` return when it answers. `supervised`: it is started again 100 ms after any end."""
        if not (self.node.directory / "shared").exists():
            raise LabError(f"{self.node.name} has no storage for VMs: Cluster(hypervisor=True)")
        self.node.path(MONITORS).mkdir(exist_ok=True)
        give(self.node.path(MONITORS))
        self.node.run(["sh", "-c", OPEN_KVM], check=False)
        self.start_virtlogd()
        environment = {"LIBVIRT_DRIVER_DIR": DRIVERS}
        self.supervised = supervised
        restart = "always" if supervised else "no"
        self.node.start(UNIT, ["libvirtd", "--listen"], restart=restart, burst=1000, env=environment)
        if wait:
            self.await_answer()

    def start_virtlogd(self) -> None:
        """Start virtlogd, unless it runs. It outlives libvirtd, because it holds the pipes of the running VMs."""
        if self.node.pid("virtlogd") is None:
            self.node.start("virtlogd", ["virtlogd"])
            wait_for(self.node.path("/run/libvirt/virtlogd-sock").exists, f"virtlogd on {self.node.name} has its socket")

    def await_answer(self, limit: float = LIMIT_S) -> None:
        """Wait until libvirtd answers. Raise LabError if it has ended instead."""

        def settled() -> bool:
            return self.answers() or (not self.supervised and bool(self.node.exits(UNIT)))

        wait_for(settled, f"libvirtd on {self.node.name} answers", limit)
        if not self.supervised and self.node.exits(UNIT):
            raise LabError(f"{self.node.name}: libvirtd has ended: {self.node.output(UNIT)[-1000:]}")

    def answers(self) -> bool:
        """Return whether libvirtd answers within 5 s."""
        try:
            return self.node.on and self.ask("uri", timeout=5).returncode == 0
        except subprocess.TimeoutExpired:
            return False

    def stop(self) -> None:
        """Stop libvirtd cleanly (SIGTERM) and wait for its end. The VMs keep running."""
        self.node.stop(UNIT)

    def kill(self) -> None:
        """Send SIGKILL to libvirtd alone. The VMs keep running."""
        self.node.send(UNIT, signal.SIGKILL)

    def pause(self) -> None:
        """Send SIGSTOP: libvirtd accepts connections but does not answer. The VMs keep running."""
        self.node.send(UNIT, signal.SIGSTOP)

    def resume(self) -> None:
        """Send SIGCONT."""
        self.node.send(UNIT, signal.SIGCONT)

    def restart(self) -> None:
        """Stop libvirtd, start it again, and wait until it answers."""
        self.stop()
        self.start(supervised=self.supervised)

    # -- VMs

    def ask(self, *words: str, timeout: float = LIMIT_S) -> subprocess.CompletedProcess[str]:
        """Run virsh on the node and return its result, even if it fails. Raise subprocess.TimeoutExpired after `timeout` s."""
        return self.node.run(["virsh", "-q", "-c", "qemu:///system", *words], check=False, timeout=timeout)

    def virsh(self, *words: str, timeout: float = LIMIT_S) -> str:
        """Run virsh on the node and return what it prints."""
        done = self.ask(*words, timeout=timeout)
        if done.returncode:
            raise LabError(f"{self.node.name}: virsh {' '.join(words)}: {done.stderr.strip()}")
        return done.stdout

    def define(self, name: str, xml: str | None = None) -> None:
        """Define a VM from `xml`, by default from `domain_xml(name)`."""
        path = f"/tmp/{name}.xml"
        self.node.path(path).write_text(xml or domain_xml(name))
        self.virsh("define", path)
        for image in re.findall("<qemu:arg value='file=([^,']+)", xml or ""):  # libvirt does not know such a disk
            self.node.run(["chmod", "666", image], check=False)

    def reserve(self, path: str) -> str:
        """Make an empty file for QEMU, as a host with `dynamic_ownership = 0` needs it. Return its path."""
        self.node.run(["install", "-o", str(QEMU_UID), "-m", "600", "/dev/null", path])
        return path

    def snapshot(self, vm: str, name: str, *options: str, directory: str = SHARED) -> None:
        """Take an external snapshot of a VM's first disk, into the file VM.NAME."""
        file = f"{directory}/{vm}.{name}"
        self.virsh("snapshot-create-as", vm, name, "--disk-only", "--diskspec", f"hda,file={file}", *options)

    def migrate(self, name: str, to: "Hypervisor") -> None:
        """Migrate a running VM live, together with its definition. Return when it runs on the other node.

        The option is "unsafe" because libvirt does not recognise a plain directory as shared storage.
        """
        words = ("--live", "--p2p", "--unsafe", "--persistent", "--undefinesource")
        self.virsh("migrate", *words, name, f"qemu+tcp://{to.node.name}/system")

    def states(self) -> dict[str, str]:
        """Return the state (running, paused, shut off ...) of every VM that libvirtd knows, by name."""
        rows = (line.split(maxsplit=2) for line in self.virsh("list", "--all").splitlines())
        return {row[1]: row[2].strip() for row in rows if row}

    def running(self) -> set[str]:
        """Return the VMs that libvirtd reports as running, without suspended ones."""
        return set(self.virsh("list", "--name", "--state-running").split())

    def processes(self) -> dict[str, int]:
        """Return VM to QEMU's pid outside the node, running or suspended, without asking libvirtd; {} if the node is off."""
        found = {}
        for process in self.node.processes():
            words = dict(zip(process.argv, process.argv[1:], strict=False))
            if os.path.basename(process.argv[0] if process.argv else "").startswith("qemu-system") and "-name" in words:
                found[words["-name"].removeprefix("guest=").partition(",")[0]] = process.pid
        return found
