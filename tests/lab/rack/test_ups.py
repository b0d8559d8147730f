"""Plays the UPS of docs/guide/operations.md on the README's cluster. NUT is real, and its driver dummy-ups reads a file.

NUT does not wait until the hosts are off, whatever HOSTSYNC says: only FINALDELAY keeps the NAS and the outlets on.
With `on_shutdown = "stop"`, VMs fail over only if their host is done before the other begins.
"""

import re
import shlex
from pathlib import Path

from lab import guest, manual
from lab.rack.computer import RING, Computer
from lab.rack.nfs_story import Before
from lab.rack.rack import on_all
from lab.rack.recipe import SHARE, Recipe
from lab.typist import Typist, translated

HEADING = "Shut down on a low battery"
READINGS = "/etc/nut/readings.dev"
LATE_HOST = "FINALDELAY 10\n"
"""Five seconds more than the default, which the other host has."""
SHUTDOWN_S = 20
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


def add_slow_vm(rack: Recipe) -> None:
    """Start db on n1, which must not be done before the late host begins."""
    (rack.lab.directory / "slow.img").write_bytes(slow_guest(SHUTDOWN_S))
    install = rack.command("virt-install").replace("web", "db")
    rack.nodes[0].sh(f"qemu-img convert -O qcow2 /mnt/slow.img {SHARE}/db.qcow2; {install}")
    rack.wait_for(lambda: "db" in rack.running_vms(), "db is managed")


def append(computer: Computer, files: dict[str, str], words: dict[str, str]) -> None:
    for path, text in files.items():
        computer.sh(f"mkdir -p {Path(path).parent}; printf %s {shlex.quote(translated(text, words))} >>{path}")


def set_readings(nas: Computer, status: str, runtime_s: int) -> None:
    nas.write(READINGS, f"ups.status: {status}\nbattery.runtime: {runtime_s}\n")


def set_up_nut(rack: Recipe) -> None:
    nas = rack.storage.server
    words = {"192.0.2.10": nas.address(), "usbhid-ups": "dummy-ups", "auto": f"{READINGS}\nmode = dummy-loop"}
    words["420"] = "120"  # FINALDELAY: these guests are quick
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


def halts(computer: Computer) -> int:
    return len(HALTED.findall(computer.console()))


def await_halts(rack: Recipe, computers: list[Computer], earlier: dict[Computer, int]) -> None:
    """Wait until these computers have halted more often than `earlier`, and keep each off: the rack would boot it again."""

    def are_all_off() -> bool:
        for computer in computers:
            if halts(computer) > earlier[computer]:
                computer.power_off()
        return not any(computer.on for computer in computers)

    rack.wait_for(are_all_off, "the computers halt", every_s=0.2)


def journal_since(node: Computer, since: float) -> str:
    return node.sh(f"journalctl -q -o short-precise -u corolistener -u nut-monitor -u after-ups --since @{since:.0f}")


def test_a_low_battery_stops_everything_in_order_and_the_vms_return_although_the_nas_boots_last(recipe):
    nas = recipe.storage.server
    recipe.move_vm_to(recipe.nodes[1])
    add_slow_vm(recipe)
    set_up_nut(recipe)
    recipe.await_short_watchdogs()
    before = Before(recipe)
    earlier = {each: halts(each) for each in (nas, *recipe.nodes)}

    set_readings(nas, "OB", 599)
    await_halts(recipe, recipe.nodes, earlier)
    assert nas.sh("systemctl is-active nfs-server") == "active"
    assert before.reset() == [], "no watchdog has reset a host"
    set_readings(nas, "OL", 300)  # too late to call the shutdown off, and no reason for another

    nas.cut(RING)
    for node in recipe.nodes:
        node.power_up()
    await_halts(recipe, [nas], earlier)
    nas.power_up()
    on_all([nas, *recipe.nodes], Computer.await_up)
    assert not any(node.succeeds(f"mountpoint {SHARE}") for node in recipe.nodes)
    nas.heal()
    recipe.settle()
    recipe.wait_for(lambda: recipe.running_vms().keys() == {"web", "db"}, "the VMs are back")
    restored = "corolistener settings get vms.on_shutdown | grep migrate"
    recipe.wait_for(lambda: all(node.succeeds(restored) for node in recipe.nodes), "a reboot migrates the VMs again")
    for node in recipe.nodes:
        journal = journal_since(node, before.at)
        print(journal)
        assert "emptying how=stop" in journal
        assert "vm-asked-to-shut-down" in journal
        assert NEEDLESS.findall(journal) == []
    assert recipe.running_vms() == {"web": "n2", "db": "n1"}
    assert before.new_starts() == 1

    on_all(recipe.nodes, lambda node: node.sh("systemctl disable --now nut-monitor after-ups"))
    recipe.remove_other_vms()
