"""Finds the network ports of VMs that have left their bridge, and puts them back. Nothing here waits for a storage.

A restart of the host's network creates its bridges anew, with only the ports that the host's own configuration names.
"""

import fcntl
import os
import socket
import struct
from pathlib import Path

from corolistener.effects.vm.devices.attached import Port

NET = Path("/sys/class/net")
ADD_PORT = 0x89A2  # linux/sockios.h: SIOCBRADDIF
REQUEST = struct.Struct("16si20x")
"""struct ifreq: the name of the bridge, and the index of the port."""


def _current_bridge_name(port: Port) -> str:
    try:
        return os.path.basename(os.readlink(NET / port.name / "master"))
    except OSError:
        return ""


def why_cut_off(port: Port) -> str:
    """Return why the port is cut off, or ''."""
    if not (NET / port.name).exists():
        return "it no longer exists"
    master = _current_bridge_name(port)
    if not port.bridge or master in (port.bridge, "ovs-system"):  # all bridges of Open vSwitch have this one master
        return ""
    if not (NET / port.bridge).exists():
        return f"its bridge {port.bridge} no longer exists"
    return f"it is in {master}, not in {port.bridge}" if master else f"it is not in its bridge {port.bridge}"


def reattach_to_bridge(port: Port) -> bool:
    """Put a port that is in no bridge back into its own, and return whether that was done.

    A port that has lost settings stays outside: in the default VLAN, the guest would be in another network than before.
    """
    filtering = NET / port.bridge / "bridge/vlan_filtering"
    try:
        if not port.plain or _current_bridge_name(port) or (filtering.exists() and filtering.read_text().strip() != "0"):
            return False
        with socket.socket(socket.AF_UNIX) as kernel:
            fcntl.ioctl(kernel, ADD_PORT, REQUEST.pack(port.bridge.encode(), socket.if_nametoindex(port.name)))
    except OSError:
        return False
    return True
