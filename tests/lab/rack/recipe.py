"""The README's cluster: two hosts, one switch and a NAS, set up by the commands of the page."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from lab import manual
from lab.install.test_install import invitation
from lab.rack.computer import RING, Computer
from lab.rack.rack import INSTALL, Rack, calm_token, on_all
from lab.rack.storages import Nfs
from lab.rack.witness import Witness

SHARE = "/srv/vms"


class Recipe(Rack):
    """The hosts install `package`; without one, they run the checkout. `export`: the options of the share on the NAS."""

    def __init__(self, package: Path | None = None, export: str = "rw,sync,no_root_squash") -> None:
        super().__init__("nfs4", nodes=2)
        self._package = package
        self._export = export
        self._commands = manual.commands("../README", "Protect a VM")

    def command(self, beginning: str) -> str:
        """Return the page's command that begins so, with the addresses of the rack."""
        (command,) = (each for each in self._commands if each.startswith(beginning))
        command = command.replace("192.0.2.10", self.storage.server.address())
        return re.sub(r"192\.0\.2\.1\b", self.nodes[0].address(), command)

    def typed(self, node: Computer, beginning: str, given: str = "") -> str:
        """Type one of the page's commands, and return its output."""
        command = self.command(beginning)
        said = node.sh(f"cd /root; {{ {command}; }} <<END\n{given}\nEND")
        print(f"{node.name}# {command}\n{said}", file=sys.stderr, flush=True)
        return said

    def _boot(self) -> None:
        directory = self.lab.directory
        subprocess.run(["qemu-img", "convert", "-O", "qcow2", "guest.img", "web.qcow2"], cwd=directory, check=True)
        if self._package:
            shutil.copy(self._package, directory)
        self.storage = Nfs(self.lab, "")
        self.storage.reach = f"mountpoint {SHARE} && stat -f {SHARE}"
        for node in self.nodes:
            node.options += ["mem=3G", "lsm=apparmor"]
            node.power_up()
        self.storage.start()
        self.storage.server.sh(f"echo '{SHARE} {RING.prefix}.0/24({self._export})' >/etc/exports; exportfs -ra; sync")
        on_all(self.nodes, self._install)

    def _install(self, node: Computer) -> None:
        node.await_up()
        node.sh("cp /mnt/web.qcow2 /root; systemctl enable --now libvirtd libvirt-guests")
        if self._package:
            node.sh("cp /mnt/*.deb /root")
            self.typed(node, "apt-get install", "y")
        else:
            node.sh(INSTALL)
        self.typed(node, "echo")
        self.typed(node, "mkdir")

    def found(self) -> None:
        """Make the cluster and start the VM. Return when it writes."""
        self.form()
        self.typed(self.nodes[0], "cp")
        self.start_vm()

    def form(self) -> None:
        """Run `init` and `join`."""
        first, second = self.nodes
        example = calm_token(self.lab.directory / "product/conf/corosync.conf.example")
        if self._package:
            first.write("/usr/share/corolistener/conf/corosync.conf.example", example)
        _, token = invitation(self.typed(first, "corolistener init"))
        self.typed(second, "corolistener join", token.strip())

    def start_vm(self) -> None:
        """Start the VM, whose image must be on the share."""
        self._witness = Witness(self.storage.reader())
        self.typed(self.nodes[0], "virt-install")
        on_all(self.nodes, lambda node: node.sh("sync"))
        self.settle()

    def shrink_vm(self) -> None:
        """Let the VM migrate: User-Mode Linux needs a mapping for each page that is read, and a process may have 65530."""
        holder = self.settle()
        starts = self.witness.counts.starts
        holder.sh("corolistener vm stop web --force && virsh setmaxmem web 32M --config && corolistener vm start web")
        self.wait_for(lambda: self.witness.counts.starts > starts, "the guest boots again")
