"""Programs that run inside a guest (lab.kernel_guest): this checkout's own watchdog code against the kernel's ioctls.

Each story prints what it sees. Some stories end when the guest is reset: then only the lines printed before are left.
"""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from corolistener.core.protocol.actions import DisarmWatchdog, FeedWatchdog, SwitchWatchdog
from corolistener.daemon.process.holder import Holder
from corolistener.effects.fencing import watchdog_bmc
from corolistener.effects.fencing.watchdog import Mode, Watchdog
from corolistener.effects.fencing.watchdog_device import DeviceFile, why_device_is_unusable
from corolistener.effects.keeper import hold_files
from corolistener.effects.keeper.feeder import Feeder
from corolistener.errors import EffectError
from corolistener.ids import Ticket

EVERY_S = 0.2
LONG_S = 40
"""Longer than any timeout here. A guest that still runs after this time was not reset, and ends by itself."""
STATE = Path("/sys/class/watchdog/watchdog0/state")


def tell(**facts: object) -> None:
    print("story:", *(f"{name}={value}" for name, value in facts.items()), flush=True)


def read(path: Path) -> str:
    return path.read_text().strip()


def write(path: Path, text: str) -> None:
    path.write_text(text)


def state() -> str:
    """Return whether the kernel considers the device armed."""
    return read(STATE)


def watchdog(timeout_ms: int, mode: Mode = Mode.REQUIRED, **options: object) -> Watchdog:
    return Watchdog(mode, DeviceFile(), timeout_ms, **options)  # type: ignore[arg-type]


async def feed_for(dog: Watchdog, seconds: float) -> None:
    """Feed as the daemon does, and report how long the longest feed took."""
    longest, end = 0.0, time.monotonic() + seconds
    while time.monotonic() < end:
        begun = time.monotonic()
        await dog.perform(FeedWatchdog(Ticket(1), None))
        longest = max(longest, time.monotonic() - begun)
        await asyncio.sleep(EVERY_S)
    tell(fed_s=seconds, longest_ms=f"{longest * 1000:.3f}")


async def disarm(dog: Watchdog) -> None:
    outcome = await dog.perform(DisarmWatchdog(Ticket(2)))
    tell(disarmed=dict(outcome.facts)["stopped"])


class Keeper:
    """A process that keeps the descriptor that it is sent, as systemd does: over a socket, with SCM_RIGHTS."""

    def __init__(self) -> None:
        self._ours, its = socket.socketpair()
        self._pid = os.fork()
        if self._pid == 0:
            _, (first, *_), _, _ = socket.recv_fds(its, 16, 1)
            its.send(b"kept")
            its.recv(16)
            socket.send_fds(its, [b"here"], [first])
            os.close(first)
            its.recv(16)
            os._exit(0)
        its.close()

    def keep(self, descriptor: int) -> bool:
        socket.send_fds(self._ours, [b"keep"], [descriptor])
        return self._ours.recv(16) == b"kept"

    def hand_over(self) -> int:
        self._ours.send(b"give")
        return socket.recv_fds(self._ours, 16, 1)[1][0]


def child(work: Callable[[], Awaitable[None]]) -> int:
    """Run a coroutine in a separate process, wait until it ends, and return its exit code."""
    pid = os.fork()
    if pid == 0:
        asyncio.run(work())  # type: ignore[arg-type]
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


async def fed() -> None:
    """Two processes feed the watchdog for longer than its timeout; the first is killed. Then it is disarmed and not fed. Then
    it is armed again, and starves while it is adopted again and again."""
    keeper = Keeper()

    async def first() -> None:
        dog = watchdog(4000, keep=keeper.keep)
        tell(opened=await dog.open(), **dict(dog.found))
        await feed_for(dog, 3)
        os.kill(os.getpid(), signal.SIGKILL)

    async def second() -> None:
        dog = watchdog(60_000, kept=keeper.hand_over())
        tell(opened=await dog.open(), **dict(dog.found))
        await feed_for(dog, 3)
        await disarm(dog)
        try:
            await dog.perform(FeedWatchdog(Ticket(3), None))
        except EffectError as error:
            tell(refused=error.why)

    tell(ended=child(first))
    tell(ended=child(second))
    await asyncio.sleep(5)
    tell(alive=True)
    await clipped()
    await adopted()


async def clipped() -> None:
    """Timeouts that the device cannot have: the one that it has instead counts. Then one that is too short for us."""
    for asked_ms in (3500, 5_000_000):
        dog = watchdog(asked_ms)
        tell(asked_ms=asked_ms, timeout_ms=await dog.open())
        await disarm(dog)
    short = watchdog(3000, Mode.AUTOMATIC, longer_than_ms=5000)
    tell(timeout_ms=await short.open(), unused=dict(short.found)["unused"])
    tell(state=state())


async def killed() -> None:
    """Processes die, and no descriptor is kept: after a clean disarm, while the watchdog rests, and after it has woken. The
    next process must not feed the watchdog by opening it."""

    async def disarms() -> None:
        dog = watchdog(60_000)
        await dog.open()
        await disarm(dog)

    async def dies(timeout_ms: int, *switches: bool) -> None:
        dog = watchdog(timeout_ms)
        await dog.open()
        for on in switches:
            await dog.perform(SwitchWatchdog(Ticket(4), on))
        os.kill(os.getpid(), signal.SIGKILL)

    tell(objection=why_device_is_unusable("/dev/watchdog"))
    tell(ended=child(disarms))
    tell(rearmed=child(lambda: dies(60_000)), state=state())
    write(Path("/dev/watchdog"), "V")
    tell(resting=child(lambda: dies(3000, False)), state=state())
    tell(woken=child(lambda: dies(3000, False, True)), state=state())
    for _ in range(int(LONG_S / EVERY_S)):
        dog = watchdog(2000, Mode.AUTOMATIC)
        tell(timeout_ms=await dog.open(), unused=dict(dog.found)["unused"])
        await asyncio.sleep(EVERY_S)


async def adopted() -> None:
    """A process dies after it stopped the device and before it released it. The next process arms the device again. Then
    daemons crash again and again, and each gets the descriptor: this alone does not feed the device."""
    device = DeviceFile()
    taken = device.arm_or_adopt(None, 3000)
    assert taken.descriptor is not None
    kept = os.dup(taken.descriptor)
    device.stop()
    tell(stopped=True, state=state())
    for _ in range(int(LONG_S / EVERY_S)):
        again = watchdog(60_000, kept=os.dup(kept))
        tell(timeout_ms=await again.open(), adopted=dict(again.found)["adopted"], state=state())
        await again.close()
        await asyncio.sleep(EVERY_S)


async def ipmi() -> None:
    """IPMI's driver, loaded with a pretimeout that would end the machine after one second. Then as `adopted`."""
    parameters = Path("/sys/module/ipmi_watchdog/parameters")
    write(parameters / "action", "none")
    tell(objection=why_device_is_unusable("/dev/watchdog"))
    harmless = watchdog(4000, Mode.AUTOMATIC)
    tell(timeout_ms=await harmless.open(), unused=dict(harmless.found)["unused"])
    write(parameters / "action", "reset")
    tell(objection=why_device_is_unusable("/dev/watchdog"))
    dog = watchdog(4000)
    tell(opened=await dog.open(), **dict(dog.found))
    tell(pretimeout=read(parameters / "pretimeout"))
    await feed_for(dog, 5)
    await disarm(dog)
    await asyncio.sleep(5)
    tell(alive=True)
    kept = DeviceFile().arm_or_adopt(None, 3000).descriptor
    assert kept is not None
    for _ in range(int(LONG_S / EVERY_S)):
        again = watchdog(60_000, kept=os.dup(kept))
        tell(timeout_ms=await again.open(), adopted=dict(again.found)["adopted"])
        await again.close()
        await asyncio.sleep(EVERY_S)


async def busy_bmc() -> None:
    """Change the timer of lab.watchdog_bmc in every way. After each step, tell what is announced and what the BMC has."""
    device = DeviceFile()

    def step(name: str, work: Callable[[], object]) -> None:
        try:
            announced = work()
        except EffectError:
            announced = "refused"
        timer = watchdog_bmc.query_timer()
        tell(**{name: announced}, bmc=timer and (timer.timeout_ms if timer.resets else "stopped"))

    taken = device.arm_or_adopt(None, 120_000)
    step("armed", lambda: taken.timeout_ms)
    for timeout_ms in (10_000, 60_000, 13_000):
        step("retimed", partial(device.set_timeout_at_most, timeout_ms))
    step("shortened", partial(device.shorten_timeout, 13_000))
    step("adopted", lambda: DeviceFile().arm_or_adopt(taken.descriptor, 120_000).timeout_ms)
    step("retimed", partial(device.set_timeout_at_most, 17_000))
    step("stopped", device.stop)
    device.feed()
    step("fed", device.feed)
    step("stopped", device.stop)
    step("adopted", lambda: DeviceFile().arm_or_adopt(taken.descriptor, 120_000).timeout_ms)
    device.stop()
    device.release()
    for timeout_ms in (13_000, 17_000):
        step("armed", partial(DeviceFile().arm_or_adopt, None, timeout_ms))


async def unasked_bmc() -> None:
    """Shorten the timer of a BMC that cannot be asked, because ipmi_devintf is not loaded. Tell what is announced."""
    device = DeviceFile()
    taken = device.arm_or_adopt(None, 120_000)
    tell(armed=taken.timeout_ms, bmc=watchdog_bmc.query_timer())
    tell(retimed=device.set_timeout_at_most(60_000))
    tell(shortened=device.shorten_timeout(50_000))
    tell(adopted=DeviceFile().arm_or_adopt(taken.descriptor, 120_000).timeout_ms)
    device.stop()
    device.release()


async def changed_bmc() -> None:
    """ipmitool and sysfs change the armed timer. Tell what the BMC has before and after the feeds of daemon or keeper."""
    device = DeviceFile()
    taken = device.arm_or_adopt(None, 120_000)
    holder = Holder("/run/changed")
    holder.hold_descriptor(taken.descriptor)
    hold_files.make_folder("/run/changed")
    keeper = Feeder("/run/changed")
    keeper.request_feed(lambda: True)
    off = "ipmitool mc watchdog off"
    longer = "echo 500 >/sys/module/ipmi_watchdog/parameters/timeout"
    for change, feed in (
        (off, device.feed),
        (longer, device.feed),
        (off, keeper.serve_last_request),
        (off, keeper.serve_last_request),
    ):
        await asyncio.to_thread(subprocess.check_output, change, shell=True)
        before = watchdog_bmc.query_timer()
        for _ in range(21):
            feed()
        tell(changed=before != (True, 120_000), restored=watchdog_bmc.query_timer() == (True, 120_000))
    holder.stop()
    device.stop()
    device.release()


def provide_modprobe() -> None:
    """Only the initramfs has modules and modprobe."""
    for name in ("modprobe", "rmmod"):
        write(program := Path("/run", name), f'#!/bin/sh\nexec busybox chroot /proc/1/root /bin/busybox {name} "$@"\n')
        os.chmod(program, 0o755)
    os.environ["PATH"] += ":/run"


def load(module: str, *options: str) -> None:
    subprocess.run(["modprobe", module, *options], check=True)


def unload(module: str) -> None:
    subprocess.run(["rmmod", module], check=True)


async def intel() -> None:
    """A named module goes before the chipset's watchdog. That one resets the machine within the announced time."""
    provide_modprobe()
    for module in ("softdog", "i6300esb"):
        named = Watchdog(Mode.REQUIRED, DeviceFile(module=module), 4000)
        tell(opened=await named.open(), **dict(named.found))
        await disarm(named)
    dog = watchdog(4000)
    announced_ms = await dog.open()
    tell(opened=announced_ms, **dict(dog.found))
    await feed_for(dog, 1)
    await asyncio.sleep(announced_ms / 1000)


def load_ipmi_last() -> None:
    """Give /dev/watchdog to i6300esb, as if the kernel had loaded it by itself."""
    unload("ipmi_watchdog")
    load("i6300esb")
    subprocess.run(["modprobe", "ipmi_watchdog"], check=False)


async def named() -> None:
    """A named module wins. But after an upgrade, the device that an earlier release has armed stays in use."""
    load_ipmi_last()
    earlier = DeviceFile().arm_or_adopt(None, 60_000)
    upgraded = DeviceFile(module="softdog")
    tell(adopted=upgraded.arm_or_adopt(earlier.descriptor, 60_000).identity)
    upgraded.stop()
    upgraded.release()
    tell(rearmed=upgraded.arm_or_adopt(None, 60_000).identity)
    upgraded.stop()
    upgraded.release()
    for module in (None, "absent_wdt", "softdog", "ipmi_watchdog", "softdog", "i6300esb"):
        dog = Watchdog(Mode.REQUIRED, DeviceFile(module=module), 60_000)
        tell(module=module, opened=await dog.open(), **dict(dog.found))
        await disarm(dog)


async def bmc() -> None:
    """Play the stories of a BMC that works. The last one ends with a reset."""
    provide_modprobe()
    await unasked_bmc()
    load("ipmi_devintf")
    await changed_bmc()
    await named()
    for module in ("i6300esb", "softdog", "ipmi_watchdog"):
        unload(module)
    load("ipmi_watchdog", "timeout=10", "pretimeout=3", "preaction=pre_int", "preop=preop_panic")
    await ipmi()


async def nowayout() -> None:
    """The driver never stops the watchdog. This is recognised, disarming is refused, and feeding still works."""
    dog = watchdog(600_000)
    tell(opened=await dog.open(), **dict(dog.found))
    try:
        await disarm(dog)
    except EffectError as error:
        tell(refused=error.why)
    await feed_for(dog, 1)
    tell(state=state())


async def softdog() -> None:
    """The guest's own watchdog is the first, so softdog becomes the second."""
    await nowayout()
    provide_modprobe()
    for module in (None, "nothing", "softdog"):
        dog = Watchdog(Mode.AUTOMATIC, DeviceFile("/dev/watchdog1", module), 2000)
        tell(opened=await dog.open(), **dict(dog.found))
    await feed_for(dog, 3)
    tell(starving=True)
    await asyncio.sleep(LONG_S)


STORIES = {each.__name__: each for each in (fed, killed, bmc, busy_bmc, intel, softdog)}

if __name__ == "__main__":
    asyncio.run(STORIES[sys.argv[1]]())
