"""Lists the handlers for each fact that the membership package reports. The handlers run in the listed order.

The membership package does not import these functions. Their order matters in one place: replication closes the ledger before
any other package reads the ledger.

Membership yields its facts, and all handlers run before it continues. With a returned list, some functions would miss what a
handler has changed, and the log would show effects before their causes. A function that yields facts does nothing unless it is
iterated; tests/unit/core/test_reactions.py finds such calls.
"""

from collections.abc import Callable
from typing import Any

from corolistener.core import hello
from corolistener.core.configuration import change_requests, coordinator, shared_settings
from corolistener.core.disk import beats, paths
from corolistener.core.fencing import eviction, proofs
from corolistener.core.ledger import replication, witnesses
from corolistener.core.mastership import mastership, possible_holders
from corolistener.core.membership.facts import (
    CorosyncGone,
    Fact,
    Facts,
    HelloDue,
    LeaseExpired,
    MasterChanged,
    MessagesLost,
    NodeLeft,
    NodesLost,
    PrimaryViewJoined,
    QuorumLost,
    RestartAnnounced,
    RingLeft,
    ServiceReleased,
    ViewFormed,
    VotesChanged,
)
from corolistener.core.mirrors import mirror_state
from corolistener.core.operators import vm_requests
from corolistener.core.recovery import hold_off, relocation
from corolistener.core.state import State
from corolistener.core.vms import abandonment, activation, inventory, reconciler
from corolistener.core.xapi import room as xapi
from corolistener.ids import Instant

Reaction = Callable[[State, Any, Instant], None]

REACTIONS: dict[type[Fact], tuple[Reaction, ...]] = {
    RingLeft: (replication.on_ring_left,),
    CorosyncGone: (
        vm_requests.on_corosync_gone,
        replication.on_corosync_gone,
        coordinator.on_corosync_gone,
        mastership.on_corosync_gone,
    ),
    MessagesLost: (
        replication.on_messages_lost,
        coordinator.on_messages_lost,
        shared_settings.on_messages_lost,
        reconciler.on_messages_lost,
        activation.on_messages_lost,
        mirror_state.on_messages_lost,
        mastership.on_messages_lost,
        xapi.schedule_new_report,
    ),
    VotesChanged: (replication.on_votes_changed,),
    QuorumLost: (change_requests.on_quorum_lost, coordinator.on_quorum_lost, shared_settings.on_quorum_lost),
    LeaseExpired: (
        reconciler.on_lease_expired,
        proofs.on_lease_expired,
        possible_holders.on_lease_expired,
        beats.on_lease_expired,
    ),
    NodesLost: (proofs.on_nodes_lost, possible_holders.on_nodes_lost, coordinator.on_nodes_lost, hold_off.on_nodes_lost),
    RestartAnnounced: (proofs.on_restart_announced,),
    NodeLeft: (proofs.on_farewell, possible_holders.on_service_released),
    ServiceReleased: (possible_holders.on_service_released,),
    ViewFormed: (
        replication.on_view_formed,
        proofs.on_view_formed,
        reconciler.on_view_formed,
        abandonment.on_view_formed,
        inventory.on_view_formed,
        activation.on_view_formed,
        mirror_state.on_view_formed,
        possible_holders.on_view_formed,
        coordinator.on_view_formed,
        witnesses.on_view_formed,
        eviction.on_view_formed,
        mastership.on_view_formed,
        relocation.on_view_formed,
        vm_requests.on_view_formed,
        paths.on_view_formed,
        xapi.schedule_new_report,
    ),
    PrimaryViewJoined: (possible_holders.on_primary_view_joined,),
    HelloDue: (hello.send_hello,),
    MasterChanged: (change_requests.on_master_changed, vm_requests.on_master_changed),
}


def dispatch_facts(s: State, facts: Facts, now: Instant) -> None:
    """Run all handlers of a membership fact before the next fact is computed."""
    for fact in facts:
        for react in REACTIONS[type(fact)]:
            react(s, fact, now)
