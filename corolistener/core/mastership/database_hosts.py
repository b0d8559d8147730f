"""Records that the cluster has a database, and which nodes have a server for it.

`[database] directory` stands only in the settings of those nodes. Any other node would take the cluster for one without a
database, and run the service without it. So the master lists these nodes in the ledger, from the first primary on. The list
becomes empty when the last of them has removed that setting, or was removed from the cluster.

Each member reports whether its ledger has such a list, because the election must not wait until the ledger is open.
"""

import json

from corolistener.core.mastership import replicas
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import EMPTY, Rows
from corolistener.ids import NodeId

ROW = ("database", "hosts")
"""The kind and the key of the ledger's row."""


def recorded_hosts(s: MastershipScope) -> list[NodeId]:
    """Return the nodes with a server, according to this node's ledger."""
    row = s.replica.ledger.extras.get(ROW)
    return json.loads(row.text) if row is not None else []


def has_cluster_a_database(s: MastershipScope) -> bool:
    """Return whether this node or another member knows that the cluster has a database."""
    return bool(recorded_hosts(s)) or _is_database_reported(s)


def _is_database_reported(s: MastershipScope) -> bool:
    return any(peer.health.database for peer in s.group.peers.values())


def must_master_have_server(s: MastershipScope) -> bool:
    """Return whether only members with a server can be master, while there is one. All members give the same answer."""
    return _is_database_reported(s)


def has_server(s: MastershipScope, member: NodeId) -> bool:
    """Return whether a member's settings name a server."""
    return s.group.peers[member].health.server


def next_host_list_rows(s: MastershipScope) -> Rows:
    """Return the master's change of the list. An earlier release has only recorded the last primary."""
    before = recorded_hosts(s)
    last = [] if ROW in s.replica.ledger.extras else [replicas.recorded_lineage(s).node]
    if not (before or any(last) or replicas.primary_server(s) is not None):
        return EMPTY
    hosts = [
        node
        for node in sorted(entry.id for entry in s.in_force.nodes)
        if (has_server(s, node) if node in s.group.peers else node in (*before, *last))
    ]
    return Rows(extras=(Extra(*ROW, json.dumps(hosts)),)) if hosts != before or last else EMPTY
