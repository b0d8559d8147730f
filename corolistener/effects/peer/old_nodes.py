"""Records which listed nodes may run an earlier release. Only they get the old protocol (compatibility.md#the-old-protocol).

The record is a file beside corosync.conf, because `config pull` needs it before the daemon runs. A machine that was just
upgraded has no record. All other nodes then count as old, until the daemon has met them in the ring. All functions block.
"""

from collections.abc import Iterable
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.ids import NodeId

HEAD = "# The ids of the nodes that may run an earlier release of corolistener. The daemon keeps this list.\n"
MOST = 4096


def path_of(conf: Path) -> Path:
    """Return the path of the record that belongs to this corosync.conf."""
    return conf.with_name("corolistener-old-nodes")


def read(conf: Path, others: Iterable[NodeId] | None) -> frozenset[NodeId]:
    """Return the old nodes among `others`, the other listed nodes. `others` is None if the nodelist is unknown.

    A record that exists but cannot be read names no node.
    """
    try:
        words = files.read(path_of(conf), MOST)[0].split(b"\n")
    except FileNotFoundError:
        return frozenset(others or ())
    except OSError:
        return frozenset()
    recorded = frozenset(NodeId(int(word)) for word in words if word.strip().isdigit())
    return recorded if others is None else recorded.intersection(others)


def write(conf: Path, nodes: Iterable[int]) -> None:
    """Replace the record, unless it is right already. Raises EffectError."""
    path, text = path_of(conf), (HEAD + "".join(f"{node}\n" for node in sorted(nodes))).encode()
    try:
        if not path.exists() or files.read(path, MOST)[0] != text:
            files.put(path, text, files.Owner(0o644), path.with_name(f".{path.name}.new"))
    except OSError as error:
        raise EffectError("old-nodes", files.words(error, path)) from None
