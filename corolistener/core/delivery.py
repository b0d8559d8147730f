"""Dispatches each message from a member to the responsible part of the core."""

from typing import assert_never

from corolistener.core import reactions
from corolistener.core.configuration import change_requests, coordinator, shared_settings
from corolistener.core.disk import paths
from corolistener.core.drill import orders as drill_orders
from corolistener.core.fencing import proofs, vm_witness
from corolistener.core.ledger import forced_recovery, replication, resignation, witnesses
from corolistener.core.mastership import ability, database, health
from corolistener.core.membership import old_daemons, view_changes
from corolistener.core.mirrors import mirror_state
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import Inventory, InventoryChange
from corolistener.core.operators import vm_requests
from corolistener.core.protocol.drill import DrillEcho, DrillOrder
from corolistener.core.protocol.messages import (
    Able,
    Absent,
    Alarm,
    Append,
    Committed,
    ConfigContent,
    ConfigRequest,
    Confirm,
    DatabaseReport,
    Definition,
    DefinitionRequest,
    Definitions,
    DiskReport,
    DutiesReleased,
    Farewell,
    Granted,
    Heartbeat,
    Hello,
    HostReport,
    Message,
    Offer,
    OpenLedger,
    PingRequest,
    PingResult,
    PoolInvalid,
    Proposed,
    Recover,
    Refused,
    Released,
    RequestForwarded,
    SettingsOffer,
    SettingsReport,
    SettingsVote,
    Stored,
    Term,
    Unstored,
    Verdict,
    VolumeReport,
    Withdrawn,
)
from corolistener.core.protocol.mirrors import MirrorReport
from corolistener.core.recovery import relocation
from corolistener.core.state import State
from corolistener.core.vms import activation, arrivals, inventory
from corolistener.core.xapi import liveset
from corolistener.core.xapi import room as xapi
from corolistener.ids import Instant, NodeId

OfVms = (
    Inventory
    | InventoryChange
    | Definition
    | Definitions
    | DefinitionRequest
    | RequestForwarded
    | Granted
    | PingRequest
    | PingResult
    | VolumeReport
    | MirrorReport
    | DrillOrder
    | DrillEcho
)
OfConfiguration = Proposed | ConfigRequest | ConfigContent | Stored | Unstored | Committed | shared_settings.OfSettings


def dispatch_message(s: State, sender: NodeId, message: Message, now: Instant) -> None:
    """Handle a message from a member of the group."""
    if sender in old_daemons.ignored_nodes(s) and not isinstance(message, Hello):
        return
    s.group.record_message_from(sender, now)
    match message:
        case Heartbeat(ring):
            if ring == s.group.ring:
                _on_heartbeat(s, sender, message, now)
        case (
            Inventory()
            | InventoryChange()
            | Definition()
            | Definitions()
            | DefinitionRequest()
            | RequestForwarded()
            | Granted()
            | PingRequest()
            | PingResult()
            | VolumeReport()
            | MirrorReport()
            | DrillOrder()
            | DrillEcho()
        ):
            _on_vm_message(s, sender, message, now)
        case DatabaseReport():
            database.on_member_report(s, sender, message, now)
        case HostReport() | PoolInvalid():
            xapi.on_xapi_message(s, sender, message, now)
        case Hello():
            old_daemons.repeat_hidden_heartbeat(s, message, now)
            s.group.record_hello(sender, message, now)
        case Absent() | Farewell() | Released() | DutiesReleased() | Able() | DiskReport():
            _on_presence_message(s, sender, message, now)
        case Term() | Append() | Confirm() | Alarm() | OpenLedger() | Recover():
            _on_ledger_message(s, sender, message, now)
        case (
            Proposed()
            | ConfigRequest()
            | ConfigContent()
            | Stored()
            | Unstored()
            | Committed()
            | SettingsOffer()
            | SettingsVote()
            | SettingsReport()
        ):
            _on_configuration_message(s, sender, message, now)
        case Refused():
            vm_requests.on_answer_delivered(s, message)
            if sender == s.elected.master:
                change_requests.on_request_refused(s, message)
        case Offer() | Withdrawn() | Verdict():
            if isinstance(message, Withdrawn):
                s.group.forget_withdrawn_config(message.config)
            if sender == s.elected.master:
                _on_master_message(s, message, now)
        case _:
            assert_never(message)
    reactions.dispatch_facts(s, view_changes.form_view_if_complete(s, now), now)


def _on_heartbeat(s: State, sender: NodeId, message: Heartbeat, now: Instant) -> None:
    replication.on_heartbeat_delivered(s, sender, message.stored)
    health.on_master_report(s, sender, message.duties)
    if s.config.xapi is not None:
        liveset.on_heartbeat(s, sender, now)
    if sender == s.me:
        s.lease.on_own_heartbeat(message.count)
    else:
        s.lease.on_peer_heartbeat(sender)


def _on_vm_message(s: State, sender: NodeId, message: OfVms, now: Instant) -> None:
    """Handle members' reports about VMs and definitions, and operator requests about VMs and nodes."""
    match message:
        case Inventory() | InventoryChange():
            if (said := inventory.resolve_message(s, sender, message)) is not None:
                s.group.record_inventory(sender, said)
        case Definition() | Definitions():
            for key in s.definitions.on_definitions_delivered(message, sender == s.me, s.out):
                s.instances.on_definition_replicated(key)
        case DefinitionRequest():
            s.definitions.on_definition_request(message, s.me)
        case RequestForwarded():
            vm_requests.on_request_delivered(s, sender, message, now)
        case Granted():
            vm_requests.on_answer_delivered(s, message)
        case PingRequest() | PingResult():
            vm_witness.on_ping_message(s, sender, message, now)
        case DrillOrder() | DrillEcho():
            drill_orders.on_message_delivered(s, sender, message, now)
        case MirrorReport():
            mirror_state.on_report_delivered(s, sender, message)
        case VolumeReport():
            activation.on_report_delivered(s, sender, message)
        case _:
            assert_never(message)


def _on_presence_message(
    s: State, sender: NodeId, message: Absent | Farewell | Released | DutiesReleased | Able | DiskReport, now: Instant
) -> None:
    """Handle messages about a node's status: absence, graceful leave, release of the service, ability, and disk path."""
    match message:
        case Absent():
            reactions.dispatch_facts(s, view_changes.on_declared_absent(s, message), now)
        case Farewell():
            if message.reboots:
                s.group.record_reboot(sender, now)
            reactions.dispatch_facts(s, view_changes.on_farewell(s, sender), now)
            if sender == s.me and s.mode is Mode.LEAVING:
                s.role.on_farewell_delivered(now)
        case Released():
            reactions.dispatch_facts(s, view_changes.on_duties_released(s, sender, message), now)
        case DutiesReleased():
            reactions.dispatch_facts(s, view_changes.on_daemon_stopped_for_good(s, sender), now)
        case DiskReport():
            paths.on_disk_report(s, sender, message)
        case Able():
            ability.on_able_message(s, sender, message)
        case _:
            assert_never(message)


def _on_ledger_message(
    s: State, sender: NodeId, message: Term | Append | Confirm | Alarm | OpenLedger | Recover, now: Instant
) -> None:
    """Handle ledger changes, and operator requests that lead to ledger changes."""
    match message:
        case Term():
            replication.on_term_delivered(s, sender, message)
        case Append():
            before = s.replica.ledger.panic
            moving = frozenset(s.replica.ledger.moving)
            if replication.on_append_delivered(s, sender, message):
                arrivals.track_new_incoming_moves(s, moving)
                resignation.log_nodes_taken_out(s, message.rows)
                s.planning.forget_vms(message.rows.forgotten)
                relocation.log_and_clear_alarm(s, message.rows, before)
        case Confirm():
            proofs.on_operator_confirmation(s, message, now)
        case Alarm():
            relocation.on_alarm_delivered(s, message)
        case OpenLedger():
            witnesses.on_open_ledger_order(s, message)
        case Recover():
            if proven := forced_recovery.on_recover_order(s, message):
                replication.open_term(s, proven)
        case _:
            assert_never(message)


def _on_configuration_message(s: State, sender: NodeId, message: OfConfiguration, now: Instant) -> None:
    """Handle messages that change corosync.conf or the shared settings, or report which version a node has."""
    match message:
        case Proposed():
            change_requests.on_change_proposed(s, sender, message)
        case ConfigRequest():
            s.local_file.on_file_requested(message, s.out)
        case ConfigContent():
            s.local_file.on_content_delivered(message, sender, s.out)
        case Stored():
            change_requests.on_file_stored(s, sender, message)
        case Unstored():
            change_requests.on_file_not_stored(s, sender, message)
        case Committed():
            coordinator.on_file_committed(s, sender, message, now)
        case SettingsOffer() | SettingsVote() | SettingsReport():
            shared_settings.on_settings_message(s, sender, message, now)
        case _:
            assert_never(message)


def _on_master_message(s: State, message: Offer | Withdrawn | Verdict, now: Instant) -> None:
    """Handle messages that only the master may send. The caller has checked that the sender is still the master."""
    match message:
        case Offer():
            change_requests.on_file_offered(s, message)
        case Withdrawn():
            coordinator.on_offer_withdrawn(s, message, now)
        case Verdict():
            view_changes.on_readmission(s, message)
        case _:
            assert_never(message)
