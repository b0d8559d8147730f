"""Judges `recover --without`: whether the members may go on without the named nodes, and what follows (safety rule 30).

After a recovery, a suspended instance may be older than its disk, so its node destroys it (safety rule 28). The node forgets
that if its daemon ends between the recovery and the destruction.
"""

from collections.abc import Collection
from dataclasses import dataclass

from corolistener.core.fencing import proofs
from corolistener.core.fencing.kinds import ByOperator
from corolistener.core.hold.hold_status import held_nodes
from corolistener.core.ledger import replication, witnesses
from corolistener.core.membership import cluster_identity, presence
from corolistener.core.mirrors import mirror_state
from corolistener.core.model.mirrors import WHOLE, Disk, Mirror, MirrorStage
from corolistener.core.model.rows import RECOVERY_MOST, Version
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol.events import RecoveryAsked
from corolistener.core.protocol.messages import Recover
from corolistener.ids import Instant, NodeId, VmName

FILE_STEP = 1000
"""A recovery raises config_version to the Unix time, or by this much if it is higher already. corosync exits if it meets a
higher version after its start. The named nodes may have changed the file meanwhile, even by a recovery of their own."""


@dataclass(frozen=True, slots=True)
class Prospect:
    """What a recovery would do.

    - `refusal`: why it must not be done, or ''.
    - `source`, `version`: the member with the newest ledger, and that ledger's version.
    - `newer`: the named nodes that are known to have stored a newer version.
    - `vms`: the VMs that should run on the named nodes, by this node's ledger.
    - `wait_ms`: how long the ring must still last, so that a living node has shown itself or let go (safety rule 19).
    """

    refusal: str
    members: tuple[NodeId, ...]
    source: NodeId
    version: Version
    newer: tuple[NodeId, ...]
    vms: tuple[VmName, ...]
    wait_ms: int


def preview_recovery(s: OperatorsScope, nodes: Collection[NodeId], alive: Collection[NodeId], now: Instant) -> Prospect:
    """Return what a recovery without these nodes would do. `alive`: the nodes that answer on a link."""
    found = witnesses.member_versions(s, trusted=True)
    ledger = s.replica.ledger
    version = max(found.values(), default=Version())
    delay_ms = max((ByOperator().evidence_delay_ms(proofs.announcement_of(s, node)) for node in nodes), default=0)
    refusal = _why_not_ready(s) or _why_wrongly_named(s, nodes, alive, now) or _why_recovery_is_needless(s, nodes)
    return Prospect(
        refusal=refusal or _why_more_must_be_named(s, nodes) or _why_members_cannot_recover(s, version),
        members=s.group.present,
        source=min((node for node in found if found[node] == version), default=s.me),
        version=version,
        newer=tuple(node for node in sorted(nodes) if _has_stored_newer_ledger(s, node, version)),
        vms=tuple(sorted({row.vm.name for node in nodes for row in ledger.placements_on(node) if row.on})),
        wait_ms=max(0, s.group.ring_since + delay_ms - now),
    )


def build_recover_order(s: OperatorsScope, event: RecoveryAsked, now: Instant) -> tuple[str, Recover]:
    """Return why the request is refused, or '', and the message that carries it out."""
    found = preview_recovery(s, event.nodes, event.alive, now)
    early = f"the ring has just changed: try again in {-(-found.wait_ms // 1000)} s" if found.wait_ms else ""
    wall_s = min(event.wall_s, RECOVERY_MOST)
    highest = s.changes.highest_version
    file = wall_s if wall_s > highest else highest + FILE_STEP
    return found.refusal or early, Recover(s.group.ring, found.members, event.nodes, event.by, wall_s, file)


def _has_stored_newer_ledger(s: OperatorsScope, node: NodeId, version: Version) -> bool:
    """The version in a member's record is from the start of a term, so this node's own version may be higher."""
    return s.replica.heard.get(node, Version()) > max(version, s.replica.version)


def _all_cluster_nodes(s: OperatorsScope) -> set[NodeId]:
    return {node for whole in s.quorum.wholes for node in whole.nodes}


def _why_not_ready(s: OperatorsScope) -> str:
    if not s.group.joined:
        return "corosync is not connected: start it on this node"
    if not s.group.settled or s.me not in s.group.peers or not s.quorum.needed:
        return "the members are just forming a view: try again in a moment"
    return cluster_identity.describe_mismatch(s)


def _why_wrongly_named(s: OperatorsScope, nodes: Collection[NodeId], alive: Collection[NodeId], now: Instant) -> str:
    """Return why one of the nodes must not be named; '' if none shows a sign of life."""
    for node in sorted(nodes):
        name = presence.node_name(s, node)
        if node == s.me:
            return f"{name} is this node: name the nodes that are gone"
        if node not in _all_cluster_nodes(s):
            return f"there is no node {node}; there are {presence.format_node_names(s, _all_cluster_nodes(s))}"
        if presence.is_present(s, node):
            return f"{name} is a member: name only the nodes that are gone"
        if node in held_nodes(s):
            return f"{name} is not off: it is held, and its VMs run; repair the daemon, do not reboot"
        if sign := _describe_sign_of_life(s, node, alive, now):
            return f"{name} is not off: {sign}; bring it back into the cluster, or switch it off"
    return ""


def _describe_sign_of_life(s: OperatorsScope, node: NodeId, alive: Collection[NodeId], now: Instant) -> str:
    if node in s.group.ring_nodes:
        return "its corosync is in the ring"
    beat_at = s.disk.moved.get(node, 0)
    if s.config.disk is not None and beat_at > max(s.group.ring_since, now - s.config.disk.stale_ms):
        return "it writes to the heartbeat disk"
    return "it answers on a link" if node in alive else ""


def _why_recovery_is_needless(s: OperatorsScope, nodes: Collection[NodeId]) -> str:
    """Members that are enough need a recovery only for a copy that DRBD cannot compare with that of a named node."""
    if not s.quorate or not replication.can_commit(s, s.group.present):
        return ""
    waiting = _waiting_mirrors(s, nodes) if s.replica.open else []
    if any(_has_unconfirmed_copy(s, row, row.peer_of(gone)) for row, gone in waiting):
        return ""
    if waiting:
        return _advice_for_waiting_mirror(s, *waiting[0])
    if not s.replica.open:
        force = "if it waits for nodes that are gone for good, `corolistener recover --ledger` forces it open"
        return f"the members are enough to go on, but the ledger is not open: see `corolistener status`; {force}"
    needless = "no recovery is needed, because the members are enough to go on"
    if all(s.replica.ledger.proof_about(node) is not None for node in nodes):
        return needless
    return f"{needless}; `corolistener fence --confirm NODE` proves a lost node off"


def _waiting_mirrors(s: OperatorsScope, nodes: Collection[NodeId]) -> list[tuple[Mirror, NodeId]]:
    """Return each mirror with a named host, and that host, if the other host is a member whose copy does not count."""
    found = []
    for row in s.mirrors.rows.values():
        if row.stage not in (MirrorStage.FILLING, MirrorStage.READY):
            continue
        for gone in set(row.hosts).intersection(nodes):
            if row.peer_of(gone) in s.group.peers and not mirror_state.is_copy_current(s, row, row.peer_of(gone)):
                found.append((row, gone))
    return found


def _has_unconfirmed_copy(s: OperatorsScope, row: Mirror, node: NodeId) -> bool:
    state = mirror_state.copy_state(s, row, node)
    return state.disk in WHOLE and not state.failing and not row.excludes_copy_on(node)


def _advice_for_waiting_mirror(s: OperatorsScope, row: Mirror, gone: NodeId) -> str:
    """Return why a recovery would not help this mirror, and what does."""
    survivor = row.peer_of(gone)
    copy = f"the copy of {row.name} on {presence.node_name(s, survivor)}"
    back = f"bring {presence.node_name(s, gone)} back"
    report = mirror_state.copy_report(s, row, survivor)
    if report is None or (report.state.serial and report.state.disk in (Disk.DOWN, Disk.UNKNOWN) and report.failed is None):
        return f"{copy} is not attached yet: try again in a moment; if that lasts, run `corolistener check` there"
    if report.state.disk is Disk.INCONSISTENT:
        return f"no recovery can help, because {copy} is incomplete: {back}, or restore a backup to a new mirror"
    if report.state.disk not in WHOLE or report.state.failing:
        mend = f"mend that disk, run `corolistener mirror repair {row.name}`, and repeat this command"
        return f"no recovery can help, because {copy} has failed or is missing: {back}, or {mend}"
    word = presence.command_argument(s, gone)
    discard = f"`corolistener mirror discard {row.name} --on {word}`"
    if s.replica.ledger.proof_about(gone) is None:
        discard = f"`corolistener fence --confirm {word}` and then {discard}"
    return f"no recovery can help, because {copy} is stale: {back}, or LOSE its newer writes by {discard}"


def _why_more_must_be_named(s: OperatorsScope, nodes: Collection[NodeId]) -> str:
    """Return why the absent nodes that are not named forbid the recovery. They could go on with a named node's votes."""
    absent = _all_cluster_nodes(s) - set(s.group.present)
    if silent := absent.intersection(s.group.ring_nodes):
        return f"corosync runs on {presence.format_node_names(s, silent)}, but no daemon answers there: start it first"
    if missing := absent.difference(nodes):
        every = presence.command_argument(s, *sorted(absent))
        return f"also absent: {presence.format_node_names(s, missing)}; start these nodes, or name all: --without {every}"
    return ""


def _why_members_cannot_recover(s: OperatorsScope, newest: Version) -> str:
    if ByOperator.kind not in s.config.vms.proofs:
        return "an operator's word is not accepted as a proof: add 'operator' to [fencing] proofs on every node"
    if newest == Version():
        return "no member has a ledger of this cluster: bring back a node that has one, or set the cluster up again"
    return ""
