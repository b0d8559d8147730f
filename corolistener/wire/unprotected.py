"""The messages with which the daemons tell each other about the VMs that are not in the ledger (history/unprotected).

The messages have a CPG group of their own, and no decision reads them. A daemon also stores them in its state directory.
"""

import msgspec

GROUP = "corolistener.vms"
RUNNING = "running"
PAUSED = "paused"
SAVED = "saved"
OFF = "off"
WITH_HOST = "host"
CRASH = "crash"
VMS_MOST = 1000
WHY_MOST = 200
"""The limits of a list, in VMs and in characters of a reason."""


class Domain(msgspec.Struct, frozen=True, omit_defaults=True):
    """A VM in a host's libvirt.

    - `why`: why the cluster does not adopt the VM when it runs, or ''.
    - `down`: WITH_HOST or CRASH, if the VM has ended so and has not run since.
    - `down_in`: the boot of the host in which that happened.
    - `run`: numbers the VM's starts and arrivals on all hosts. The definition with the highest number has run last.
    """

    name: str
    uuid: str
    state: str
    memory_mib: int = 0
    why: str = ""
    down: str = ""
    down_in: str = ""
    run: int = 0

    @property
    def is_active(self) -> bool:
        return self.state in (RUNNING, PAUSED)


class HostList(msgspec.Struct, frozen=True, tag="HostList"):
    """The VMs of one host. `number` grows with each change. `omitted` counts the VMs beyond VMS_MOST."""

    node: int
    boot: str
    number: int
    vms: tuple[Domain, ...]
    omitted: int = 0


class Dismissal(msgspec.Struct, frozen=True, tag="Dismissal"):
    """An operator accepts that a VM stays down after this boot of its host."""

    uuid: str
    boot: str


Message = HostList | Dismissal
_decoder = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    return msgspec.msgpack.encode(message)


def decode(data: bytes) -> Message | None:
    """Return the message, or None if this release does not know it."""
    try:
        message: Message = _decoder.decode(data)
    except (msgspec.DecodeError, ValueError):
        return None
    return message
