"""The calls to a watchdog's driver that daemon and keeper share. The keeper imports this module: keep it light."""

import contextlib
import fcntl
import struct

IPMI = "IPMI"
"""The identity that ipmi_watchdog reports."""
IPMI_ACTION = "/sys/module/ipmi_watchdog/parameters/action"
BMC_FEEDS = 20
"""A feed sends the BMC neither action nor timeout, and others can change both. One in this number of feeds restores them."""
INFO = struct.Struct("II32s")  # struct watchdog_info: options, firmware version, identity
NUMBER = struct.Struct("i")
# Constants from <linux/watchdog.h>. The ioctl numbers are valid on all architectures except alpha, mips, powerpc and sparc.
WDIOC_GETSUPPORT = 0x80285700
WDIOC_SETOPTIONS = 0x80045704
WDIOC_SETTIMEOUT = 0xC0045706
WDIOC_GETTIMEOUT = 0x80045707
WDIOC_SETPRETIMEOUT = 0xC0045708
WDIOC_GETPRETIMEOUT = 0x80045709
WDIOF_MAGICCLOSE = 0x0100
WDIOF_ALARMONLY = 0x0400
WDIOS_DISABLECARD = 0x0001
WDIOS_ENABLECARD = 0x0002


def ipmi_action_is_none() -> bool:
    """Return whether ipmi_watchdog would arm the BMC without an action. That parameter can change at any time."""
    with contextlib.suppress(OSError), open(IPMI_ACTION, "rb") as action:
        return action.read().strip() == b"none"
    return False


def can_rearm_bmc(descriptor: int) -> bool:
    """Return whether this is ipmi_watchdog, and `rearm_bmc` would not switch the BMC's reset off."""
    with contextlib.suppress(OSError):
        *_, identity = INFO.unpack(fcntl.ioctl(descriptor, WDIOC_GETSUPPORT, bytes(INFO.size)))
        return identity.rstrip(b"\0") == IPMI.encode() and not ipmi_action_is_none()
    return False


def rearm_bmc(descriptor: int) -> None:
    """Send the driver's action and timeout to the BMC, and feed it. Raises OSError."""
    fcntl.ioctl(descriptor, WDIOC_SETOPTIONS, NUMBER.pack(WDIOS_ENABLECARD))
