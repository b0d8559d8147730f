"""Whose disk this is, and which node gets which slot. A node keeps its slot for as long as it is in the nodelist."""

from dataclasses import replace

from corolistener.core.model.config import Cluster
from corolistener.effects.disk.layout import COUNT, FREE, TABLES, Layout, Table, decode_cell, encode_cell
from corolistener.host.rawdevice import EMPTY, Image, pad_to_cell

NAME_MOST = 255
ADDRESSES = 3
"""The table names this number of nodes, so that it still identifies the cluster after one of them has gone."""
MEND = "check [disk] device; `corolistener disk format DEVICE --force` takes over a disk that no cluster uses"


def why_disk_is_foreign(table: Table, cluster: Cluster, owner: str) -> str:
    """Return why the disk is another cluster's, or ''. `owner`: the owner of this node's ledger; '' if it is not known."""
    if table.cluster and owner:
        other = table.cluster != owner
    else:
        other = table.name != cluster.name or not (table.cluster or any(n.address in table.addresses for n in cluster.nodes))
    return f"it belongs to another cluster ({table.name!r}, at {', '.join(table.addresses)}): {MEND}" if other else ""


def table_for_nodelist(table: Table, layout: Layout, cluster: Cluster, owner: str) -> Table:
    """Return the table for this nodelist; `table` itself if it is right. Nodes for which no slot is left get none."""
    listed = {node.id for node in cluster.nodes}
    new = iter(sorted(listed.difference(table.nodes)))
    nodes = [node if node in listed else next(new, FREE) for node in table.nodes]
    nodes = [*nodes, *new][: layout.slots]
    while nodes and nodes[-1] == FREE:
        nodes.pop()
    addresses = tuple(node.address for node in cluster.nodes[:ADDRESSES])
    wanted = Table(table.version, cluster.name, table.cluster or owner, addresses, tuple(nodes), table.inode)
    return table if wanted == table else replace(wanted, version=table.version + 1)


def plan_table_writes(
    image: Image, layout: Layout, old: Table, new: Table, cluster: Cluster, now_s: float
) -> list[tuple[int, bytes]]:
    """Return the writes that give the disk the table `new`, and the names that people read.

    The table comes last, so that a slot is empty before its new node learns of it.
    """
    names = {node.id: (node.name or node.address).encode("ascii", "backslashreplace")[:NAME_MOST] for node in cluster.nodes}
    wanted = {COUNT: pad_to_cell(b"%d" % len(list(new.used_slots())))}
    before = dict(old.used_slots())
    after = dict(new.used_slots())
    for slot in sorted({*before, *after}):
        if before.get(slot) != after.get(slot):
            wanted |= dict.fromkeys((*layout.record_cells(slot), layout.mail_cell(slot)), EMPTY)
        wanted[layout.name_cell(slot)] = pad_to_cell(names.get(after.get(slot, FREE), b""))
    return [
        *((index, content) for index, content in wanted.items() if image[index] != content),
        *((index, encode_cell(TABLES, new, now_s)) for index in layout.table if decode_cell(TABLES, image[index]) != new),
    ]
