"""What every story on the mirrored rack begins with, and what must be true at its end."""

import sys
import time
from collections.abc import Collection

from lab.rack.computer import Computer
from lab.rack.mirror_recipe import VMS, MirrorRecipe
from lab.rack.scribe import BOOTED, FAILED, WROTE

LIMIT_S = 240


def _boots_of(node: Computer) -> int:
    """`Computer.boots` counts an orderly reboot twice, because User-Mode Linux fails to restart itself."""
    return node.console().count("Welcome to ")


class Story:
    """The mirrors are whole. `web` runs on `host`, which is n1 as in the guide, and `db` on `peer`."""

    def __init__(self, rack: MirrorRecipe) -> None:
        self.rack = rack
        self.host, self.peer = rack.pair
        rack.repair()
        for name, node in zip(VMS, rack.pair, strict=True):
            if rack.hosts()[name] is not node:
                node.sh(f"corolistener vm migrate {name} --to {node.name}")
                rack.repair()
        rack.await_short_watchdogs()
        self._boots = {node: _boots_of(node) for node in rack.nodes}
        self.at = time.time()

    def boots(self, name: str) -> int:
        return len(self.rack.scribes[name].reports(BOOTED, self.at))

    def await_boot(self, name: str) -> None:
        self.rack.wait_for(lambda: self.boots(name), f"{name} boots again", LIMIT_S, 1)

    def await_writes(self, *names: str) -> None:
        self.rack.writes(LIMIT_S, names)

    def copy(self, name: str, node: Computer, asked: Computer) -> dict:
        """Return what one host says about a copy; {} if its daemon does not answer."""
        copies = (copy for each in asked.ask("status").get("mirrors", []) if each["name"] == name for copy in each["copies"])
        return next((each for each in copies if each["address"].endswith(f".{node.number}")), {})

    def end(self, guests: Collection[str] = (), hosts: Collection[Computer] = ()) -> None:
        """Repair the rack. No write may be lost, and only these guests and hosts may have booted, each once."""
        rack = self.rack
        rack.repair()
        for name, scribe in rack.scribes.items():
            print(f"{name}: {scribe.lost(self.at)} writes lost, stalled {scribe.stall_s(self.at):.1f} s", file=sys.stderr)
        for name in rack.scribes:
            self._assert_intact(name)
        booted = {name: self.boots(name) for name in rack.scribes}
        booted |= {node.name: _boots_of(node) - before for node, before in self._boots.items()}
        expected = [*guests, *(node.name for node in hosts)]
        assert booted == {name: expected.count(name) for name in booted}, f"boots: {booted}\n{rack.tails()}"

    def _assert_intact(self, name: str) -> None:
        scribe = self.rack.scribes[name]
        assert scribe.lost(self.at) == 0
        assert not scribe.ran_twice(self.at)
        assert scribe.reports(FAILED, self.at) == []
        acknowledged = scribe.reports(WROTE)[-1].count
        assert all(self.rack.stored(node, name) >= acknowledged for node in self.rack.pair)
