"""The latch: a QEMU that has sent all of its memory refuses to run the guest again (safety rule 54, design.md#latch).

QEMU deactivates all block nodes at the end of a migration, and runs the guest again only if it can activate them all. The
latch is a node of no disk, whose activation always fails.
"""

import json

import libvirt_qemu

from corolistener.effects.vm.connections import Domain
from corolistener.errors import EffectError

NAME = "corolistener-latch"
NODE = {
    "node-name": NAME,
    "driver": "file",
    "filename": "/sys/devices/system/cpu/online",
    "read-only": True,
    "locking": "off",
    "x-check-cache-dropped": True,
}
"""The last option makes an activation map the file, which sysfs refuses. AppArmor lets every program read it."""
CAUGHT = "mmap failed"
"""QEMU's error for a resume that the latch prevents."""


def close(domain: Domain) -> None:
    """Add the latch, unless the instance has it. Raises EffectError."""
    why = _refusal(domain, "blockdev-add", NODE)
    if why and not _is_closed(domain):
        raise EffectError("latch", f"QEMU refuses the latch that a live migration needs: {why}")


def release(domain: Domain) -> None:
    """Remove the latch, if the instance has it. Raises EffectError."""
    why = _refusal(domain, "blockdev-del", {"node-name": NAME})
    if why and _is_closed(domain):
        raise EffectError("latch", f"QEMU does not release the latch of a live migration: {why}")


def _is_closed(domain: Domain) -> bool:
    return f'"{NAME}"' in _answer(domain, "query-blockstats", {"query-nodes": True})


def _refusal(domain: Domain, command: str, arguments: object) -> str:
    error = json.loads(_answer(domain, command, arguments)).get("error")
    return "" if error is None else str(error["desc"])


def _answer(domain: Domain, command: str, arguments: object) -> str:
    return str(libvirt_qemu.qemuMonitorCommand(domain, json.dumps({"execute": command, "arguments": arguments}), 0))
