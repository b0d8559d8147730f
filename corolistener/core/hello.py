"""Builds the Hello that a node sends when a view is formed, with data from all packages of the core."""

from corolistener.core.ledger import abstention, witnesses
from corolistener.core.mastership import ability
from corolistener.core.membership import admission
from corolistener.core.membership.facts import HelloDue
from corolistener.core.model.reports import NO_INVENTORY, Inventory
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.messages import Hello
from corolistener.core.state import State
from corolistener.core.vms import inventory
from corolistener.core.vms.watchdog import device
from corolistener.ids import Instant, NodeId


def send_hello(s: State, fact: HelloDue, now: Instant) -> None:
    """Send a Hello. It contains the VM inventory and the corosync.conf version, so mark both as already reported."""
    told = inventory.current_inventory(s)
    told = NO_INVENTORY if device.must_hide_instances(s) else told
    s.instances.record_sent_inventory(told)
    s.local_file.mark_reported()
    s.fencing.on_hello_sent()
    s.out.emit(Multicast(_build_hello(s, told)))


def _is_lease_about_to_expire(s: State) -> bool:
    """Return whether a fellow member has lost its lease for lack of a quorum, which this node lacks too.

    The members' leases then end one after another. The first must not count as left behind, because no node has gone on.
    """
    if s.quorate:
        return False
    fellows = (hello for node, hello in s.group.said.items() if node in s.group.peers)
    return any(hello.lease_expired and hello.epoch == s.standing.epoch for hello in fellows)


def _build_hello(s: State, told: Inventory) -> Hello:
    known = admission.own_announcement(s)
    return Hello(
        ring=s.group.ring,
        members=s.group.here,
        boot=s.config.boot,
        incarnation=s.config.incarnation,
        epoch=s.standing.epoch,
        file=s.local_file.file,
        agreed=s.in_force.file if s.group.formed_once else s.local_file.file,
        nodes=s.in_force.nodes if s.group.formed_once else s.local_file.cluster.nodes,
        lease_expired=s.standing.lease_expired or _is_lease_about_to_expire(s),
        held_resources=s.standing.held_resources,
        disallowed=s.standing.asks_quarantine or (s.me in s.group.peers and s.group.peers[s.me].disallowed),
        holding=s.role.acting or not s.duties.nothing_held,
        database=s.config.database,
        master=s.elected.master or NodeId(0),
        claims=tuple(sorted(node for node in s.holders.possible if node != s.me)),
        unattended=tuple(sorted(s.holders.unattended)),
        stop_ms=known.stop_ms,
        first=s.elected.first,
        starting=s.elected.starting,
        unable=s.ability.unable,
        health=ability.health_report(s),
        pending=tuple(sorted({*s.group.pending, *s.processes.newcomers})),
        running=s.local_file.running,
        ledger=s.replica.version,
        owner=s.replica.ledger.cluster,
        owned=s.replica.ledger.owned,
        lease_ms=known.lease_ms,
        grace_ms=known.grace_ms,
        watchdog_ms=known.watchdog_ms,
        weak=known.weak,
        later=known.later,
        capacity=s.config.vms.capacity,
        inventory=told,
        view=tuple(sorted(s.group.peers)),
        met=() if s.fencing.outage else tuple(sorted(s.fencing.met)),
        doubted=bool(s.replica.doubt),
        heard=witnesses.heard_versions(s),
        relied_on=s.config.relied_on,
        hypervisor=s.config.vms.hypervisor,
        arrival=s.group.peers[s.me].arrival if s.me in s.group.peers else None,
        ring_wall_s=s.group.ring_wall_s,
        pid=s.config.pid,
        fences=s.config.vms.fences,
        agents_by_name=s.config.vms.agents_by_name,
        protocol=s.config.protocol,
        abstains=abstention.may_announce(s),
        leaving=s.replica.resigns_until is not None,
        without=tuple(tuple(sorted(nodes)) for nodes in s.replica.without),
    )
