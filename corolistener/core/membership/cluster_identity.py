"""The daemon acts only if the running corosync belongs to the cluster in corosync.conf. This module checks that.

Safety rule 21, the right cluster: The daemon acts only while corosync's cluster name, node id and addresses are those of
corosync.conf. It trusts no ledger of another cluster (core/ledger/witnesses).

corosync may have been started with another file, such as
a sample. The files on disk (corosync.conf, settings, ledger) then belong to the real cluster, but the ring does not.

Distributions start corosync with such a sample, and it is then quorate by itself. The comparison runs before the first ring and
after every reload. Another address is accepted only if corosync has loaded the previous or the next version of the file,
because the address may be changing.
"""

from corolistener.core.membership.scope import MembershipScope
from corolistener.core.protocol.events import CorosyncConfigVersion
from corolistener.ids import NodeId

MEND = "systemctl restart corosync"


def describe_mismatch(s: MembershipScope) -> str:
    """Return how the running corosync differs from corosync.conf, with a repair command; '' if no difference is known."""
    runs = s.recount.runs
    if runs is None:
        return ""
    cluster = s.local_file.cluster
    entry = s.local_file.cluster.find_node(s.me)
    if runs.cluster and runs.cluster != cluster.name:
        return f"corosync runs cluster {runs.cluster}, the file says {cluster.name or 'none'}: {MEND}"
    if runs.node not in (NodeId(0), s.me):
        return f"corosync runs as node {runs.node}, the file says {s.me}: {MEND}"
    if runs.addresses and entry is not None and not _is_address_plausible(s, runs, entry.address):
        return f"corosync runs with address {runs.addresses[0]}, the file says {entry.address}: {MEND}"
    return ""


def _is_address_plausible(s: MembershipScope, runs: CorosyncConfigVersion, address: str) -> bool:
    """Return True if corosync uses this address, or runs the previous or next version of corosync.conf.

    In the second case, the address may just be changing. Other versions are not tolerated, because a sample file can have the
    cluster's name and node id, with any version or without a version (0).
    """
    version = s.local_file.file.version
    neighbours = (s.local_file.replaced or version - 1, version + 1)
    return not address or address in runs.addresses or (runs.version != 0 and runs.version in neighbours)
