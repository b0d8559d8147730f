"""Read-only queries that the daemon can run on the core. They never affect a decision."""

from collections.abc import Collection, Iterable, Mapping

from corolistener.answers.drill import Prospect
from corolistener.answers.status import Status
from corolistener.answers.vms import Balance, Failover, Forecast, LocalNetwork, Unprotected, Vms
from corolistener.core.broken import Broken
from corolistener.core.configuration import shared_settings
from corolistener.core.drill import orders as drill_orders
from corolistener.core.drill.preconditions import build_prospect
from corolistener.core.fencing import holds
from corolistener.core.ledger import replication
from corolistener.core.mastership import delegation, health
from corolistener.core.membership import admission, connectivity, old_daemons
from corolistener.core.model.config import ConfigId
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Placed, Version
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.operators import lost_majority, mirror_requests
from corolistener.core.placement import contradictions, networks
from corolistener.core.placement.layout import Layout
from corolistener.core.protocol.messages import SettingsReport
from corolistener.core.protocol.mirrors import MirrorRequest
from corolistener.core.protocol.requests import PolicyRequest
from corolistener.core.state import State
from corolistener.core.status import hypervisors, rules, tolerance, unprotected
from corolistener.core.status.comparison import Comparison, compare_instances_with_ledger
from corolistener.core.status.database import nodes_needing_operator
from corolistener.core.status.failover import Bearable, survey_losses
from corolistener.core.status.files import Files, config_file_state
from corolistener.core.status.forecast import build_forecast
from corolistener.core.status.node import build_status
from corolistener.core.status.outages import cluster_endurance
from corolistener.core.status.public_state import Outlook, outlook_for_clients
from corolistener.core.status.roster import Roster, build_roster, is_node_leaving, vms_blocking_shutdown
from corolistener.core.status.situation import (
    Failure,
    Situation,
    current_situation,
    harmful_failures_with_vms,
    last_boot_id,
    vms_lost_with_node,
)
from corolistener.core.status.vm_changes import Sources, snapshot_sources
from corolistener.core.status.vms import Selection, build_vms_answer
from corolistener.core.vms import mirror_access, start_check
from corolistener.core.vms.user_moves import Incoming
from corolistener.core.vms.watchdog import feeding, needs, timeout_changes
from corolistener.core.vms.watchdog_state import DeviceState
from corolistener.core.xapi import room as xapi_room
from corolistener.ids import Instant, NodeId, VmName


class Questions:
    """The read-only interface of `Core`. Outside the core, only the journal and the simulator use
    `state` (tests/project/test_rooms.py)."""

    state: State
    broken: Broken | None

    @property
    def me(self) -> NodeId:
        """The id of this node."""
        return self.state.me

    @property
    def mode(self) -> Mode:
        """The stage of this daemon's life cycle."""
        return self.state.mode

    @property
    def ring(self) -> RingId:
        """The current corosync ring."""
        return self.state.group.ring

    @property
    def epoch(self) -> Epoch:
        """The last primary view that this node was in."""
        return self.state.standing.epoch

    @property
    def hides_messages(self) -> bool:
        """True while this node's messages must be useless to older daemons (safety rule 57)."""
        return old_daemons.must_hide_messages(self.state)

    @property
    def hides_heartbeats(self) -> bool:
        """True while this node's heartbeats must be hidden, because a daemon's level is unknown (safety rule 57)."""
        return old_daemons.must_hide_heartbeats(self.state)

    @property
    def leaving(self) -> bool:
        """Whether this node was asked to leave."""
        return is_node_leaving(self.state)

    @property
    def holds_nothing(self) -> bool:
        """Whether it is certain that this node has released all duties of a master."""
        return self.state.duties.nothing_held

    @property
    def retimes(self) -> bool:
        """Whether the watchdog is about to get another timeout. An idle node arms it for that, and then stops it again."""
        if self.state.watchdog.switching is not None:
            return True
        return self.state.lease.ends is not None and timeout_changes.needs_new_timeout(self.state)

    @property
    def fed_at(self) -> int:
        """When this process last fed the watchdog; 0 if it has not."""
        return self.state.watchdog.fed_at

    @property
    def armed_ms(self) -> int:
        """The timeout of the watchdog; 0 if it is absent or stopped."""
        dog = self.state.watchdog
        return 0 if dog.closed or dog.device is DeviceState.STOPPED else dog.timeout_ms

    def why_starving(self, now: Instant) -> str:
        """Return why this node does not feed its watchdog, or ''. That looks at every VM."""
        if self.broken is not None:
            return "broken"
        need = needs.watchdog_need(feeding.gather_host_facts(self.state, now))
        return need.value if isinstance(need, needs.Starve) else ""

    @property
    def surveys_links(self) -> bool:
        """Whether this node needs to know which nodes can reach each other (`LinksSurveyed`)."""
        return self.broken is None and connectivity.needs_link_survey(self.state)

    @property
    def serves_xapi(self) -> bool:
        """Whether the core is ready for the calls of xapi."""
        return self.state.xapi.stored is not None

    @property
    def prepares_drill(self) -> bool:
        """Whether this node must get ready for a drill (`DrillPrepared`), and stay so."""
        return self.broken is None and drill_orders.must_prepare_for_power_loss(self.state)

    def drill_prospect(self, node: NodeId, now: Instant) -> Prospect:
        """Return whether a node may be drilled, and what this node hears of the drill."""
        return build_prospect(self.state, node, now)

    def may_keeper_restart(self, now: Instant) -> bool:
        """Return whether this node's keeper may restart. It confirms the holds of other nodes too, which must not lapse."""
        s = self.state
        if self.broken is not None or not s.lease.is_valid(now):
            return False
        beats = now < s.hold.report.heard_upto + s.lease.duration_ms
        confirms = beats and bool(holds.held_nodes(s, now))
        return admission.is_admitted(s, replication.committed_index(s)) and not confirms

    def duties_to_check(self) -> dict[str, int]:
        """Return the duties that must be checked repeatedly, each with the number that `DutyChecked` must carry."""
        return health.duties_to_check(self.state)

    def status(self, now: Instant) -> Status:
        """Return the status of this node for operators."""
        status = build_status(self.state, now)
        if self.broken is not None and not self.state.watchdog.stopped:
            self.broken.correct_watchdog_status(status, self.state.config.timing.grace_ms, now)
        if self.state.config.xapi is not None:
            xapi_room.add_status_keys(self.state, status)
        return status

    def compare_instances_with_ledger(self) -> Comparison:
        """Return how the instances of the members differ from the ledger."""
        return compare_instances_with_ledger(self.state)

    def is_start_a_placement_request(self, name: VmName, uuid: str) -> bool:
        """Return whether a start of this VM with libvirt asks the master to place the VM on this node."""
        return delegation.is_managers_relocation(self.state, name, uuid)

    def reason_not_to_start(
        self, name: VmName, now: Instant, uuid: str = "", sharing: tuple[VmName, ...] = (), followed: bool = False
    ) -> str:
        """Return why this VM must not start on this node now, even if a user starts it; '' if the start is allowed.

        - `uuid`: the UUID of the VM; '' if unknown.
        - `sharing`: the VMs that share a disk with this VM.
        - `followed`: True if the instance arrives by a user's move.
        """
        return start_check.reason_not_to_start(self.state, name, now, uuid, sharing, followed)

    def incoming_migration(self, name: VmName, uuid: str, generation: int) -> Incoming:
        """Return what answers the questions about a VM that libvirt wants to bring here."""
        return Incoming(self.state, name, uuid, generation)

    def is_mirror_promotion_pending(self, name: VmName) -> bool:
        """Return whether a mirror of this VM is not ready on this node, but should be soon."""
        return mirror_access.is_awaiting_promotion(self.state, name)

    def overcommit_refusal(self, name: VmName, uuid: str = "") -> str:
        """Return why `[vms] tolerate` forbids a user to start this VM with libvirt, or ''. The answer takes a search."""
        return tolerance.reason_not_to_start(self.state, name, uuid)

    def outlook_for_clients(self, now: Instant, before: Outlook) -> Outlook:
        """Return the cluster state as client programs see it. `before` is the result of the previous call."""
        return outlook_for_clients(self.state, now, before)

    def nodes_and_votes(self) -> Roster:
        """Return nodes, votes and quorum."""
        return build_roster(self.state)

    def config_file_states(self) -> Files:
        """Return the state of this node's corosync.conf and of the corosync.conf that is in force in the cluster."""
        return config_file_state(self.state)

    def shared_settings_reports(self) -> tuple[ConfigId, dict[NodeId, SettingsReport]]:
        """Return the version of the shared settings in force, and the reports of this node and of the other members."""
        s = self.state
        reports = {node: each for node, each in s.shared.reports.items() if node in s.group.present}
        return shared_settings.current_version(s), reports | {s.me: SettingsReport(s.config.shared, s.shared.why)}

    def nodes_in_start_grace(self) -> tuple[NodeId, ...]:
        """Return the nodes whose fencing is postponed because they may still be booting."""
        return tuple(self.state.fencing.awaited)

    def version_and_placements(self) -> tuple[Version, Mapping[VmName, Placed]]:
        """Return the version and the placements of this node's ledger. The result is valid until the core's next step."""
        return self.state.replica.version, self.state.replica.ledger.placements

    def incident_facts(self, now: Instant) -> Situation:
        """Return the facts that begin and end incidents."""
        return current_situation(self.state, now)

    def harmful_link_failures(self, failures: tuple[Failure, ...]) -> dict[Failure, tuple[VmName, ...]]:
        """Return the failed links that the ring, the cloud IP or VMs need, each with the VMs that are cut off."""
        return harmful_failures_with_vms(self.state, failures)

    def unhealthy_database_nodes(self) -> list[NodeId]:
        """Return the nodes whose PostgreSQL server needs an operator."""
        return nodes_needing_operator(self.state)

    def boot_id_of(self, node: NodeId) -> str:
        """Return the id of a node's last known boot; '' if it is unknown."""
        return last_boot_id(self.state, node)

    def vms_lost_with(self, node: NodeId) -> list[VmName]:
        """Return the VMs that should run on a node."""
        return vms_lost_with_node(self.state, node)

    def list_vms(self, selection: Selection, unmanaged: Iterable[tuple[str, str]] = ()) -> Vms:
        """Return the answer to `list_vms`. `unmanaged`: the names of this node's unmanaged VMs, each with the reason."""
        return build_vms_answer(self.state, selection, unmanaged)

    def vm_change_key(self, before: Sources | None) -> Sources:
        """Return a value that is cheap to compare, and that changes with the ledger, the members and their reports."""
        return snapshot_sources(self.state, before)

    def forecast_placements(self, nodes: frozenset[NodeId], drained: bool) -> Forecast:
        """Return where the VMs of these nodes would be placed if the nodes were lost or drained. Raises RequestRefused."""
        return build_forecast(self.state, nodes, drained)

    def failover_survey(self) -> Failover:
        """Return what would prevent a failover after each loss, which outages the VMs survive, and the time of a failover."""
        return {"losses": survey_losses(self.state), "endurance": cluster_endurance(self.state)}

    def layout_snapshot(self) -> tuple[Layout, Bearable, int]:
        """Return the snapshot from which a client judges any losses, and `[vms] tolerate`. Raises RequestRefused."""
        return *tolerance.snapshot_for_loss_search(self.state), self.state.config.vms.tolerate

    def unprotected_vms(self) -> list[Unprotected]:
        """Return the members' running VMs that are not managed."""
        return unprotected.describe_nodes(self.state, self.state.group.present)

    def is_uuid_in_ledger(self, uuid: str) -> bool:
        return uuid in self.state.replica.ledger.names

    def hosts_of_vms(self) -> list[NodeId]:
        """Return the nodes of the nodelist, except those that are known to run no VMs."""
        return [each.id for each in self.state.in_force.nodes if hypervisors.has_hypervisor(self.state, each.id) is not False]

    def nodes_with_known_vms(self) -> list[NodeId]:
        """Return the members whose hypervisor answers."""
        return [node for node in self.state.group.present if self.state.group.peers[node].inventory.complete]

    def nodes_out_of_ring(self) -> list[NodeId]:
        """Return the nodes whose corosync is gone. Without a quorum, it may be this node that is cut off."""
        s = self.state
        return [each.id for each in s.in_force.nodes if s.quorate and each.id not in s.group.ring_nodes]

    def local_networks(self) -> list[LocalNetwork]:
        """Return the networks of VMs that end at the host."""
        return networks.host_local_networks(self.state)

    def preview_recovery(self, nodes: tuple[NodeId, ...], alive: tuple[NodeId, ...], now: Instant) -> lost_majority.Prospect:
        """Return what `recover --without` would do. `alive`: the nodes that answer on a link."""
        return lost_majority.preview_recovery(self.state, nodes, alive, now)

    def mirror_refusal(self, request: MirrorRequest) -> str:
        """Return why the master would refuse a request about a mirror, or ''."""
        return mirror_requests.why_would_be_refused(self.state, request)

    def policy_contradiction(self, request: PolicyRequest, also: Collection[VmName] = ()) -> str:
        """Return why no placement can satisfy this policy, if the VMs `also` get it too; '' if it can be satisfied."""
        return contradictions.why_policy_is_impossible(self.state, request, also)

    def preview_balance(self, most: int) -> Balance:
        """Return what `corolistener balance` would do, or still has to do. Raises RequestRefused."""
        return rules.preview_balance(self.state, most)

    def vms_blocking_shutdown(self, drain: bool) -> list[VmName]:
        """Return the VMs that block a shutdown of this node.

        `drain` is True if there is time to move VMs to other nodes.
        """
        return vms_blocking_shutdown(self.state, drain)
