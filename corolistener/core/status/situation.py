"""The typed facts from which history/incident_tracker derives incidents. They are cheap enough to read after a step."""

from dataclasses import dataclass, field
from enum import Enum

from corolistener.core.hold.hold_status import held_nodes
from corolistener.core.mastership import database_hosts, health
from corolistener.core.mastership.duties import DutyName
from corolistener.core.model.health import Condition, DutyHealth
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.view import Epoch
from corolistener.core.status.health import cluster_health
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant, NodeId, VmName

DATABASE = DutyName.DATABASE.value


class Failing(Enum):
    """What can fail on a node that stays a member."""

    DUTY = "duty"
    HANDOVER = "handover"
    UPLINK = "uplink"
    RING_LINK = "ring-link"
    STORAGE = "storage"


@dataclass(frozen=True, slots=True)
class Failure:
    """A failure that a member reports. `what` names the duty, device or storage, or the number of the link to `other`."""

    kind: Failing
    node: NodeId
    what: str
    other: NodeId | None = None
    why: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Situation:
    """The cluster as this node sees it.

    - `epoch`: this node's last primary view. `left_behind`: how often the cluster has continued without this daemon.
    - `newest_ring`: the sequence number of the last earlier ring that a member's ledger shows; 0 once the ledger is open.
    - `unattended`: the nodes of the ring that are no members. `held`: those whose keepers hold.
    - `complete`: True if the view is formed, and no member's daemon is restarting.
    - `duties`: the duties that a master must fulfil for the manager to serve.
    - `serves`: True if the master fulfils them.
    - `unchecked_since`: when this master took its last duty, if a hook cannot confirm that the duty works.
    - `failures`: what the members report. All members learn of a change at the same position in the message order.
    - `unable`: the members that cannot be master, each with the reason.
    """

    epoch: Epoch = Epoch()
    left_behind: int = 0
    newest_ring: int = 0
    leased: bool = False
    members: tuple[NodeId, ...] = ()
    unattended: frozenset[NodeId] = frozenset()
    held: frozenset[NodeId] = frozenset()
    complete: bool = False
    master: NodeId | None = None
    duties: tuple[str, ...] = ()
    serves: bool = False
    unchecked_since: Instant | None = None
    failures: tuple[Failure, ...] = ()
    unable: tuple[tuple[NodeId, str], ...] = ()


def current_situation(s: StatusScope, now: Instant) -> Situation:
    """Return the current situation."""
    peers = s.group.peers
    leased = s.quorum.quorate and s.lease.is_valid(now)
    watched = health.watched_duties(s)
    duties = _required_duties(s)
    unchecked = any(each.condition is Condition.UNWATCHED for each in s.duties.report)
    return Situation(
        epoch=s.standing.epoch,
        left_behind=s.standing.left_behind,
        newest_ring=max((peer.ledger.ring for peer in peers.values() if peer.ledger.ring < s.group.ring.seq), default=0),
        leased=leased,
        members=tuple(peers),
        unattended=frozenset(s.group.ring_nodes).difference(peers),
        held=held_nodes(s),
        complete=s.group.settled and not s.group.pending,
        master=s.elected.master,
        duties=duties,
        serves=_does_master_serve(s, bool(duties)) if leased or s.role.acting else False,
        unchecked_since=max((duty.watch.since for duty in watched), default=None) if unchecked else None,
        failures=tuple(each for node in peers for each in _reported_failures(s, node)),
        unable=tuple((node, peer.unable) for node, peer in peers.items() if peer.unable),
    )


def _required_duties(s: StatusScope) -> tuple[str, ...]:
    """Return what a master must provide. That includes the cluster's database, even if this node has no replica."""
    own = tuple(duty.name.value for duty in health.watched_duties(s))
    return (*own, DATABASE) if database_hosts.has_cluster_a_database(s) and DATABASE not in own else own


def _does_master_serve(s: StatusScope, has_duties: bool) -> bool:
    master = s.elected.master
    if master is None or master not in s.group.peers or (master == s.me and not s.role.acting):
        return False
    sender, report = (s.me, s.duties.report) if master == s.me else s.duties.heard
    if master != s.me and has_duties and (sender != master or not report or s.group.peers[master].health.failed):
        return False
    return _do_all_duties_work(s, report)


def _do_all_duties_work(s: StatusScope, report: tuple[DutyHealth, ...]) -> bool:
    if database_hosts.has_cluster_a_database(s) and all(each.duty != DATABASE for each in report):
        return False  # the master has not reported the database
    return all(each.condition in (Condition.OK, Condition.UNWATCHED) for each in report)


def _reported_failures(s: StatusScope, node: NodeId) -> list[Failure]:
    report = s.group.peers[node].health
    return [
        *(Failure(Failing.DUTY, node, duty, why=why) for duty, why in report.failed),
        *(Failure(Failing.UPLINK, node, device, why=why) for device, why in report.uplinks),
        *(Failure(Failing.STORAGE, node, each.storage, why=each.why) for each in report.storages),
        *(
            Failure(Failing.RING_LINK, min(node, other), str(link), max(node, other))
            for other, link in report.links
            if other in s.group.peers
        ),
    ]


def harmful_failures_with_vms(s: StatusScope, failures: tuple[Failure, ...]) -> dict[Failure, tuple[VmName, ...]]:
    """Return the failed storages, and the failed links that the ring, the cloud IP or VMs need, each with its VMs."""
    found = cluster_health(s, most=None)
    users = {(each["node"], each["device"]): each["vms"] for each in found["uplinks"] if each["vms"]}
    users |= {(each["node"], each["storage"]): each["vms"] for each in found["storages"]}
    users |= {(each["node"], each["device"]): [each["vm"]] for each in found["devices"]}
    public = s.config.cloud.device if s.config.cloud is not None else ""
    return {
        each: tuple(map(VmName, users.get((each.node, each.what), ())))
        for each in failures
        if each.kind in (Failing.RING_LINK, Failing.STORAGE)
        or (each.kind is Failing.UPLINK and (each.what == public or (each.node, each.what) in users))
    }


def last_boot_id(s: StatusScope, node: NodeId) -> str:
    """Return the id of a node's last known boot; '' if it is unknown."""
    known = s.group.peers.get(node) or s.replica.ledger.known.get(node)
    return known.boot if known is not None else ""


def vms_lost_with_node(s: StatusScope, node: NodeId) -> list[VmName]:
    """Return the VMs that should run on a node, except those that are only moving there, or already run at their target."""
    return [
        row.vm.name
        for row in s.replica.ledger.placements_on(node)
        if row.on and row.node == node and not _runs_on_move_target(s, row)
    ]


def _runs_on_move_target(s: StatusScope, row: Placed) -> bool:
    report = s.group.peers[row.to].inventory.instance_of(row.vm) if row.to in s.group.peers else None
    return report is not None and report.state is VmState.RUNNING
