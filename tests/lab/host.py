"""A machine of the lab that is a whole Debian: systemd is its pid 1, and dpkg, units and the journal are its own.

    with Cluster(nodes=0, conf="") as cluster:
        first, second, third = cluster.add_hosts(3)
        first.put(package, "/root")
        first.run(["dpkg", "--install", f"/root/{package.name}"])
        second.run(["systemctl", "start", "corosync"])
        third.power_off()
        third.power_on()

scripts/setup makes the root file system that all hosts share (.host/root): Debian's packages of this machine's release, with
corosync but without the project. Each host sees it through an overlay, so a new host costs no copy and boots in seconds. What
it writes survives a loss of power. A host is in namespaces like any other machine of the lab: its only network is the lab's
bridge, and it can change neither this machine's kernel settings nor its clock.

`add_hosts(3, layer)` gives hosts on which more is installed: "vms" (libvirt, QEMU, machined), "everyday" (also virtinst
and other tools), "cockpit" (libvirt, virtinst, Cockpit and its page for VMs), "postgresql", "build" (what
the package's build needs), "readme" (what the README installs), "bridge" (ifupdown), "pcs" (with Pacemaker), or "source"
(libvirt, and what install.md#by-hand needs). These also have the cluster's storage. With LAB_RELEASE, the last three do not
exist.

A test uses systemctl, not the units of `Machine.start`.
"""

import os
import shlex
import shutil
import subprocess
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from lab.machine import CHECKOUT, LIMIT_S, Entered, Init, LabError, Machine, poll
from lab.texts import NETWORK, plain_conf

RELEASE = os.environ.get("LAB_RELEASE", "")
"""Another release of Debian than this machine's, such as "trixie". scripts/setup must have run with the same variable."""
ROOT = CHECKOUT / ".host" / RELEASE / "root"
TRIXIE = CHECKOUT / ".host/trixie/root"
"""Debian 13, for tests that need it whatever RELEASE is."""
INDEX = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "/root/wheels"}
"""pip's environment after `check_out`. A host reaches no package index, so scripts/setup has fetched the files."""
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
FORBIDDEN = ("sys_module", "sys_time", "sys_rawio", "mknod", "syslog", "audit_control", "audit_read", "mac_admin", "wake_alarm")
"""Capabilities that reach this machine's clock, kernel and disks, and not only the namespaces."""
CONFINED = ["setpriv", "--bounding-set", ",".join(f"-{each}" for each in FORBIDDEN), "--"]
"""Starts a program without them. Every process on a host must be started by this, or by a process that was."""

LIBVIRT = {
    "libvirt/libvirtd.conf": 'host_uuid_source = "machine-id"\n',
    "libvirt/qemu.conf": "namespaces = []\ncgroup_controllers = []\nremember_owner = 0\n",
    "tmpfiles.d/lab.conf": "d /run/vm 1777\n",
}
"""Files in /etc that differ from Debian's: all hosts have the same firmware, may make no devices, and share a directory that
libvirt takes for a local one. /run/vm is for the witness of VMs."""

# Arguments: directory, host name, name of the cgroup, root file system. The machine's systemd needs a cgroup 2 tree of its own.
BOOT = """
set -e
read -r pid rest </proc/self/stat
cd "$1"; hostname "$2"
mount -t cgroup2 cgroup2 root
mkdir "root/$3"; echo 0 >"root/$3/cgroup.procs"
umount root
mount -t overlay -o "lowerdir=$4,upperdir=disk,workdir=work" host root
cd root
[ ! -e ../shared ] || { mkdir -p var/lib/shared; mount --bind ../shared var/lib/shared; }
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount --bind ../boot_id proc/sys/kernel/random/boot_id
mount -o remount,bind,ro proc/sys
[ ! -e proc/sysrq-trigger ] || mount --bind /dev/null proc/sysrq-trigger
mount -t sysfs -o ro sysfs sys
unshare --cgroup mount -t cgroup2 cgroup2 sys/fs/cgroup
# libvirt uses machined only if the cgroup has a controller. Name one that neither libvirt nor systemd uses.
if ! grep -q . sys/fs/cgroup/cgroup.controllers; then
    echo hugetlb >../controllers; mount --bind ../controllers sys/fs/cgroup/cgroup.controllers
fi
mount -t tmpfs -o mode=755 dev dev
for each in null zero full random urandom tty; do : >dev/$each; mount --bind /dev/$each dev/$each; done
mkdir dev/net dev/pts dev/shm
[ ! -e /dev/net/tun ] || { : >dev/net/tun; mount --bind /dev/net/tun dev/net/tun; }
mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs -o mode=1777 shm dev/shm
for each in pts/ptmx:ptmx /proc/self/fd:fd fd/0:stdin fd/1:stdout fd/2:stderr; do ln -s "${each%:*}" "dev/${each#*:}"; done
pivot_root . mnt
cd /
umount -l mnt
"""
# systemd waits for a line on standard input, so that the network is there before it starts the first unit.
SYSTEMD = (
    f"unshare --cgroup {shlex.join(CONFINED)} "
    f"""sh -c 'read -r go && exec env -i container=lab PATH={PATH} /lib/systemd/systemd --show-status=no </dev/null'"""
)
# Argument: the name of a cgroup. Also removes the cgroups of hosts whose process was killed before it could do so.
REMOVE = """
mount -t cgroup2 cgroup2 /mnt
for each in /mnt/corolab-*; do
    owner=${each#/mnt/corolab-}
    if [ "$each" = "/mnt/$1" ] || [ ! -e "/proc/${owner%%-*}" ]; then
        find "$each" -depth -type d -exec rmdir {} + 2>/dev/null || :
    fi
done
[ ! -e "/mnt/$1" ]
"""


class _Listed(NamedTuple):
    """What the nodelist says about a host."""

    nodeid: int
    name: str
    address: str
    prio: int


def corosync_conf(hosts: Sequence["Host"]) -> str:
    """Return a corosync.conf in which these hosts are the nodes 1, 2 ..., and the first one has the highest priority."""
    return plain_conf([_Listed(nodeid, each.name, each.address, 100 - nodeid) for nodeid, each in enumerate(hosts, 1)])


def cannot() -> str:
    """Return in one line why no such host can run here; empty if one can."""
    if not ROOT.is_dir():
        return f"no root file system at {ROOT}: run scripts/setup as root"
    probe = subprocess.run(
        ["unshare", "--mount", "--cgroup", "mount", "-t", "cgroup2", "cgroup2", "/mnt"],
        capture_output=True, text=True, timeout=LIMIT_S,
    )  # fmt: skip
    return "" if probe.returncode == 0 else f"no cgroup 2 here: {probe.stderr.strip()}"


class Host(Machine):
    """A Debian on the lab's network. `plug` connects it to the bridge each time that it is powered on.

    Its addresses on vmbr0 end in `number`.
    """

    def __init__(
        self, name: str, directory: Path, plug: Callable[[Machine, int], None], number: int, layer: str = "", root: Path = ROOT
    ) -> None:
        super().__init__(name, directory)
        self._plug, self.number = plug, number
        self._layer = layer
        self.before_boot: list[Callable[[Host], None]] = []
        """Called at each later boot, when the disk is mounted and no unit has started."""
        self._lower = f"{root.with_name(layer)}/files:{root}" if layer else str(root)
        self._cgroup = f"{directory.parent.name}-{name}"

    def install(self) -> None:
        """Make the disk: the shared root file system, a name, and a machine id of its own."""
        if self._layer and not (ROOT.with_name(self._layer) / "stamp").exists():
            raise LabError(f"no layer {ROOT.with_name(self._layer)}: run scripts/setup hosts")
        for name in ("disk", "work", "root"):
            (self.directory / name).mkdir(parents=True)
        files = {
            "hostname": f"{self.name}\n",
            "hosts": f"127.0.0.1 localhost\n::1 localhost\n127.0.1.1 {self.name}\n",
            "machine-id": f"{uuid.uuid4().hex}\n",
        }
        if self._layer:
            storage = self.directory.with_name("shared")
            storage.mkdir(exist_ok=True)
            (self.directory / "shared").symlink_to(storage)
        if self._layer in ("vms", "source", "everyday", "firewalls", "cockpit"):
            files |= LIBVIRT
        for name, text in files.items():
            self.path(f"/etc/{name}").parent.mkdir(parents=True, exist_ok=True)
            self.path(f"/etc/{name}").write_text(text)

    def change_release(self, root: Path) -> None:
        """Put another release of Debian beneath the files that the host has written. The host must be off."""
        self._lower = f"{root.with_name(self._layer)}/files:{root}"
        for outdated in ("disk/var/lib/dpkg", "disk/var/cache", "work/work"):
            shutil.rmtree(self.directory / outdated, ignore_errors=True)
        (self.directory / "disk/etc/ld.so.cache").unlink(missing_ok=True)

    def path(self, inside: str | Path) -> Path:
        """Return the path outside of a file on the host. While the host is off, only files that were written on it exist.

        An absolute symbolic link on the host does not lead to its target from outside.
        """
        root = Path(f"/proc/{self.init.pid}/root") if self.on else self.directory / "disk"
        return root / str(inside).lstrip("/")

    def put(self, file: Path, directory: str) -> None:
        """Copy a file into a directory of the host."""
        shutil.copy(file, self.path(directory))

    def check_out(self, commit: str = "") -> None:
        """Put the project's files into /root, as they are or as this commit has them, and the wheels for INDEX."""
        archive = f"git archive {commit}" if commit else "git ls-files -z | tar --null -T - -c"
        copy = f'{archive} | tar -x --no-same-owner -C "$0"'
        subprocess.run(["sh", "-c", copy, self.path("/root")], cwd=CHECKOUT, check=True)
        shutil.copytree(CHECKOUT / ".host/wheels", self.path("/root/wheels"))

    @property
    def address(self) -> str:
        """Its address on the network that all machines of the cluster share."""
        return f"{NETWORK}.{self.number}"

    # -- power

    def power_up(self) -> None:
        """Start to make the namespaces, with a new boot id. `await_up()` completes the boot."""
        if self.on:
            raise LabError(f"{self.name} is already on")
        self.init.reap()  # after `systemctl poweroff`
        self._remove_cgroup()
        (self.directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
        self.init = Init().boot(BOOT, str(self.directory), self.name, self._cgroup, self._lower, hold=SYSTEMD)

    def await_up(self) -> None:
        """Connect the host to the network and let systemd boot it. Return when all units are started, or have failed."""
        self.init.ready()
        self._plug(self, self.number)
        for prepare in self.before_boot:
            prepare(self)
        self.init.tell("go")
        if not poll(lambda: self.state() in ("running", "degraded", "maintenance") or not self.on, LIMIT_S) or not self.on:
            raise LabError(f"{self.name} did not boot: {self.state()}")

    def power_on(self) -> None:
        """Power the host on, and wait until it has booted."""
        self.power_up()
        self.await_up()

    def power_down(self) -> None:
        """Kill everything on the host at once. Its disk stays."""
        super().power_down()
        self._remove_cgroup()

    power_off = power_down

    def _remove_cgroup(self) -> None:
        """Remove the host's cgroups. The kernel may need a moment after the last process has ended."""
        command = ["unshare", "--mount", "sh", "-ec", REMOVE, "remove", self._cgroup]
        if not poll(lambda: subprocess.run(command, timeout=LIMIT_S).returncode == 0, 10):
            raise LabError(f"{self.name}: cannot remove its cgroup {self._cgroup}")

    # -- systemd

    def state(self) -> str:
        """Return what `systemctl is-system-running` prints; `off` without power."""
        return self.run(["systemctl", "is-system-running"], check=False).stdout.strip() if self.on else "off"

    def show(self, unit: str, *properties: str) -> dict[str, str]:
        """Return these properties of a unit, as systemd prints them."""
        shown = self.run(["systemctl", "show", f"--property={','.join(properties)}", unit]).stdout
        return dict(line.split("=", 1) for line in shown.splitlines())

    def journal(self, *arguments: str) -> str:
        """Return the lines of the journal since the last boot."""
        return self.run(["journalctl", "--no-pager", "--boot", *arguments]).stdout

    # -- commands

    def enter(self, *argv: str) -> list[str]:
        """Return the command line that runs `argv` in all namespaces of the host. Raise LabError if it is off."""
        return super().enter(*CONFINED, *argv)

    def popen(self, argv: Sequence[str], **options: Any) -> Entered:
        """Start a command on the host, with the environment of a root shell there. Raise LabError if the host is off."""
        if not self.on:
            raise LabError(f"{self.name} is off")
        own = {"PATH": PATH, "HOME": "/root", "LANG": "C.UTF-8", "DEBIAN_FRONTEND": "noninteractive"}
        options["env"] = own | dict(options.get("env") or {})
        return self.init.popen([*CONFINED, *argv], **{"text": True, **options})
