"""Installs packages on the rack's hosts, and watches whether the VM notices."""

import itertools
import shutil
from pathlib import Path

from lab import packages
from lab.rack.computer import Computer
from lab.rack.nfs_story import DAEMON, Before
from lab.rack.rack import on_all
from lab.rack.recipe import Recipe

KEEPER = "corolistener-keeper"
OUTDATED = "/run/corolistener/keeper.outdated"
POLICY = "/usr/sbin/policy-rc.d"
PAST_PROOF_S = 25
"""By then the short watchdog would have reset a host, and the other would have taken its VM."""


def offer(rack: Recipe, package: Path) -> None:
    """Let the hosts read the package as `good`, and a later version whose daemon cannot be imported as `broken`."""
    shutil.copy(package, rack.lab.directory / "good.deb")
    packages.repack(package, rack.lab.directory / "broken.deb", "99.0", "daemon/node/node.py")


def install(node: Computer, name: str) -> None:
    """Install a package of the lab's directory."""
    node.sh(f"apt-get install -y --reinstall --allow-downgrades /mnt/{name}.deb; sync")


def install_in_turn(nodes: list[Computer], name: str) -> None:
    """Install a package, and restart the daemons in this order. apt may take minutes here, so it must not set the pace."""
    on_all(nodes, lambda node: node.sh(f"printf '#!/bin/sh\\nexit 101\\n' >{POLICY}; chmod 755 {POLICY}"))
    on_all(nodes, lambda node: install(node, name))
    for node in nodes:
        node.sh(f"rm {POLICY}; systemctl restart {DAEMON}", check=False)


def pid(node: Computer, unit: str) -> str:
    """Return the main process of a unit; '0' if it has none."""
    return node.sh(f"systemctl show -P MainPID {unit}")


def await_new_keepers(rack: Recipe) -> None:
    """Wait until the cluster is whole, and every daemon has replaced its keeper."""
    rack.settle()
    rack.wait_for(lambda: all(node.succeeds(f"test ! -e {OUTDATED}") for node in rack.nodes), "the keepers are replaced", 120)
    rack.await_short_watchdogs()


class Watched(Before):
    """Also records libvirt's events of the VM, which show even the shortest pause."""

    def __init__(self, rack: Recipe) -> None:
        super().__init__(rack)
        self._unit = f"events-{self.at:.0f}"
        self._first_write = len(rack.witness.writes)
        self.holder.sh(f"systemd-run --unit {self._unit} stdbuf -oL virsh event --all --loop --timestamp")
        rack.wait_for(self._hears, "libvirt's events are recorded", 60, 0.5)

    def _events(self) -> list[str]:
        return self.holder.sh(f"journalctl -o cat -u {self._unit}").splitlines()

    def _hears(self) -> bool:
        self.holder.sh(f"virsh desc web --live {self._unit}")
        return any("metadata-change" in line for line in self._events())

    def pauses(self) -> list[str]:
        """Return the changes of the VM's state. Raise AssertionError if a host was reset, or the guest has booted again."""
        assert self.reset() == [], self.rack.tails()
        self.rack.writes(60)
        assert self.rack.witness.counts.starts == self.starts
        self.holder.sh(f"systemctl is-active {self._unit}")
        steps = itertools.pairwise(self.rack.witness.writes[self._first_write :])
        print(f"the longest time between two writes: {max(new.at - old.at for old, new in steps):.2f} s")
        return [line for line in self._events() if "lifecycle" in line]

    def assert_never_paused(self) -> None:
        """libvirt does not see the freezer of an isolation, so the log must show none."""
        assert self.pauses() == [], self.rack.tails()
        assert not self.logged("isolated", self.holder), self.rack.tails()
