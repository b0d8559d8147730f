"""Detects setups in which the watchdog may fail to reset a frozen node: a software watchdog, or a node that is itself a VM.

A software watchdog is a timer of the kernel: it does not fire if the kernel hangs. If a virtual node is suspended, its watchdog
stops too. The node later continues as if no time had passed, so the VMs on that node run again although the node's lease has
expired.
"""

import contextlib
from pathlib import Path

SOFTWARE = ("software watchdog", "softdog", "soft watchdog")
WATCHDOGS = Path("/sys/class/watchdog")
CPUINFO = Path("/proc/cpuinfo")
XEN = Path("/proc/xen/capabilities")
DMI = Path("/sys/class/dmi/id")
VENDORS = (
    "qemu",
    "kvm",
    "vmware",
    "xen",
    "virtualbox",
    "innotek",
    "microsoft corporation virtual",
    "bochs",
    "bhyve",
    "parallels",
)


def describe_watchdog_weakness(identity: str) -> str:
    """Return why this node's clock and watchdog cannot guarantee a timely reset, or '' if no weakness is found.

    `identity` is the name of the watchdog, or '' if the node has no watchdog.
    """
    if any(word in identity.lower() for word in SOFTWARE):
        return f"{identity} is a software watchdog: it does not fire when the kernel hangs"
    return "this node is a virtual machine: its clock and its watchdog stop when it is suspended" if virtual() else ""


def read_driver_identity(device: str) -> str:
    """The name that a watchdog's driver reports, '' if unknown. Does not open the device, because that would arm it."""
    name = Path(device).resolve().name
    return _read_text(WATCHDOGS / ("watchdog0" if name == "watchdog" else name) / "identity")


def virtual() -> bool:
    """Whether this machine is virtual. Xen's dom0 counts as physical, although it runs on a hypervisor."""
    if "control_d" in _read_text(XEN):
        return False
    flags = next((line.split() for line in _read_text(CPUINFO).splitlines() if line.startswith("flags")), [])
    vendor = f"{_read_text(DMI / 'sys_vendor')} {_read_text(DMI / 'product_name')}".lower()
    return "hypervisor" in flags or any(name in vendor for name in VENDORS)


def _read_text(path: Path) -> str:
    with contextlib.suppress(OSError):
        return path.read_text(encoding="utf-8", errors="replace").strip()
    return ""
