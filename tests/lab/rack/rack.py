"""Three nodes and a storage, made a cluster by `init` and `join`, with libvirt's defaults and one VM, `web`.

    with Rack("nfs4") as rack:
        rack.found()
        rack.holder().power_off()

The nodes run a copy of the checkout as it was when the rack was made.
"""

import compileall
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

from lab import cluster, guest
from lab.cluster import Cluster
from lab.install.test_install import invitation, with_values
from lab.machine import CHECKOUT, poll
from lab.rack.computer import CONTROL, DISK, KERNEL, LIMIT_S, NETWORKS, Computer
from lab.rack.storages import ADDRESS, KINDS
from lab.rack.witness import Witness
from lab.texts import CLOUD_IP

T = TypeVar("T")

INSTALL = f"""
    cd {CHECKOUT}
    ln -s $PWD/.venv/bin/corolistener /usr/local/sbin/
    cp -r conf/corolistener.service conf/corolistener-keeper.service conf/*.service.d /etc/systemd/system
    # The unit has PrivateTmp, which would hide a checkout below /tmp from `config pull`.
    printf '[Service]\\nBindReadOnlyPaths=%s\\n' $PWD >/etc/systemd/system/corosync.service.d/checkout.conf
    cp conf/tmpfiles.conf /etc/tmpfiles.d/corolistener.conf
    mkdir /etc/corolistener
    printf '[Service]\\nExecStart=sleep infinity\\n' >/etc/systemd/system/manager.service
    systemctl enable --no-reload libvirtd.service
    virsh domcapabilities --virttype qemu >/dev/null
"""
SETTINGS = {"weak_watchdogs": True, "watchdog_timeout_ms": 30_000, "restart_ms": 5000}
"""The kernel's software watchdog is the proof. A daemon needs longer to start here than the default timeout."""
DOMAIN = """
<domain type='qemu'>
  <name>web</name>
  <memory unit='MiB'>16</memory>
  <os><type arch='x86_64' machine='pc'>hvm</type></os>
  <features><acpi/></features>
  <devices>{disk}<controller type='usb' model='none'/><memballoon model='none'/></devices>
</domain>
"""


def cannot() -> str:
    """Return in one line why no rack can run here; empty if one can."""
    if not (DISK.exists() and KERNEL.exists()):
        return f"no {DISK} or no {KERNEL}: run scripts/setup as root, on amd64"
    return cluster.cannot() if Path("/dev/net/tun").exists() else "no /dev/net/tun"


def copy_product(source: Path, target: Path) -> None:
    """Copy what a node runs. A node prefers `product-NAME` in the lab's directory to `product`."""
    compileall.compile_dir(source / "corolistener", quiet=1)
    for name in ("corolistener", "conf", "vmmgr_hooks"):
        shutil.copytree(source / name, target / name)
    subprocess.run(["chmod", "-R", "go-w", target], check=True)  # else the daemon refuses its hooks
    (target / ".venv").mkdir()


def on_all(computers: Iterable[Computer], action: Callable[[Computer], T]) -> list[T]:
    """Do something on several computers at once."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, computers))


class Rack:
    """Nodes that have libvirt and the storage of this kind (KINDS), with the VM's disk on it. `found()` makes the cluster."""

    def __init__(self, kind: str, nodes: int = 3) -> None:
        self.kind, self._count = kind, nodes
        self.lab = Cluster(nodes=0, conf="")
        self.nodes: list[Computer] = []
        self._witness: Witness | None = None

    def __enter__(self) -> "Rack":
        self.lab.up()
        try:
            self._furnish()
            self._boot()
        except BaseException as error:
            self.__exit__(type(error), error)
            raise
        return self

    def __exit__(self, _: object = None, error: BaseException | None = None, *__: object) -> None:
        try:
            if isinstance(error, Exception):
                print(self.tails(), file=sys.stderr)
        finally:
            if self._witness is not None:
                self._witness.stop()
            self.lab.down()

    def _furnish(self) -> None:
        """Make the switches, and the files that all computers read."""
        for network in NETWORKS[1:]:
            self.lab.ip(f"link add {network.bridge} up type bridge forward_delay 0")
        self.lab.ip(f"address add {CONTROL.prefix}.1/24 dev {CONTROL.bridge}")
        directory = self.lab.directory
        copy_product(CHECKOUT, directory / "product")
        shutil.copy(Path(__file__).with_name("boot.sh"), directory)
        facts = {"checkout": CHECKOUT, "venv": Path(sys.prefix).resolve(), "kernel": KERNEL.resolve()}
        facts["python"] = Path(sys.base_prefix).resolve()
        facts |= {f"net{place}": network.prefix for place, network in enumerate(NETWORKS)}
        (directory / "facts").write_text("".join(f"{name}={shlex.quote(str(value))}\n" for name, value in facts.items()))
        (directory / "guest.img").write_bytes(guest.image())
        self.nodes = [Computer(self.lab, f"n{number}", number + 100) for number in range(1, self._count + 1)]
        names = "".join(f"{each.address()} {each.name}\n" for each in self.nodes)
        (directory / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} server\n{names}")

    def _boot(self) -> None:
        self.storage = KINDS[self.kind](self.lab)
        for node in self.nodes:
            node.power_up()
        self.storage.start()
        on_all(self.nodes, Computer.await_up)
        on_all(self.nodes, lambda node: node.sh(INSTALL + self.storage.attach))
        self.nodes[0].sh(self.storage.create)
        self.nodes[0].write("/root/web.xml", DOMAIN.format(disk=self.storage.disk))
        self._witness = Witness(self.storage.reader())

    @property
    def witness(self) -> Witness:
        """Return the witness of the VM's disk."""
        assert self._witness is not None
        return self._witness

    def found(self, **values: object) -> None:
        """Make the cluster as install.md says, with the watchdog as its proof and these settings. Return when the VM writes."""
        first, *others = self.nodes
        # `init` starts from this example.
        settings = self.lab.directory / "product/conf/corolistener.toml"
        settings.write_text(with_values(settings.read_text(), **SETTINGS, **self.storage.settings, **values))
        said = first.sh(
            f"corolistener init --yes --address {first.address()} --cloud-ip {CLOUD_IP}/24 --unit manager.service "
            f"--vms qemu:///system {self.storage.init}"
        )
        words, token = invitation(said)
        for node in others:  # a join waits only a minute for the one before, and here that may take longer
            node.sh(f"echo {token.strip()} | {shlex.join(words)}")
        first.sh("virsh define /root/web.xml; virsh start web")
        on_all(self.nodes, lambda node: node.sh("sync"))
        self.settle()

    # -- observation

    def ask(self, verb: str, *without: Computer) -> Any:
        """Return the answer of the first daemon that answers and is not on a node of `without`; {} if there is none."""
        for node in self.nodes:
            if node.on and node not in without and (answer := node.ask(verb)):
                return answer
        return {}

    def members(self) -> int:
        """Return how many members the cluster has."""
        return sum(node["member"] for node in self.ask("status").get("nodes", []))

    def holder(self, *without: Computer) -> Computer | None:
        """Return the node on which the cluster says that the VM runs."""
        answer = self.ask("vms", *without)
        names = {node["id"]: node["name"] for node in answer.get("nodes", [])}
        running = [names[vm["node"]] for vm in answer.get("vms", []) if vm["state"] == "running"]
        return next((node for node in self.nodes if node.name in running), None)

    def running_vms(self) -> dict[str, str]:
        """Return the name of the node on which each VM runs."""
        answer = self.ask("vms")
        names = {node["id"]: node["name"] for node in answer.get("nodes", [])}
        return {vm["name"]: names[vm["node"]] for vm in answer.get("vms", []) if vm["state"] == "running"}

    def wait_for(self, condition: Callable[[], T], what: str, limit_s: float = LIMIT_S, every_s: float = 1) -> T:
        """Return the first truthy value of `condition`. Raise AssertionError with the nodes' logs after `limit_s` s."""
        if value := poll(condition, limit_s, every_s):
            return value
        raise AssertionError(f"not within {limit_s} s: {what}\n{self.tails()}")

    def writes(self, limit_s: float = LIMIT_S) -> None:
        """Wait until the guest has written for another second."""
        seen = len(self.witness.writes)
        self.wait_for(lambda: len(self.witness.writes) > seen + 8, "the guest writes", limit_s, 0.1)

    def settle(self) -> Computer:
        """Wait until all nodes are members and the VM writes. Return its node."""
        on_all(self.nodes, Computer.await_up)
        self.wait_for(lambda: self.members() == len(self.nodes), "all nodes are members")
        holder = self.wait_for(self.holder, "the VM runs")
        self.writes()
        return holder

    def repair(self) -> Computer:
        """Give every node its power and its links, and wait until all that it had queued is sent. Return the VM's node."""
        for node in self.nodes:
            node.heal()
            if not node.on:
                node.power_up()
        for node in self.nodes:
            self.wait_for(lambda node=node: node.succeeds(self.storage.reach), f"{node.name} reaches the storage")
        return self.settle()

    def tails(self) -> str:
        """Return the end of every node's journal, or of its console if it does not answer."""
        journal = """
            journalctl --no-pager -u corosync | grep -vE 'KNET|QB|SERV' | tail -n 30
            journalctl --no-pager -n 40 -u corolistener -u libvirtd
        """
        return "\n".join(
            f"--- {node.name}, boot {node.boots()}\n{node.sh(journal) if node.answers() else node.console()[-2000:]}"
            for node in self.nodes
        )
