"""A node that gets VMs of a dead node reports that node's restart to their NFS servers.

Safety rule 47, ending NFS locks: A survivor ends the NFS locks only of a node that is proven off and silent. The proof and the
VM's new place must be committed, and the node must answer no ping.

The report ends all locks of that node, also those of its unmanaged VMs. So a node that may still reach the server is spared.

Silent means that the node's heartbeat has stood still for `stale_ms`, while the survivor's worked. After the proof of an agent
or an operator, three beats are enough for all servers, and no disk is needed. Each node announces the name by which a server
knows it. A name that two nodes announce is not used.
"""

from collections.abc import Set

from corolistener.core.disk import beats
from corolistener.core.fencing import offers
from corolistener.core.membership import admission
from corolistener.core.model.config import ProofKind
from corolistener.core.protocol.actions import PingHost, ReportRestart, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms import image_locks
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, Ticket

RETRY_MS = 2000
FRESH_MS = 500
"""How long an unanswered ping counts. The node may boot at any time."""


def report_dead_nodes(s: VmsScope, now: Instant) -> None:
    """Report the restart of each dead node whose locks a VM waits for. Report each node once. No start waits for that."""
    locks = s.locks
    locks.reports = {node: report for node, report in locks.reports.items() if node in locks.proven_at}
    if s.config.vms.isolation is None or s.replica.ledger.panic is not None or not admission.may_run_vms(s, now):
        return
    for node in locks.proven_at:
        silent_at = _counts_as_silent_at(s, node)
        if silent_at is None or now < silent_at or node in locks.pings.values():
            continue
        clients = _clients_with_awaited_locks(s, node, now)
        reported = locks.reports[node].clients if node in locks.reports else ()
        if clients.issubset(reported):
            continue
        if now < locks.quiet_until.pop(node, now):
            until = Until(s.group.ring, s.lease.ends or now)
            locks.reports[node] = ReportRestart(s.out.new_ticket(Owner.NFS_LOCKS), until, node, tuple(sorted(clients)))
            s.out.emit(locks.reports[node])
        elif now >= locks.report_at:
            _ping_lost_node(s, node)


def _ping_lost_node(s: VmsScope, node: NodeId) -> None:
    """Ping all addresses of a lost node. A node that has booted without corosync has no heartbeat, but may hold new locks under
    its old name."""
    addresses = offers.list_field(s.replica.ledger.known[node], offers.ADDRESSES)
    if (entry := s.nodelist_entry(node)) is not None:
        addresses.append(entry.address)
    ticket = s.out.new_ticket(Owner.NFS_LOCKS)
    s.locks.pings[ticket] = node
    s.out.emit(PingHost(ticket, node, tuple(addresses)))


def _was_switched_off(s: VmsScope, node: NodeId) -> bool:
    proof = s.replica.ledger.proof_about(node)
    return proof is not None and proof.kind in (ProofKind.AGENT, ProofKind.OPERATOR)


def _counts_as_silent_at(s: VmsScope, node: NodeId) -> Instant | None:
    """Return from when the node counts as off, or as cut from the storage; None if this node cannot tell."""
    moved_at = s.disk.moved.get(node, Instant(0))
    if _was_switched_off(s, node):
        return Instant(moved_at + beats.overdue_after_ms(s))
    if s.config.disk is None or s.disk.why:
        return None
    return Instant(max(moved_at, s.disk.back_at or 0) + s.config.disk.stale_ms)


def _clients_with_awaited_locks(s: VmsScope, node: NodeId, now: Instant) -> set[tuple[str, str]]:
    """Return the node's names on the storages on which a VM or a drill of this node waits for its locks."""
    clients = _client_names_by_storage(s, node) if _was_switched_off(s, node) else _clients_on_heartbeat_server(s, node)
    if node in s.drill.struck and s.drill.sender == s.me and image_locks.is_proof_committed(s, node):
        return set(clients.items())
    rows = (s.replica.ledger.placements[name] for name, holder in s.locks.holders.items() if holder == node)
    waiting = (
        row for row in rows if image_locks.may_release_lock(s, row, node) and image_locks.remaining_lock_ms(s, row, node, now)
    )
    storages = {storage for row in waiting for storage in row.vm.storages}
    return {(storage, name) for storage, name in clients.items() if storage in storages}


def _client_names_by_storage(s: VmsScope, node: NodeId) -> dict[str, str]:
    known = s.replica.ledger.known
    return offers.unique_nfs_client_names(known[node], known.values()) if node in known else {}


def _clients_on_heartbeat_server(s: VmsScope, node: NodeId) -> dict[str, str]:
    """Return the node's names on the server of the heartbeat disk. A heartbeat that stands says nothing about other servers."""
    known = s.replica.ledger.known
    unwatched = {
        storage for each in (node, s.me) if each in known for storage in offers.list_field(known[each], offers.UNWATCHED)
    }
    return {storage: name for storage, name in _client_names_by_storage(s, node).items() if storage not in unwatched}


def would_members_end_locks(s: VmsScope, node: NodeId, storages: Set[str]) -> bool:
    """Return whether every member that may get the node's VMs would end its locks on these storages."""
    hosts = (each for each in s.group.present if s.group.peers[each].hypervisor)
    return s.has_disk and all(storages <= _clients_on_heartbeat_server(s, each).keys() for each in (node, *hosts))


def will_members_end_locks(s: VmsScope, node: NodeId, storages: Set[str]) -> bool:
    """Return whether the members try to end the locks of a proven node on these storages."""
    if _was_switched_off(s, node):
        return storages <= _client_names_by_storage(s, node).keys()
    return would_members_end_locks(s, node, storages)


def on_ping_or_report_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Take the outcome of a ping or a report. After a failure, both are repeated until the server's lease has ended."""
    locks = s.locks
    if (pinged := locks.pings.pop(ticket, None)) is not None:
        if outcome.result is Result.DONE:
            locks.quiet_until[pinged] = Instant(now + FRESH_MS)
        else:
            _schedule_retry(s, pinged, outcome, now)
        return True
    node = next((node for node, report in locks.reports.items() if report.ticket == ticket), None)
    if node is None:
        return True
    if outcome.result is Result.DONE:
        s.out.log(NoteCode.NFS_LOCKS_ENDED, node=node)
        s.out.told.pop(f"nfs-{node}", None)
        return True
    del locks.reports[node]
    _schedule_retry(s, node, outcome, now)
    return True


def _schedule_retry(s: VmsScope, node: NodeId, outcome: Outcome, now: Instant) -> None:
    s.locks.report_at = Instant(now + RETRY_MS)
    if outcome.result is not Result.SUPERSEDED:
        s.log_if_changed(f"nfs-{node}", NoteCode.NFS_LOCKS_STAY, node=node, why=outcome.why)


def next_deadlines(s: VmsScope) -> list[Instant | None]:
    """Return when a report may become due."""
    if s.config.vms.isolation is None:
        return []
    return [s.locks.report_at, *(_counts_as_silent_at(s, node) for node in s.locks.proven_at)]
