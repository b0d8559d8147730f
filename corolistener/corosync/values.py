"""Types that several of corosync's libraries use. Does not import typing, because `corolistener -l` must start fast."""

from __future__ import annotations

from collections import namedtuple

from .handle import TYPE_CHECKING

if TYPE_CHECKING:
    from typing import NamedTuple

    class RingId(NamedTuple):
        """The unique id of one membership: the node id of its representative, and a sequence number that only increases."""

        node: int
        seq: int

else:
    RingId = namedtuple("RingId", "node seq")
