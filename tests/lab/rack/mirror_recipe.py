"""The clusters of mirrors.md: two hosts with a disk each, and a third node or qnetd, set up by the commands of the page.

The ring, qnetd and migrations use the switch RING, and the mirrors use STORAGE. The VM `web` begins on n1, and `db` on n2.
"""

import re
import shutil
import subprocess
import time
from pathlib import Path

from lab import guest, manual, qdevice
from lab.rack import scribe
from lab.rack.computer import LIMIT_S, STORAGE, Computer
from lab.rack.rack import INSTALL, on_all
from lab.rack.recipe import SHARE, Recipe
from lab.rack.scribe import WROTE, Scribe
from lab.rack.storages import Nfs

VMS = ("web", "db")
FIRST_PORT = 5000
SECTORS = 4 << 20
HIDDEN = 2048
"""The volume group begins at this sector, so that LVM finds it only through the device mapper."""
WORKING = f"0 {SECTORS} linear /dev/ubdb {HIDDEN}"
DISK_UNIT = f"""
[Unit]
DefaultDependencies=no
After=systemd-udev-trigger.service
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=modprobe dm-mod
ExecStart=dmsetup create disk --table '{WORKING}'
[Install]
WantedBy=sysinit.target
"""
UNUSED = "rpcbind.service rpcbind.socket nfs-client.target open-iscsi.service iscsid.socket"
OF_A_HOST = "libvirt0 qemu-system-common qemu-utils lvm2 drbd-utils corosync-qdevice"
"""The rack's disk has these packages. The third node loses them, and all that depend on them."""
NO_VMS = " --vms none"


def _blank_disk(node: Computer) -> None:
    with (node.directory / "data").open("wb") as disk:
        disk.truncate((HIDDEN + SECTORS) * guest.SECTOR)


def fail_disk(node: Computer) -> None:
    """Let every request to the host's disk fail, until `mend_disk` or a boot."""
    _load(node, f"0 {SECTORS} error")


def mend_disk(node: Computer) -> None:
    _load(node, WORKING)


def _load(node: Computer, table: str) -> None:
    node.sh(f"dmsetup load disk --table '{table}'; dmsetup resume --nolockfs --noflush disk")


class MirrorRecipe(Recipe):
    """The pair with qnetd. The hosts install `package`; without one, they run the checkout.

    - `scribes`: the record of each VM.
    - `third`: the node without VMs, if there is one.
    """

    def __init__(self, package: Path | None = None, nodes: int = 2) -> None:
        super().__init__(package, nodes=nodes)
        self._commands = manual.commands("mirrors", "qnetd in place of the third node") + manual.commands(
            "mirrors", "Set it up"
        )
        self.scribes: dict[str, Scribe] = {}
        self.third: Computer | None = None

    @property
    def pair(self) -> list[Computer]:
        """Return the hosts that have the mirrors."""
        return self.nodes[:2]

    def command(self, beginning: str) -> str:
        """Return the first command that begins so, with the rack's addresses, and sizes that it can resync and migrate."""
        return self.adapted(next(each for each in self._commands if each.startswith(beginning)))

    def adapted(self, command: str) -> str:
        """Return a command of the page as the rack types it."""
        command = command.replace("10.0.0.0/24", f"{STORAGE.prefix}.0/24")
        for shown, used in (("192.0.2.9", qdevice.ADDRESS), (" 20G", " 16M"), ("--memory 1024", "--memory 8")):
            command = command.replace(shown, used)
        return re.sub(r"192\.0\.2\.1\b", self.nodes[0].address(), command)

    def _boot(self) -> None:
        directory = self.lab.directory
        (directory / "scribe.img").write_bytes(scribe.image())
        subprocess.run(["qemu-img", "convert", "-O", "qcow2", "scribe.img", "web.qcow2"], cwd=directory, check=True)
        if self._package:
            shutil.copy(self._package, directory)
        self._provide_tie_breaker()
        for node in self.nodes:
            if node is not self.third:
                _blank_disk(node)
                node.options += ["mem=2G", "lsm=apparmor", f"ubd1={node.directory}/data"]
            node.power_up()
        on_all(self.nodes, self._install)

    def _provide_tie_breaker(self) -> None:
        self.qnetd = qdevice.Qnetd(self.lab, at_boot=False)

    def _install(self, node: Computer) -> None:
        node.await_up()
        if node is self.third:
            self._install_third(node)
        else:
            self._install_host(node)

    def _install_third(self, node: Computer) -> None:
        """Leave the machine without the programs of a host, and without an address on the mirrors' network."""
        node.sh(f"systemctl mask --no-reload {UNUSED}; ip address flush dev vec1")
        if not self._package:
            node.sh(INSTALL)
        node.sh(f"DEBIAN_FRONTEND=noninteractive apt-get remove -y {OF_A_HOST}")
        if self._package:
            node.sh("cp /mnt/*.deb /root")
            self.run(node, next(each for each in self._commands if each.endswith(".deb")), "y")

    def _install_host(self, node: Computer) -> None:
        node.write("/etc/systemd/system/rack-disk.service", DISK_UNIT)
        node.sh(f"""
            cp /mnt/web.qcow2 /root
            systemctl mask --no-reload {UNUSED}
            systemctl enable --now rack-disk libvirtd libvirt-guests
            vgcreate vg0 /dev/mapper/disk
        """)
        if self._package:
            node.sh("cp /mnt/*.deb /root")
            self.typed(node, "apt-get install ./", "y")
        else:
            node.sh(INSTALL)

    def found(self) -> None:
        """Make the cluster, and start a VM on each host. Return when they write."""
        self.form()
        for name, node in zip(VMS, self.pair, strict=True):
            self.add_vm(name, node)
        self.repair()

    def add_vm(self, name: str, node: Computer) -> None:
        """Make a mirror and a VM of this name."""
        if name not in self.scribes:
            self.scribes[name] = Scribe(self.lab, FIRST_PORT + len(self.scribes))
        install = f"{self.command('virt-install')} {self.scribes[name].option}"
        for command in (self.command("corolistener mirror create"), install):
            self.run(node, re.sub(r"\bweb\b(?!\.)", name, command))

    def replace_package(self, package: Path) -> None:
        """Let the machines find this package in place of the former one. Nothing is installed."""
        (self.lab.directory / self._package.name).unlink()
        shutil.copy(package, self.lab.directory)
        self._package = package

    def reinstall(self, node: Computer) -> None:
        """Put a fresh machine in the place of a node that is off."""
        (node.directory / "changes").unlink()
        _blank_disk(node)
        node.power_up()
        self._install(node)

    def add_third(self) -> Computer:
        """Boot a third machine, and install corolistener there. It has not joined yet."""
        self.third = Computer(self.lab, "n3", self.nodes[-1].number + 1)
        self.nodes.append(self.third)
        self.third.power_up()
        self._install(self.third)
        return self.third

    def join(self, node: Computer, token: str) -> str:
        """Type the `join` of a host, or that of the third node. Return its output."""
        if node is self.third:
            return self.run(node, self.adapted(next(each for each in self._commands if each.endswith(NO_VMS))), token)
        return super().join(node, token)

    def add_share(self, options: str) -> None:
        """Give the cluster a NAS beside its mirrors. `options` are those of the mount."""
        self.storage = Nfs(self.lab, "")
        self.storage.start()
        self.storage.export([node.address() for node in self.pair], self._export)
        entry = f"{self.storage.server.address()}:{SHARE} {SHARE} nfs {options}"
        on_all(self.pair, lambda node: node.sh(f"echo '{entry}' >>/etc/fstab; mkdir -p {SHARE}; mount {SHARE}"))
        self.run(self.nodes[0], f"""corolistener settings set 'vms.shared_storage=["/dev/mirror", "{SHARE}"]'""")
        self.run(self.nodes[0], "corolistener settings restart")

    # -- observation

    def with_vms(self) -> list[Computer]:
        return self.pair

    def other(self, node: Computer) -> Computer:
        return next(each for each in self.pair if each is not node)

    def hosts(self, *without: Computer) -> dict[str, Computer]:
        """Return the host of each VM that the cluster calls running."""
        answer = self.ask("vms", *without)
        named = {node.name: node for node in self.nodes}
        nodes = {each["id"]: named[each["name"]] for each in answer.get("nodes", [])}
        return {vm["name"]: nodes[vm["node"]] for vm in answer.get("vms", []) if vm["state"] == "running"}

    def holder(self, *without: Computer) -> Computer | None:
        """Return the host of `web`."""
        return self.hosts(*without).get("web")

    def writes(self, limit_s: float = LIMIT_S, vms: tuple[str, ...] = ()) -> None:
        """Wait until these guests, or else all, have written three more times."""
        since = time.time()
        for name in vms or self.scribes:
            self.wait_for(lambda name=name: self.scribes[name].reports(WROTE, since)[2:], f"{name} writes", limit_s, 1)

    def is_whole(self) -> bool:
        """Return whether each mirror has two current copies and one primary."""
        mirrors = self.ask("status").get("mirrors", [])
        copies = [copy for each in mirrors for copy in each["copies"]]
        current = all(each["state"] == "current" and each["connected"] for each in copies)
        shared = all(each["sole"] is None and each["committed"] for each in mirrors)
        return bool(mirrors) and current and shared and sum(each["primary"] for each in copies) == len(mirrors)

    def stored(self, node: Computer, name: str) -> int:
        """Return the guest's count in a host's volume, below DRBD."""
        sector = f"dd if=/dev/vg0/mirror-{name} iflag=direct skip=1 count=1 status=none"
        return int(node.sh(f"{sector} | od -An -tu4 -j12 -N4"))

    def repair(self) -> Computer:
        """Give all nodes their power and their links, and wait until the mirrors are whole. Return the host of `web`."""
        for node in self.nodes:
            node.heal()
            if not node.on:
                node.power_up()
        self.wait_for(lambda: self.members() == len(self.nodes) and self.is_whole(), "the mirrors are whole")
        holder = self.settle()
        on_all(self.nodes, lambda node: node.sh("sync"))
        return holder


class ThirdNodeRecipe(MirrorRecipe):
    """The README's mirrored cluster: n3 is a node without VMs."""

    def __init__(self, package: Path | None = None) -> None:
        super().__init__(package, nodes=3)
        self._commands = manual.commands("mirrors", "Set it up")

    def _provide_tie_breaker(self) -> None:
        self.third = self.nodes[2]
