"""Reads the node status directly from corosync, for `corolistener -l` on a node without a running daemon.

Only the necessary cmap keys are read, because each key costs a round trip to corosync (about as much time as running a hundred
lines of Python). The quorum service returns the members and the quorum state in a single response.
"""

from __future__ import annotations

import itertools
import select
import sys

from corolistener.corosync.cmap_reader import Reader as Cmap
from corolistener.corosync.errors import CsError, LibraryUnavailable, NotExist
from corolistener.corosync.quorum_tracker import Tracker
from corolistener.errors import CorolistenerError

TYPE_CHECKING = False  # `corolistener -l` imports this module, and typing is slow to import
if TYPE_CHECKING:
    from typing import Any

    from corolistener.cli.common.outputs import Listing

    Row = dict[str, Any]

PATIENCE_S = 2.0


def status_from_corosync(why: str) -> Listing:
    """Build a partial status from corosync's data. Raises CorolistenerError if corosync cannot be reached.

    `why` explains why the daemon is unavailable, and is printed on stderr.

    The master cannot be derived from corosync's data, because the master is not always the node with the highest priority. So
    each member's role is null (unknown). Without a quorum there is no master, and the role is "-".
    """
    try:
        with Cmap() as cmap, Tracker() as quorum:
            quorate, ring, members = _read_quorum_state(quorum)
            nodes = _read_node_rows(cmap, members)
    except LibraryUnavailable:
        raise CorolistenerError(f"{why}, and corosync does not run here either: `systemctl start corosync`") from None
    except CsError as error:
        raise CorolistenerError(f"{why}, and the query to corosync failed: {error}") from None
    roles = "only a daemon knows the master" if quorate else "this node has no quorum, so this partition has no master"
    print(f"corolistener: {why}; corosync was asked instead: {roles}", file=sys.stderr)
    for row in nodes if quorate else ():
        if row["status"] == "joined":
            row["role"] = None
    known: Any = {
        "source": "corosync",
        "role": None if quorate else "none",
        "quorate": quorate,
        "ring": ring,
        "nodes": nodes,
    }
    listing: Listing = known  # unlike in the daemon's answer, keys are missing, and each value may be null
    return listing


def with_all_keys(listing: Listing) -> Any:
    """Add the keys that only a daemon knows, as null. The table needs none of them, and their list is slow to import."""
    from corolistener.answers.status import Node, Status
    from corolistener.answers.typed import keys_of

    status, node = ({name: None for name, key in keys_of(kind).items() if key.required} for kind in (Status, Node))
    status.update(verdict=None, watchdog=None)
    return {"source": None, **status, **listing, "nodes": [{**node, **row} for row in listing["nodes"]]}


def _read_quorum_state(quorum: Tracker) -> tuple[bool, str, tuple[int, ...]]:
    """Return quorum, ring and members as corosync reports them. Raises CsError, or CorolistenerError after a timeout."""
    quorum.trackstart(current=True, changes=False)
    while True:
        for quorate, (node, seq), lists in quorum.changes():
            if quorate is not None:
                return quorate, f"{node}.{seq}", lists[0]
        if not select.select([quorum], [], [], PATIENCE_S)[0]:
            raise CorolistenerError(f"corosync did not report its quorum state within {PATIENCE_S:g} s")


def _read_node_rows(cmap: Cmap, members: tuple[int, ...]) -> list[Row]:
    """Return the nodes of the nodelist and any other ring members, sorted by id, in the format of the status."""
    rows: dict[int, Row] = {}
    for place in itertools.count():
        entry = f"nodelist.node.{place}."
        node = _read_cmap_key(cmap, entry + "nodeid")
        if not isinstance(node, int):
            break
        rows[node] = _node_row(node, str(_read_cmap_key(cmap, entry + "ring0_addr")), node in members)
        rows[node]["priority"] = _number_or_zero(_read_cmap_key(cmap, entry + "prio"))
    for node in members:
        if node not in rows:
            rows[node] = _node_row(node, _first_address(str(_read_cmap_key(cmap, f"runtime.members.{node}.ip"))), True)
    return [rows[node] for node in sorted(rows)]


def _node_row(node: int, ip: str, joined: bool) -> Row:
    status = "joined" if joined else "left"
    return {"id": node, "ip": ip, "status": status, "role": "-", "priority": 0, "why": []}


def _read_cmap_key(cmap: Cmap, key: str) -> object:
    try:
        return cmap.get(key)
    except NotExist:
        return ""


def _first_address(links: str) -> str:
    """Return the first address in corosync's format `r(0) ip(10.0.0.1) r(1) ip(...)`."""
    return links.partition("ip(")[2].partition(")")[0]


def _number_or_zero(value: object) -> int:
    """Convert a cmap value to a number; 0 if it is invalid. corosync stores custom keys such as `prio` as unvalidated text."""
    text = str(value)
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0
