"""The types of ids, names and times, which every package may import.

These types cost almost nothing at run time, and let the type checker catch mistakes such as a node id used as a ticket or a
time.
"""

from typing import NewType

NodeId = NewType("NodeId", int)
"""corosync's nodeid, 1 .. 2**32-1."""

VmName = NewType("VmName", str)
"""Name of a virtual machine, unique in the cluster."""

NeedsId = NewType("NeedsId", str)
"""The checksum of a set of needs of VMs (core/model/needs)."""

Instant = NewType("Instant", int)
"""A time in ms on this node's CLOCK_BOOTTIME. Times of different nodes cannot be compared."""

Ticket = NewType("Ticket", int)
"""The id of one action that the core has requested. Exactly one `Finished` event reports the outcome of each action."""
