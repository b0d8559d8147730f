"""The README's cluster: two hosts, one switch and a NAS, set up by the commands of the page."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from lab import manual
from lab.install.test_install import invitation
from lab.rack.computer import LIMIT_S, Computer
from lab.rack.rack import INSTALL, Rack, on_all
from lab.rack.storages import Nfs
from lab.rack.witness import Witness

SHARE = "/srv/vms"
SHORT_MOST_MS = 10_000
"""The short timeout depends on the profile, on the release that has made the cluster, and on a heartbeat disk."""


class Recipe(Rack):
    """The hosts install `package`; without one, they run the checkout. `export`: the options of the share on the NAS."""

    def __init__(
        self, package: Path | None = None, export: str = "rw,sync,no_root_squash", nodes: int = 2, nas: type[Nfs] = Nfs
    ) -> None:
        super().__init__("nfs4", nodes)
        self.short_watchdog_ms = 0
        self._nas = nas
        self._package = package
        self._export = export
        self._commands = manual.commands("README", "Protect a VM")

    def command(self, beginning: str) -> str:
        """Return the page's command that begins so, with the addresses of the rack."""
        (command,) = (each for each in self._commands if each.startswith(beginning))
        command = command.replace("192.0.2.10", self.storage.server.address())
        return re.sub(r"192\.0\.2\.1\b", self.nodes[0].address(), command)

    def typed(self, node: Computer, beginning: str, given: str = "") -> str:
        """Type one of the page's commands, and return its output."""
        return self.run(node, self.command(beginning), given)

    def run(self, node: Computer, command: str, given: str = "") -> str:
        """Type a command, and show and return its output."""
        said = node.sh(f"cd /root; {{ {command}; }} <<END\n{given}\nEND")
        print(f"{node.name}# {command}\n{said}", file=sys.stderr, flush=True)
        return said

    def _boot(self) -> None:
        directory = self.lab.directory
        subprocess.run(["qemu-img", "convert", "-O", "qcow2", "guest.img", "web.qcow2"], cwd=directory, check=True)
        if self._package:
            shutil.copy(self._package, directory)
        self.storage = self._nas(self.lab, "")
        self.storage.reach = f"mountpoint {SHARE} && stat -f {SHARE}"
        for node in self.nodes:
            node.options += ["mem=3G", "lsm=apparmor"]
            node.power_up()
        self.storage.start()
        self.storage.export([node.address() for node in self.nodes], self._export)
        on_all(self.nodes, self._install)
        self.storage.await_end_of_grace()

    def prepare_host(self, node: Computer) -> None:
        """Wait for the first boot of a host, and give it what the page expects before its first command."""
        node.await_up()
        node.sh(f"cp /mnt/web.qcow2 /root; systemctl enable --now libvirtd libvirt-guests; {self.storage.tuning}")

    def _install(self, node: Computer) -> None:
        self.prepare_host(node)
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
        first, *others = self.nodes
        _, token = invitation(self.typed(first, "corolistener init"))
        for node in others:
            self.join(node, token.strip())

    def join(self, node: Computer, token: str) -> str:
        """Type `join`, and return its output."""
        return self.typed(node, "corolistener join", token)

    def start_vm(self) -> None:
        """Start the VM, whose image must be on the share."""
        self._witness = Witness(self.storage.reader())
        self.typed(self.nodes[0], "virt-install")
        on_all(self.nodes, lambda node: node.sh("sync"))
        self.settle()

    def with_vms(self) -> list[Computer]:
        """Return the nodes that can run VMs. Only they have a watchdog."""
        return self.nodes

    def await_short_watchdogs(self) -> None:
        """Wait until every host has verified that it can isolate, and a pair has its arbiter. Sets `short_watchdog_ms`."""
        names = {node.name for node in self.with_vms()}

        def ready() -> bool:
            status = self.ask("status")
            timeouts = {node["watchdog_ms"] for node in status.get("nodes", []) if node["name"] in names}
            self.short_watchdog_ms = max(timeouts, default=0)
            is_short = len(timeouts) == 1 and 0 < self.short_watchdog_ms <= SHORT_MOST_MS
            return is_short and status.get("arbiter", {}).get("state", "ready") == "ready"

        self.wait_for(ready, "the watchdogs have the short timeout")

    def reboot(self, node: Computer) -> None:
        """Reboot a host cleanly, and wait until the cluster is whole again."""
        boots = node.boots()
        node.sh("systemd-run sh -c 'sleep 2; systemctl reboot'")
        self.wait_for(lambda: node.boots() > boots, "the host boots")
        self.repair()
        self.await_short_watchdogs()

    def alarms(self, since: float = 0) -> list[str]:
        """Return the warnings and errors of `check`, and the errors and findings in the daemons' logs since a Unix time."""
        script = f"""
            corolistener check | grep -vE '^(ok|note) ' || true
            journalctl -q -u corolistener --since @{since:.0f} -p err
            journalctl -q -u corolistener --since @{since:.0f} | grep -E ']: (watchdog-weak|check-found)' || true
        """
        return [line for node in self.nodes for line in node.sh(script).splitlines()]

    def move_vm_to(self, node: Computer) -> None:
        """Migrate the VM to this host, unless it runs there. The cluster refuses that while it returns the VM by itself."""
        migrate = f"corolistener vm migrate web --to {node.name}"
        self.wait_for(lambda: self.settle() is node or node.succeeds(migrate, LIMIT_S), f"the VM runs on {node.name}")
        self.settle()

    def finish_return(self) -> None:
        """Migrate the VM back if a reboot or a drain has moved it away. The cluster would do that only after its hold-off."""
        (vm,) = (each for each in self.ask("vms")["vms"] if each["name"] == "web")
        if vm["home"]:
            self.move_vm_to(self.nodes[vm["home"] - 1])

    def remove_other_vms(self) -> None:
        """Delete all VMs but `web`, and their files on the share."""
        for node in self.nodes:
            node.sh("""
                for vm in $(virsh list --all --name | grep -vx web); do
                    virsh destroy $vm || true
                    virsh undefine $vm || true
                done
            """)
        self.wait_for(lambda: [vm["name"] for vm in self.ask("vms").get("vms", [])] == ["web"], "the cluster forgets the VMs")
        self.nodes[0].sh(f"cd {SHARE}; ls | grep -vxF -e web.qcow2 -e lost+found | xargs rm -rf")


class SmallRecipe(Recipe):
    """Its VM can migrate: User-Mode Linux needs a mapping for each page that is read, and a process may have 65530."""

    def command(self, beginning: str) -> str:
        return super().command(beginning).replace("--memory 1024", "--memory 32")
