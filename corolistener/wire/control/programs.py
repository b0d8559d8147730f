"""The arguments of the requests of local programs for ports, barriers and the quorum device (docs/reference/client.md)."""

from typing import Annotated

from msgspec import Meta, Struct

from corolistener.wire.control.fields import NodeNumber
from corolistener.wire.control.frames import MESSAGE_MOST, PORT_MOST

NAME_MOST = 64
"""Maximum length in bytes of the name of a program, a barrier or a quorum device."""
BarrierCount = Annotated[int, Meta(ge=1, le=128)]
"""The number of nodes that wait at a barrier. The limit is corosync's CPG_MEMBERS_MAX."""
Name = Annotated[str, Meta(min_length=1)]
Port = Annotated[int, Meta(ge=1, le=PORT_MOST)]


class PortMessage(Struct):
    """A message that a local program sends to the port `send`."""

    send: Port
    data: Annotated[bytes, Meta(max_length=MESSAGE_MOST)]
    node: NodeNumber | None = None
