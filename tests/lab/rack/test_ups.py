"""Plays the UPS of docs/guide/operations.md on the README's cluster. NUT is real, and its driver dummy-ups reads a file.

NUT does not wait until the hosts are off, whatever HOSTSYNC says: only FINALDELAY keeps the NAS and the outlets on.
With `on_shutdown = "stop"`, VMs fail over only if their host is done before the other begins.
"""

import re
import shlex
from pathlib import Path

from lab import guest, manual
from lab.rack.computer import Computer
from lab.rack.rack import on_all
from lab.rack.recipe import SHARE, Recipe
from lab.typist import Typist, translated

HEADING = "Shut down on a low battery"
READINGS = "/etc/nut/readings.dev"
LATE_HOST = "FINALDELAY 10\n"
"""Five seconds more than the default, which the other host has."""
HALTED = re.compile("reboot: (Power down|System halted)")
NEEDLESS = re.compile(r"\]: (vm-moves|vm-placed|vm-suspended|vm-power-cut|vm-failed|vm-crashed) .*")
OFF = bytes.fromhex("ba0406")
"""The first instruction with which the lab's guest turns itself off."""
LINGER = bytes.fromhex(
    "fb f4 fa"  #          wait: sti; hlt; cli
    "30c0 e670 e471"  #    al: the RTC's seconds. Its interrupts are no clock, because QEMU catches up on missed ones
    "38d8 74f3"  #         cmp al, bl; je wait
    "88c3 e2ef"  #         mov bl, al; loop wait
)
"""Waits for as many seconds as the register cx says."""


def slow_guest(shutdown_s: int) -> bytes:
    """Return the image of the lab's guest, changed so that its shutdown takes this long."""
    load_cx = b"\xb9" + shutdown_s.to_bytes(2, "little")
    place = guest.CODE.index(OFF)
    call = b"\xe8" + (len(guest.CODE) - place - len(OFF)).to_bytes(2, "little")
    code = guest.CODE.replace(OFF, call) + load_cx + LINGER + OFF + b"\xc3"
    return code + guest.image()[len(code) :]


class SlowGuestRecipe(Recipe):
    def __init__(self, package: Path, shutdown_s: int = 20) -> None:
        super().__init__(package)
        self._shutdown_s = shutdown_s

    def _furnish(self) -> None:
        super()._furnish()
        (self.lab.directory / "guest.img").write_bytes(slow_guest(self._shutdown_s))


def add_vms(rack: Recipe) -> None:
    """Start db on n2. Start spare there too, and stop it."""
    n2 = rack.nodes[1]
    for name in ("db", "spare"):
        n2.sh(f"cp /root/web.qcow2 {SHARE}/{name}.qcow2; {rack.command('virt-install').replace('web', name)}")
        rack.wait_for(lambda name=name: name in running_vms(rack), f"{name} is managed")
    n2.sh("corolistener vm stop spare --force")


def running_vms(rack: Recipe) -> dict[str, str]:
    """Return the node of each running VM."""
    answer = rack.ask("vms")
    names = {node["id"]: node["name"] for node in answer.get("nodes", [])}
    return {vm["name"]: names[vm["node"]] for vm in answer.get("vms", []) if vm["state"] == "running"}


def append(computer: Computer, files: dict[str, str], words: dict[str, str]) -> None:
    for path, text in files.items():
        computer.sh(f"mkdir -p {Path(path).parent}; printf %s {shlex.quote(translated(text, words))} >>{path}")


def set_readings(nas: Computer, status: str, runtime_s: int) -> None:
    nas.write(READINGS, f"ups.status: {status}\nbattery.runtime: {runtime_s}\n")


def set_up_nut(rack: Recipe) -> None:
    nas = rack.storage.server
    words = {"192.0.2.10": nas.address(), "usbhid-ups": "dummy-ups", "auto": f"{READINGS}\nmode = dummy-loop"}
    words["420"] = "180"  # FINALDELAY: these guests need only 20 s
    on_nas, on_hosts = manual.files("operations", HEADING)
    reload, start_server, *start_client, check = manual.steps("operations", HEADING)
    set_readings(nas, "OL", 1800)
    append(nas, on_nas, words)
    for node in rack.nodes:
        append(node, on_hosts, words)
    append(rack.nodes[1], {"/etc/nut/upsmon.conf": LATE_HOST}, words)
    with Typist(rack.nodes, words) as typist:
        typist.type(reload, on=nas)
        typist.type(start_server, on=nas)
        assert nas.sh("systemctl show --value -p TimeoutStopUSec nut-monitor") == "8min"
        for node in rack.nodes:
            for step in start_client:
                typist.type(step, on=node)
        typist.repeat(check._replace(shown=[*check.shown, "192.0.2.2", "127.0.0.1"]))


def await_halts(rack: Recipe, computers: list[Computer]) -> None:
    """Wait until these computers have halted, and keep each off: the rack would boot it again."""

    def are_all_off() -> bool:
        for computer in computers:
            if HALTED.search(computer.console()):
                computer.power_off()
        return not any(computer.on for computer in computers)

    rack.wait_for(are_all_off, "the computers halt", every_s=0.2)


def journal_since(node: Computer, since: str) -> str:
    return node.sh(f"journalctl -q -o short-precise -u corolistener -u nut-monitor -u after-ups --since @{since}")


def test_a_low_battery_stops_everything_in_order_and_the_vms_return(package):
    with SlowGuestRecipe(package) as rack:
        nas = rack.storage.server
        rack.found()
        add_vms(rack)
        set_up_nut(rack)
        rack.await_short_watchdogs()
        starts = rack.witness.counts.starts
        since = nas.sh("date +%s")

        set_readings(nas, "OB", 599)
        await_halts(rack, rack.nodes)
        assert nas.sh("systemctl is-active nfs-server") == "active"
        set_readings(nas, "OL", 300)  # too late to call the shutdown off, and no reason for another
        await_halts(rack, [nas])
        computers = [nas, *rack.nodes]
        assert [each.boots() for each in computers] == [1, 1, 1], "no watchdog has reset a host"

        for each in computers:
            each.power_up()
        on_all(computers, Computer.await_up)
        rack.settle()
        rack.wait_for(lambda: running_vms(rack).keys() >= {"web", "db"}, "the VMs that ran are back")
        restored = "corolistener settings get vms.on_shutdown | grep migrate"
        rack.wait_for(lambda: all(node.succeeds(restored) for node in rack.nodes), "a reboot migrates the VMs again")
        journals = [journal_since(node, since) for node in rack.nodes]
        print(*journals, sep="\n\n")
        for journal in journals:
            assert "emptying how=stop" in journal
            assert "vm-asked-to-shut-down" in journal
            assert NEEDLESS.findall(journal) == []
        assert running_vms(rack) == {"web": "n1", "db": "n2"}
        assert rack.witness.counts.starts == starts + 1
        rack.witness.assert_no_step_back()
