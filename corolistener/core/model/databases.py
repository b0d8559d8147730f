"""What the cluster knows about the PostgreSQL servers of the service. Positions are bytes of WAL.

The database hook imports this module on the path of a failover. So the types are named tuples, which load faster than data
classes. They travel as JSON objects: to and from the hook, on the ring and in the ledger. A field is never renamed.
"""

import json
from typing import Any, NamedTuple, TypeVar

ABSENT = "absent"
"""The node is not a member."""
UNKNOWN = "unknown"
"""The node is a member, but has reported nothing."""
UNMANAGED = "not-set-up"
"""The node's settings name no data directory. It may still have a database."""
NO_DATA = "no-data"
COPYING = "copying"
"""The data is being replaced, or that was interrupted. It is unusable."""
STOPPED = "stopped"
FAILED = "failed"
"""The server is stopped, because its last start failed."""
STARTING = "starting"
"""The server replays the WAL on its own disk. Until it has finished, it reports less than it has."""
SILENT = "silent"
"""The server runs, but does not answer."""
PAUSED = "paused"
STANDBY = "not-streaming"
STREAMING = "streaming"
PRIMARY = "primary"

END = 1 << 64
BRANCHES_KEPT = 8
"""How many of a history's newest branches are sent to the members and stored in the ledger."""


class Branch(NamedTuple):
    """One timeline of a history: what a server wrote between its promotion and the next one.

    Timeline numbers neither order nor identify promotions, because two servers can choose the same number.
    - `term`: higher for a later promotion. A promotion by another program keeps the term of its parent.
    - `tag`: a random text that identifies the promotion; '' for a promotion by another program.
    """

    timeline: int = 1
    begins: int = 0
    term: int = 0
    tag: str = ""


History = tuple[Branch, ...]
"""The branches that lead to a server's data, oldest first."""


class Stream(NamedTuple):
    """A standby as its primary sees it. `name`: the standby's node."""

    name: str = ""
    received: int = 0
    replayed: int = 0


class Server(NamedTuple):
    """The server of one node.

    - `system`: the system identifier, which all copies of a database share; '' if unknown.
    - `empty`: True if the database has no table, as after Debian's installation.
    - `position`: the end of the WAL that the server has. It is 0, and `history` is empty, unless the server has answered.
    - `sync`: how many standbys must confirm a commit on this server.
    - `why`: why the last promotion or the last attempt to follow did not succeed.
    - `kept`: how many sets of replaced data wait for an operator.
    - `refused`: True if the last promotion failed because of this data, so that another node should try.
    """

    node: int = 0
    name: str = ""
    address: str = ""
    state: str = UNKNOWN
    system: str = ""
    empty: bool = False
    history: History = ()
    position: int = 0
    replayed: int = 0
    sync: int = 0
    streams: tuple[Stream, ...] = ()
    why: str = ""
    kept: int = 0
    refused: bool = False

    def has_no_copy_of(self, system: str) -> bool:
        """Return whether the node is known to have no usable copy of the database `system`."""
        return self.state in (NO_DATA, COPYING) or self.system not in ("", system)


class Lineage(NamedTuple):
    """The ledger's record of the cluster's database. `system` is '' if there is no record.

    - `node`, `history`, `sync`: the last primary.
    - `position`: the primary's position when the record was written.
    - `floor`: the position that the successor of an asynchronous primary must have reached (`max_lag`).
    - `out`: the nodes that confirm no commits, and whose earlier confirmations other standbys have made needless.
    - `standbys`: the nodes that may have confirmed commits. A removed node stays among them until it would be `out`.
    - `names`: the node and name of each server that has had a replica. A removed one may stream again. If a new node has its
      id, it has a spare id here and in `standbys`.
    """

    system: str = ""
    node: int = 0
    history: History = ()
    sync: int = 0
    position: int = 0
    floor: int = 0
    out: tuple[int, ...] = ()
    standbys: tuple[int, ...] = ()
    names: tuple[Server, ...] = ()


class Succession(NamedTuple):
    """What the core knows when it asks for a promotion.

    - `others`: the other nodes with a replica, with what they last reported.
    - `term`: the lowest term that the promotion may have.
    - `waited_ms`: how long this master has been trying.
    - `holding`: True if this server was the primary, and its node has been master ever since.
    - `overruled`: True if an operator has accepted a loss.
    """

    node: int = 0
    lineage: Lineage = Lineage()
    others: tuple[Server, ...] = ()
    term: int = 0
    waited_ms: int = 0
    holding: bool = False
    overruled: bool = False


def fork_position(one: History, other: History) -> int:
    """Return the position up to which two histories are the same: END if they end in one branch, 0 if they share none."""
    for index in reversed(range(len(one))):
        if one[index] in other:
            following = (*one[index + 1 : index + 2], *other[other.index(one[index]) + 1 :][:1])
            return min((branch.begins for branch in following), default=END)
    return 0


Value = TypeVar("Value", Server, Lineage, Succession)
_ITEMS = {"history": Branch(), "streams": Stream(), "others": Server(), "out": 0, "standbys": 0, "names": Server()}


def dumps(value: Server | Lineage | Succession) -> str:
    """Return the JSON text of a value. Fields with their default are left out."""
    return json.dumps(to_plain_data(value), separators=(",", ":"))


def to_plain_data(value: Any) -> Any:
    """Return a value as dictionaries and lists."""
    if hasattr(value, "_fields"):
        return {name: to_plain_data(each) for name, each in value._asdict().items() if each != value._field_defaults[name]}
    return [to_plain_data(each) for each in value] if isinstance(value, tuple) else value


def loads(text: str, default: Value) -> Value:
    """Read a value of the type of `default`. Unknown keys are ignored. Returns `default` if the text is anything else."""
    try:
        found: Value = _parse_like(json.loads(text), default)
    except (ValueError, RecursionError):
        return default
    return found


def _parse_like(data: object, model: Any, name: str = "") -> Any:
    """Return JSON data as a value of the type of `model`. Raises ValueError if it has another form."""
    if hasattr(model, "_fields") and isinstance(data, dict):
        return model._replace(**{key: _parse_like(data[key], getattr(model, key), key) for key in model._fields if key in data})
    if model == () and isinstance(data, list):
        return tuple(_parse_like(each, _ITEMS[name]) for each in data)
    if type(data) is not type(model) or (isinstance(data, int) and not 0 <= data < END):
        raise ValueError(name)
    return data
