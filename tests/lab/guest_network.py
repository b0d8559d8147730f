"""The cloud IP on bonds and VLANs. This runs in a guest, because not every machine's kernel has them.

The node's bond has two cables to a switch. The switch is a bridge in a namespace of its own, and also the neighbour.
"""

import asyncio
import subprocess
from collections.abc import Callable

from corolistener.core.model.config import CloudAddress
from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import DropAddress, HoldAddress, Until
from corolistener.core.protocol.events import AddressConflict, Event, UplinksChanged
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.addresses.cloud import AGAIN_MS, Addresses
from corolistener.ids import Instant, NodeId, Ticket

MAC, STALE = "02:00:00:00:00:01", "02:00:00:00:00:99"
UNTIL = Until(RingId(7, NodeId(1)), Instant(1 << 40))
CASES = (
    (CloudAddress("10.9.0.5", 24, "bond1"), "switch"),
    (CloudAddress("fd09::5", 64, "bond1.7"), "switch.7"),
    (CloudAddress("10.9.8.5", 24, "vmbr8"), "switch.8"),
)
"""The address, and the neighbour's device in the same network. vmbr8 is a bridge on a VLAN on the bond."""


def ip(*commands: str, neighbour: bool = False) -> str:
    words = [*(("nsenter", "--net=/run/netns/neighbour") if neighbour else ()), "ip", "-batch", "-"]
    return subprocess.run(words, input="\n".join(commands), text=True, stdout=subprocess.PIPE, check=True).stdout


def build() -> None:
    ip(
        "netns add neighbour",
        f"link add bond1 address {MAC} up type bond mode active-backup",
        *(f"link add eth{n} type veth peer name port{n} netns neighbour" for n in (0, 1)),
        *(f"link set eth{n} master bond1" for n in (0, 1)),
        *(f"link add link bond1 name bond1.{n} up type vlan id {n}" for n in (7, 8)),
        f"link add vmbr8 address {MAC} up type bridge",
        "link set bond1.8 master vmbr8",
    )
    ip(
        "link add switch up type bridge",
        "addr add 10.9.0.2/24 dev switch",  # without any address, Linux does not recognise a gratuitous ARP
        *(f"link set port{n} master switch up" for n in (0, 1)),
        *(f"link add link switch name switch.{n} up type vlan id {n}" for n in (7, 8)),
        neighbour=True,
    )


async def happens(what: str, condition: Callable[[], object]) -> None:
    for _ in range(30):
        if condition():
            print(f"story: {what}")
            return
        await asyncio.sleep(0.5)
    raise AssertionError(what)


async def story(effect: Addresses, seen: list[Event], cloud: CloudAddress, there: str) -> None:
    def forget() -> None:
        ip(f"neigh replace {cloud.ip} dev {there} lladdr {STALE} nud stale", neighbour=True)

    def learned() -> bool:
        return MAC in ip(f"neigh show {cloud.ip} dev {there}", neighbour=True)

    ip("link set bond1 type bond active_slave eth0")
    forget()
    await effect.perform(HoldAddress(Ticket(1), cloud, UNTIL, Reason.ELECTED))
    await happens(f"{cloud.device}: announced", learned)
    await asyncio.sleep(max(AGAIN_MS) / 1000 + 0.1)  # the repetitions must not pass for the next announcement
    forget()
    ip("link set bond1 type bond active_slave eth1")
    await happens(f"{cloud.device}: announced on the other cable", learned)
    await happens(f"{cloud.device}: no false alarm", lambda: not seen)
    ip(f"addr add {cloud.ip}/{cloud.prefix} dev {there} {'nodad' if ':' in cloud.ip else ''}", neighbour=True)
    await happens(f"{cloud.device}: conflict", lambda: any(isinstance(each, AddressConflict) for each in seen))
    await effect.perform(DropAddress(Ticket(2), cloud, Reason.NOT_MASTER))
    await happens(f"{cloud.device}: dropped", lambda: cloud.ip not in ip("addr show"))


async def uplinks(effect: Addresses, seen: list[Event]) -> None:
    """The bond has no link monitoring, and a guest is on the bridge, so all devices above the cables keep their carrier."""

    def lost() -> list[str]:
        return [device for device, _ in [each for each in seen if isinstance(each, UplinksChanged)][-1].lost]

    ip("link add vnet0 type veth peer name guest0", "link set vnet0 master vmbr8 up", "link set guest0 up")
    effect.uplinks.configure("bond1.7", "")
    effect.uplinks.report_changed_faults()
    ip("link set port0 down", neighbour=True)
    await happens("uplink: one cable is enough", lambda: "NO-CARRIER" in ip("link show eth0") and not lost())
    ip("link set port1 down", neighbour=True)
    await happens("uplink: lost with both cables", lambda: lost() == ["bond1", "bond1.7", "vmbr8"])
    ip("link set port0 up", neighbour=True)
    await happens("uplink: back", lambda: not lost())


async def main() -> None:
    seen: list[Event] = []
    effect = Addresses(None, seen.append, ask_ms=1000)
    await effect.open()
    for cloud, there in CASES:
        seen.clear()
        await story(effect, seen, cloud, there)
    await uplinks(effect, seen)
    await effect.close()


if __name__ == "__main__":
    build()
    asyncio.run(main())
