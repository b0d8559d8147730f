"""Asks this machine's BMC for its watchdog timer, through /dev/ipmiN (<linux/ipmi.h>; IPMI 2.0, "Get Watchdog Timer").

The question changes nothing, and does not feed the watchdog. modprobe loads ipmi_devintf together with the other IPMI drivers.

These are the limits of watching a BMC:

- Only a daemon notices that the BMC refuses a correction, or that the driver's parameter `timeout` has changed. A keeper does
  not.
- If the BMC answers no question within 1 s, the daemon sets the timer about every 30 s, or at every feed after a wrong answer.
  It then notices no refusal, and such a slow call can feed later than `grace_ms` and `margin_ms` allow.
- A restart of the daemon forgets an unconfirmed change. While the BMC stays silent, the node announces the driver's timeout,
  although the BMC may have the former one.
"""

import contextlib
import ctypes
import fcntl
import select
import struct
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from corolistener.effects.fencing import watchdog_sysfs as sysfs

PARAMETERS = Path("/sys/module/ipmi_watchdog/parameters")
ANSWER_S = 1.0
PAUSE_S = 0.05
HASTY_S = 0.3
"""How long a refused timeout is repeated. Setting it feeds the watchdog, so this time must fit into `margin_ms`."""
PATIENT_S = 2.0
"""The same for arming and stopping, when no proof relies on the watchdog."""

ADDRESS = struct.pack("ihBx", 0x0C, 0x0F, 0)  # struct ipmi_system_interface_addr: the system interface, the BMC's channel, LUN
REQUEST = struct.Struct("PIlBBHP")  # struct ipmi_req: address, its length, id, network function, command, length, data
RESPONSE = struct.Struct("iPIlBBHP")  # struct ipmi_recv: a type, and then the same
IPMICTL_SEND_COMMAND = 0x8000690D | REQUEST.size << 16
IPMICTL_RECEIVE_MSG_TRUNC = 0xC000690B | RESPONSE.size << 16
APPLICATION = 0x06
GET_WATCHDOG_TIMER = 0x25
TIMER = struct.Struct("<BxBxxH")  # completion code, actions, timeout in tenths of a second
TIMEOUT_ACTION = 0x07
BUFFER_BYTES = 64


class Timer(NamedTuple):
    """`resets`: True if the timer's end resets the machine or switches it off."""

    resets: bool
    timeout_ms: int


def retry_until_confirmed(repeat: Callable[[], None], is_done: Callable[[Timer], bool], limit_s: float) -> Timer | None:
    """Repeat a change while the BMC shows that it lacks the change. Return the last answer, as `query_timer` does."""
    end = time.monotonic() + limit_s
    while True:
        timer = query_timer()
        if (timer is not None and is_done(timer)) or time.monotonic() >= end:
            return timer
        time.sleep(PAUSE_S)
        if timer is not None:
            with contextlib.suppress(OSError):  # the next answer shows the result
                repeat()


def query_timer() -> Timer | None:
    """Return the BMC's timer, or None if the BMC cannot be asked, is busy, or does not answer."""
    try:
        with open(_ipmi_device_path(), "rb", buffering=0) as device:
            completion, actions, tenths = TIMER.unpack_from(_send_get_timer_command(device.fileno()))
    except (OSError, struct.error):
        return None
    if completion:
        return None
    return Timer(bool(actions & TIMEOUT_ACTION), 100 * tenths)


def can_be_asked() -> bool:
    """Return False if the module ipmi_devintf is not loaded."""
    return _ipmi_device_path().exists()


def _ipmi_device_path() -> Path:
    interface = max(0, int(sysfs.read_stripped_text(PARAMETERS / "ifnum_to_use") or 0))  # -1 means the first one
    return Path(f"/dev/ipmi{interface}")


def _send_get_timer_command(device: int) -> bytes:
    address = ctypes.create_string_buffer(ADDRESS, BUFFER_BYTES)
    data = ctypes.create_string_buffer(BUFFER_BYTES)
    request = REQUEST.pack(ctypes.addressof(address), len(ADDRESS), 0, APPLICATION, GET_WATCHDOG_TIMER, 0, 0)
    fcntl.ioctl(device, IPMICTL_SEND_COMMAND, request)
    answer = select.poll()
    answer.register(device, select.POLLIN)
    answer.poll(ANSWER_S * 1000)
    empty = RESPONSE.pack(0, ctypes.addressof(address), BUFFER_BYTES, 0, 0, 0, BUFFER_BYTES, ctypes.addressof(data))
    *_, length, _ = RESPONSE.unpack(fcntl.ioctl(device, IPMICTL_RECEIVE_MSG_TRUNC, empty))  # EAGAIN without an answer
    return data.raw[:length]
