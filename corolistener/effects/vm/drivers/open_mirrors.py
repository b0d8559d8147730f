"""Refuses the live migration of a VM whose mirror something else on this host holds open.

DRBD does not demote an open device, so both hosts would stay primary.

Holders are found by device number, because QEMU has a /dev of its own. Only paths in /dev are examined, so a dead share cannot
hang the search.

A program that opens the mirror during the migration is not refused. The guest then runs on its new host, but cannot start there
again until that program has ended.
"""

import contextlib
import os
import time

from corolistener.core.model import mirrors
from corolistener.effects.mirror import run_files
from corolistener.effects.vm import jobs
from corolistener.errors import EffectError
from corolistener.host import device_holders
from corolistener.host.device_holders import Holder

LOOKS = 7
PAUSE_S = 0.25
"""A holder counts only if every look finds it. udev and libvirt open a device for a moment."""
LOCK_DAEMON = "virtlockd"
"""It holds a disk for QEMU, and closes it when the VM has left."""


def require_no_other_holder(vm: str) -> None:
    """Raise EffectError if a mirror of this running VM has a lasting holder besides its QEMU. Blocks for about two seconds."""
    names = _published_mirror_devices()
    if not names:
        return
    qemu = jobs.qemu_pid_of(vm)
    holders = device_holders.find_by_numbers(names)
    used = {each.device for each in holders if each.pid == qemu}
    others = [each for each in holders if each.device in used and each.pid != qemu and each.program != LOCK_DAEMON]
    if lasting := _wait_for_lasting_holders(others):
        first = lasting[0]
        raise EffectError("mirror", f"{first.words} holds the mirror {names[first.device]} open; end that first")


def _wait_for_lasting_holders(holders: list[Holder]) -> list[Holder]:
    for _ in range(LOOKS - 1):
        if not holders:
            break
        time.sleep(PAUSE_S)
        present = device_holders.find_by_numbers({each.device for each in holders})
        holders = [each for each in holders if each in present]
    return holders


def _published_mirror_devices() -> dict[int, str]:
    """Return the name of each mirror that this host may open, by its device's number."""
    found = {}
    with contextlib.suppress(FileNotFoundError):
        for name in os.listdir(mirrors.DIRECTORY):
            number = device_holders.device_number(mirrors.device_path_of(name))
            if number is not None and run_files.has_device_link(name):
                found[number] = name
    return found
