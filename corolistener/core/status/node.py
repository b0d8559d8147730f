"""Status of this node, and what it knows about the other nodes. Data only: text/render formats it."""

from dataclasses import dataclass

from corolistener.core.fencing import agents, alone, proofs, start_grace, vm_witness
from corolistener.core.ledger import replication, sync, witnesses
from corolistener.core.mastership import address, differences, election, mastership, possible_holders
from corolistener.core.mastership.differences import Difference
from corolistener.core.membership import cluster_identity, waiver
from corolistener.core.membership.links import broken_pairs
from corolistener.core.model import arming
from corolistener.core.model.config import ConfigId
from corolistener.core.model.rows import Panic, Version
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.model.xapi import HostStage
from corolistener.core.status.database import DatabaseStatus, database_of
from corolistener.core.status.disk import ArbiterStatus, arbiter_of, on_disk
from corolistener.core.status.health import HealthStatus, health_of
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant, NodeId


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """The status of one node of the nodelist.

    - `joined`: True if the node is in corosync's ring.
    - `member`: True if the node's daemon is in the view.
    """

    id: NodeId
    name: str
    address: str
    priority: int
    replication: bool | None
    joined: bool
    member: bool
    config: ConfigId | None
    obstacles: tuple[str, ...]
    unable: str = ""
    """Why the node cannot be master, as its daemon reports it; '' if it can."""
    fences: tuple[NodeId, ...] | None = None
    """The nodes that this node can fence; None if its daemon has not reported them."""
    watchdog_ms: int | None = None
    """The timeout of the watchdog that the node has announced; 0 without a watchdog, None if unknown."""
    disk: str = ""
    """What the heartbeat disk shows about the node (core/status/disk); '' without a disk."""
    disk_error: str = ""
    """For this node: why it cannot use the disk, or ''."""
    disk_beat_ms: int | None = None
    """For this node: how long its last beat took; None if it has no path."""
    disarmed: str = ""
    """The step in the node's row since `disarm` (core/model/arming); '' if the node is armed."""


@dataclass(frozen=True, slots=True)
class LedgerStatus:
    """The status of this node's replica of the ledger.

    - `stored`: the version on this node's disk, which survives a power loss.
    - `open`: True if the members of the view agree on the ledger.
    - `committed`: True if a majority has stored the whole ledger on disk.
    - `doubt`: why this replica may lack committed changes, or ''.
    - `waits`: why the members must not open the ledger now, or ''.
    - `owner`: the cluster that the ledger belongs to.
    - `without`: the nodes that have no vote since `recover --without`.
    """

    version: Version
    stored: Version
    open: bool
    committed: bool
    placements: int
    doubt: str = ""
    waits: str = ""
    owner: str = ""
    without: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True)
class Debt:
    """A lost node whose VMs may need a restart on other nodes.

    - `vms`: the number of VMs that are placed on the node and should run.
    - `proof`: the kind of proof that the node runs nothing; '' if there is no proof yet.
    - `agent_waits_ms`: the remaining grace period of the node (core/fencing/start_grace).
    - `agent_said`: why a fence agent could not switch the node off, or ''.
    - `witness`, `witness_ms`: why the VM witness holds back the fence agents, and for how long at most; else '' and 0.
    - `proof_ms`: the time until a timeout is a proof; None if there is a proof, or if no timeout will give one.
    """

    node: NodeId
    vms: int
    proof: str
    agent_waits_ms: int = 0
    agent_said: str = ""
    witness: str = ""
    witness_ms: int = 0
    proof_ms: int | None = None


@dataclass(frozen=True, slots=True)
class RolledBack:
    """The last rollback of corosync.conf: the operator's version `version` was replaced by the content of version `to`.

    - `lost`: the nodes whose loss caused the rollback; empty if the cause was a loss of quorum.
    - `done`: True if this node no longer has the changed file.
    """

    version: int
    to: int
    lost: tuple[NodeId, ...]
    ms_ago: int
    done: bool


@dataclass(frozen=True, slots=True)
class Status:
    """A snapshot of one core. All durations are in ms.

    `duties` lists the name of each duty and whether this node holds the duty (None if that is uncertain).
    """

    me: NodeId
    mode: str
    phase: str
    acting: bool
    quorate: bool
    ring: RingId
    epoch: Epoch
    master: NodeId | None
    lease_ms_left: int
    cluster: str
    agreed: ConfigId
    file: ConfigId
    nodes: tuple[NodeStatus, ...]
    duties: tuple[tuple[str, bool | None], ...]
    rewriting: str
    waits_for: tuple[NodeId, ...]
    bad_messages: int
    ledger: LedgerStatus
    owed: tuple[Debt, ...]
    proven: tuple[tuple[NodeId, str], ...]
    panic: Panic | None
    foreign: str = ""
    """Why the running corosync does not match corosync.conf, and the command that corrects it; '' if it matches."""
    differences: tuple[Difference, ...] = ()
    appeared: tuple[tuple[str, int, int], ...] = ()
    """One tuple for each device on which another program put the cloud IP: (name, count, ms since the last time)."""
    rolled_back: RolledBack | None = None
    """The last rollback of corosync.conf; None if there was no rollback in the last 24 hours."""
    missing_links: tuple[tuple[NodeId, NodeId, NodeId], ...] = ()
    """The missing links, as triples (a, b, c): nodes a and b cannot reach each other, but both reach node c. The links are
    surveyed only while this node has no lease."""
    corosync_stopped: bool = False
    """True if this node has stopped its corosync, because the ring would be unstable with this node in it."""
    level: int | None = None
    """The protocol level of the view; None without a view."""
    held_back_by: tuple[NodeId, ...] = ()
    """The members that keep the view's protocol level low, because they support a lower level than some other member."""
    health: HealthStatus = HealthStatus()
    database: DatabaseStatus | None = None
    alone: str = ""
    """What half of a cluster waits for before it goes on alone, and the command that helps; '' for other members."""
    arbiter: ArbiterStatus | None = None
    xapi: HostStage | None = None


def status_of(s: StatusScope, now: Instant, xapi: HostStage | None) -> Status:
    group = s.group
    return Status(
        me=s.me,
        mode=s.mode.value,
        phase=s.role.phase.value,
        acting=s.role.acting,
        quorate=s.quorum.quorate,
        ring=group.ring,
        epoch=s.standing.epoch,
        master=s.elected.master if s.quorum.quorate else None,
        lease_ms_left=max(0, s.lease.ends - now) if s.lease.ends is not None else 0,
        cluster=s.local_file.cluster.name,
        agreed=s.in_force.file,
        file=s.local_file.file,
        nodes=_nodes(s, now),
        duties=tuple((duty.name.value, duty.had) for duty in s.duties.all()),
        rewriting=s.transaction.stage.value,
        waits_for=tuple(possible_holders.awaited(s, now)) if s.role.acting else (),
        bad_messages=sum(s.bad.values()),
        ledger=_ledger(s),
        owed=tuple(_debt(s, node, now) for node in sorted({*proofs.awaiting_recovery(s), *agents.resisting(s)})),
        proven=tuple((node, proof.kind.value) for node, proof in sorted(s.replica.ledger.proofs.items())),
        panic=s.replica.ledger.panic,
        foreign=cluster_identity.foreign(s),
        differences=differences.differences(s),
        appeared=tuple(address.appeared(s, now)),
        rolled_back=_rolled_back(s, now),
        missing_links=tuple(broken_pairs(s.connectivity.links)),
        corosync_stopped=s.connectivity.out,
        level=group.level if group.peers else None,
        held_back_by=group.held_back_by,
        health=health_of(s),
        database=database_of(s),
        alone=alone.obstacle(s),
        arbiter=arbiter_of(s, now),
        xapi=xapi,
    )


def _nodes(s: StatusScope, now: Instant) -> tuple[NodeStatus, ...]:
    """Return the status of each node of the nodelist, sorted by id."""
    group = s.group
    standing = {candidate.id: candidate for candidate in mastership.candidates(s)}
    replicated = election.has_replica(standing.values(), s.in_force.file, mastership.with_database(s), mastership.returning(s))
    return tuple(
        NodeStatus(
            id=entry.id,
            name=entry.name,
            address=entry.address,
            priority=entry.priority,
            replication=entry.replication,
            joined=entry.id in group.ring_nodes,
            member=entry.id in standing,
            config=group.peers[entry.id].file if entry.id in group.peers else None,
            obstacles=tuple(why.value for why in election.obstacles(standing[entry.id], s.in_force.file, replicated))
            if entry.id in standing
            else (),
            unable=group.peers[entry.id].unable if entry.id in group.peers else "",
            fences=group.peers[entry.id].fences if entry.id in group.peers else None,
            watchdog_ms=_watchdog_ms(s, entry.id),
            disk=on_disk(s, entry.id, now),
            disk_error=s.disk.why if entry.id == s.me else "",
            disk_beat_ms=s.disk.took_ms if entry.id == s.me and s.disk.read_at is not None and not s.disk.why else None,
            disarmed=(arming.notice_of(s.replica.ledger.known.get(entry.id)) or arming.Notice("")).step,
        )
        for entry in sorted(s.in_force.nodes, key=lambda entry: entry.id)
    )


def _watchdog_ms(s: StatusScope, node: NodeId) -> int | None:
    if node == s.me:
        return s.watchdog.timeout_ms
    peer = s.group.peers.get(node)
    known = peer.known if peer is not None else s.replica.ledger.known.get(node)
    return None if known is None or arming.notice_of(known) else waiver.device_ms(known)


def _rolled_back(s: StatusScope, now: Instant) -> RolledBack | None:
    last = s.changes.last_rollback
    if last is None or now >= last.at + address.REMEMBERED_MS:
        return None
    done = s.local_file.file != last.config
    return RolledBack(last.config.version, last.base.version, last.lost, now - last.at, done)


def _ledger(s: StatusScope) -> LedgerStatus:
    replica = s.replica
    return LedgerStatus(
        version=replica.version,
        stored=replica.stored,
        open=replica.open,
        committed=replication.committed(s) >= replica.version.index,
        placements=len(replica.ledger.placements),
        doubt=replica.doubt,
        owner=replica.ledger.cluster,
        without=tuple(sorted(sync.named(replica.ledger))),
        waits=witnesses.obstacle(s, replication.enough, replication.told)
        if s.quorate and s.group.settled and s.group.present and not replica.open and not replication.stranded(s)
        else "",
    )


def _debt(s: StatusScope, node: NodeId, now: Instant) -> Debt:
    proof = s.replica.ledger.proven(node)
    vms = sum(row.on for row in s.replica.ledger.on(node))
    left_ms = start_grace.left_ms(s, node, now) if proof is None else 0
    held = vm_witness.finding(s, node), vm_witness.left_ms(s, node, now)
    due = proofs.due(s, node) if proof is None and s.quorate else None
    kind, proof_ms = proof.kind.value if proof is not None else "", None if due is None else max(left_ms, due - now)
    return Debt(node, vms, kind, left_ms, agents.last_words(s, node), *held, proof_ms)
