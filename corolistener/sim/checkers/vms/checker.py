"""Safety rules about VMs and the ledger, checked across nodes against the true state of hypervisors and disks.

Each method checks a rule of safety.md, "The argument". An action that a user takes by hand is not a violation, but the cluster
must correct the result within `BY_HAND_MS`.
"""

from dataclasses import replace

from corolistener.core.ledger import replication
from corolistener.core.membership import waiver
from corolistener.core.model.last_seen import LastSeen
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import Inventory, InventoryChange
from corolistener.core.model.rows import RINGS, Ledger, Placed, Rows, Version, is_same_term
from corolistener.core.protocol.actions import FeedWatchdog, Fence, FreeDisks, ResumeVm, StartVm, StopVm, TicketedAction, Until
from corolistener.core.protocol.messages import Append, Farewell, Hello, Message, OpenLedger, Recover, Term
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId, VmName
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.health import controls_vms
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.checkers.vms import belongings, changes, identity, volumes, witness
from corolistener.sim.checkers.vms.disarmed import Exemptions
from corolistener.sim.checkers.vms.ends import check_no_start_after_user_stop
from corolistener.sim.checkers.vms.leaving import check_farewell_keeps_quorum, check_farewell_leaves_no_lock
from corolistener.sim.checkers.vms.lineage import Lineage
from corolistener.sim.machine.executions import Interval
from corolistener.sim.machine.instances import original_name_of
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.vm_jobs import fault_name_of, vm_name_of
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon

BY_HAND_MS = 5000
NEWS_MS = 1000
"""The maximum time in ms from a hypervisor event to the daemon's reaction."""
SLACK_MS = 100
FEW = 12
SELDOM = 16
"""In clusters with more than FEW nodes, the checker fully compares the ledgers only every SELDOM versions, to save time."""


class VmChecker(VmRule):
    """Checks a simulated cluster with VMs. `wrong` holds the first violation, which the next `check_cluster` returns."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.wrong: str | None = None
        self.lease_until: dict[NodeId, int] = {}
        self.unleased: dict[NodeId, int] = {}
        self.history: dict[Version, Rows] = {Version(): Rows()}
        self.met: set[Version] = set()
        self.lineage = Lineage()
        self.versions: dict[NodeId, tuple[object, Version]] = {}
        self.suspect: dict[Version, tuple[Append, str]] = {}
        """Invalid ledger changes that a master has proposed, each with its violation, by the version that they would create."""
        self.top = Version()
        self.copies = belongings.Copies()
        self.orders: dict[object, list[Version]] = {}
        """For the last `recover --without` in each ring, the versions on the disks of the nodes that it does not name."""
        self.opening: dict[str, tuple[Version, list[Version]]] = {}
        """For each daemon that has sent the term of such an order: the term's base, and those versions."""
        self.recoveries: dict[Version, list[Version]] = {}
        """Those versions for each such term that has begun, until it is committed."""
        self.sure: dict[NodeId, int] = {}
        """For each node, the time since which its ledger has been open and the ledger's term has been stored by a majority.
        Before that time, the node cannot detect that a VM was started by hand."""
        self.vague: dict[tuple[VmName, NodeId], int] = {}
        """For each duplicate instance (VM, node), the last time at which the node could not stop the instance because the VM's
        ledger row was not committed."""
        self.looked = LastSeen()
        self.exemptions = Exemptions()
        self.unmanaged_at: dict[tuple[NodeId, VmName], int] = {}
        """The last time at which each instance was unmanaged for a valid reason."""
        self.waived_at: dict[NodeId, int] = {}
        """The last time at which each node fed a watchdog on which no other node could rely."""

    def record_violation(self, why: str | None) -> None:
        if self.wrong is None:
            self.wrong = why

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Check all rules that can be violated at any time."""
        self._check_vms_run_once()
        self._check_vms_run_under_lease()
        for node, daemon in self.world.daemons.items():
            self._check_version_has_one_content(node, daemon)
        moment = self.world.heap.now, *(each.pump.core.state.replica.committed for each in self.world.daemons.values())
        if self.looked.update_if_changed(moment):
            for node, daemon in self.world.daemons.items():
                self._check_commits_are_kept(node, daemon.pump.core.state)
                self.record_violation(self.copies.track_and_check_ledger(self.vm_world, daemon.pump.core.state))
        return self.wrong

    # -- where VMs are running

    def _check_vms_run_once(self) -> None:
        """Check that no VM runs on two nodes at the same time."""
        for name in self.vm_world.executions.twice:
            where = self.vm_world.executions.now[name].values()
            lawful = [each for each in where if not each.rogue and not self._is_misplaced_manual_start(each)]
            if len(lawful) > 1:
                self.record_violation(f"{name} runs on nodes {', '.join(str(each.node) for each in where)}")
            for each in where:
                if each in lawful:
                    continue
                if self.records.health.is_in_working_majority(each.node) and self.vm_world.newest().panic is None:
                    self.records.allowances.record_use(Allowance.SECOND_INSTANCE, each.node, name)
                sure = max(self._duplicate_detectable_since(name, each), self.sure.get(each.node, self.world.heap.now))
                if each.rogue and self.world.heap.now > sure + BY_HAND_MS:
                    how = "started by hand" if each.by_hand else "left by a migration or a false proof"
                    self.record_violation(f"{name}, {how} on node {each.node}, still runs there beside its other instance")

    def _is_misplaced_manual_start(self, each: Interval) -> bool:
        """Return whether a user started this instance as a duplicate, on a node other than the VM's assigned node."""
        if not each.by_hand or each.vm not in self.vm_world.users.doubled:
            return False
        instance = identity.instance_of(self.vm_world, each.node, each.vm)
        row = self.vm_world.newest().row_of(instance.vm) if instance is not None else None
        return row is not None and each.node not in row.holders

    def _duplicate_detectable_since(self, name: VmName, each: Interval) -> int:
        """Return the time since which the cluster has been able to detect that this instance is a duplicate.

        If the ledger places the VM elsewhere, only the daemon on this instance's node must be working. Otherwise the daemons on
        the nodes of all instances must be working. During a panic no VM is added to the ledger, so duplicates of a VM without a
        ledger row cannot be detected.
        """
        daemon = self.world.daemons.get(each.node)
        ledger = daemon.pump.core.state.replica.ledger if daemon is not None else Ledger()
        row = ledger.placements.get(name)
        if row is None and ledger.panic is not None:
            self.vague[name, each.node] = self.world.heap.now
            return self.world.heap.now
        if daemon is not None and not self._is_row_durable(daemon.pump.core.state, name):
            self.vague[name, each.node] = self.world.heap.now
        others = () if row is not None and each.node not in row.holders else self.vm_world.executions.now[name].values()
        return max(self.vague.get((name, each.node), 0), *map(self._stoppable_since, (each, *others)))

    def _stoppable_since(self, each: Interval) -> int:
        """Return the time since which the node's daemon has been able to stop this instance, or now if it is still unable."""
        node = each.node
        now = self.world.heap.now
        daemon = self.world.daemons.get(node)
        hypervisor = self.vm_world.nodes[node].hypervisor
        if daemon is None or not daemon.responsive or hypervisor.listener is None or hypervisor.frozen:
            return now
        if any(fault_name_of(job.action) in ("vm-suspend", "vm-stop") for job in hypervisor.jobs.get(each.vm, ())):
            return now
        if any(fault.startswith(("vm-suspend", "vm-stop")) for fault in self.world.machines[node].hung):
            return now
        able = max(each.since, self.records.back.get(node, 0), hypervisor.able_at)
        s = daemon.pump.core.state
        if s.mode in (Mode.ADOPTING, Mode.RUNNING) and not s.lease.ever_held and s.adopt_until is not None:
            able = max(able, self._simulated_time_of(node, s.adopt_until))
        return able

    def _simulated_time_of(self, node: NodeId, instant: Instant) -> int:
        """Return the simulated time at which a node's clock shows `instant`."""
        return (instant - self.world.offset[node]) * 1_000_000 // (1_000_000 + self.world.drift[node])

    def _check_vms_run_under_lease(self) -> None:
        """Check that a VM stops running within grace_ms after its node's lease has expired. If the VM cannot be suspended, the
        watchdog must reset the node."""
        now = self.world.heap.now
        for node, daemon in self.world.daemons.items():
            ends = daemon.pump.core.state.lease.ends
            if ends is not None:
                self.records.leased[node] = daemon
                until = self.lease_until[node] = max(self.lease_until.get(node, 0), self._simulated_time_of(node, ends))
                if until > now:
                    self.unleased.pop(node, None)
                    continue
            self.unleased.setdefault(node, now)
        for node in self.vm_world.nodes:
            if (held_until := self._held_until(node)) > now:
                self.lease_until[node] = max(self.lease_until.get(node, 0), held_until)
                self.unleased.pop(node, None)
        suspects = {node for node in self.vm_world.nodes if self.lease_until.get(node, 0) <= now or node in self.unleased}
        for node in sorted(suspects):
            for each in self.vm_world.executions.running_on(node):
                if self._needs_no_lease(each):
                    self.unmanaged_at[node, each.vm] = now
                    continue
                self._check_stopped_in_time(each)

    def _held_until(self, node: NodeId) -> int:
        """Return the end of a node's hold, which counts as a lease for the VMs that run."""
        until = self.records.health.holds.hold_ends_at(node)
        return self._simulated_time_of(node, until) if until else 0

    def _check_stopped_in_time(self, each: Interval) -> None:
        """Check that the daemon or the watchdog stops a managed VM in time if the VM's node has no lease."""
        node = each.node
        now = self.world.heap.now
        timing = self.world.options.timing
        watchdog = self.vm_world.nodes[node].watchdog
        managed_since = self.unmanaged_at.get((node, each.vm), 0)
        since = max(self.lease_until.get(node, 0), each.since, watchdog.armed_at, managed_since)
        over = since + SLACK_MS  # the deadline leaves neither the grace nor the margin to the core
        true = not Allowance.CLOCK_STOOD.covers(self.world.machines[node].suspended)
        starved = max(over, self.waived_at.get(node, 0) + SLACK_MS)
        if true and watchdog.armed and watchdog.works and now > starved + watchdog.timeout_ms:
            self.record_violation(f"{each.vm} runs on node {node} without a lease, and the watchdog does not reset the node")
        daemon = self.world.daemons.get(node)
        if daemon is not None and daemon.responsive and controls_vms(self.world, node):
            self.records.allowances.record_use(Allowance.NO_LEASE, node, each.vm)
        able = max(self._stoppable_since(each), self.unleased.get(node, 0), managed_since)
        if now > able + timing.grace_ms + NEWS_MS + SLACK_MS:
            self.record_violation(f"{each.vm} runs on node {node} without a lease and is not suspended")

    def _needs_no_lease(self, each: Interval) -> bool:
        where = self.vm_world, each.node, each.vm
        disarmed = self.exemptions.is_exempt(self.top, each)
        return (
            Allowance.DISARMED.covers(disarmed)
            or Allowance.NOT_ADOPTED.covers(self.is_unknown_to_cluster(each))
            or Allowance.UNMANAGED.covers(identity.is_rightly_unmanaged(*where))
            or Allowance.MISSED_ADOPTION.covers(identity.has_missed_adoption(*where))
        )

    def is_unknown_to_cluster(self, each: Interval) -> bool:
        """Return whether this VM may run without a lease. It may if no other node would start the VM (safety rule 13).

        All of the following must hold:
        - The instance has no generation label.
        - The VM has never been in a ledger. For a VM started by hand, only the current ledger of its node is checked.
        - The node has never reported the VM, or the daemon on its node has never held a lease.
        """
        instance = identity.instance_of(self.vm_world, each.node, each.vm)
        daemon = self.world.daemons.get(each.node)
        if instance is None or instance.generation:
            return False
        mine = daemon.pump.core.state.replica.ledger if daemon is not None else self.world.machines[each.node].memory.ledger
        named = mine.row_of(instance.vm) is not None if each.by_hand else each.vm in self.records.placed
        blind = each.node in self.vm_world.blind  # a daemon without a configured hypervisor reports no VMs
        untold = blind or (each.node, each.vm) not in self.records.spoken
        return not named and (daemon is None or untold or self.records.leased.get(each.node) is not daemon)

    # -- actions

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> None:
        """Check an action before an external system receives it."""
        self.record_violation(volumes.check_volume_activation(self.vm_world, machine.id, action))
        self.record_violation(self.copies.check_start_has_newest_state(self.vm_world, machine.id, action))
        self.record_violation(identity.check_namesake_untouched(self.vm_world, machine.id, action))
        self.record_violation(identity.check_manual_start_survives(self.vm_world, self.records.health, machine.id, action))
        match action:
            case StartVm() | ResumeVm():
                self.record_violation(check_no_start_after_user_stop(self.world, self.vm_world, machine.id, action))
                self.record_violation(changes.check_definition_is_current(self.vm_world, machine.id, action))
                self.record_violation(changes.check_memory_is_current(self.vm_world, machine.id, action))
                self._check_former_holders_stopped(machine.id, vm_name_of(action), type(action).__name__)
                self._check_placement_committed(machine.id, vm_name_of(action), type(action).__name__)
            case FreeDisks(held=held):
                self.record_violation(volumes.check_freed_nodes_are_proven(self.vm_world, machine.id, action))
                for _, vm in held:
                    self._check_former_holders_stopped(machine.id, vm.name, "FreeDisks")
                    self._check_placement_committed(machine.id, vm.name, "FreeDisks")
            case Fence(node=node):
                self.record_violation(witness.check_fence_held_back(self.vm_world, node))
            case StopVm(name=name) if self._was_never_managed(machine.id, name):
                self.record_violation(f"node {machine.id} destroys {name}, which no ledger has ever named")
            case FeedWatchdog(until=Until(not_after=not_after)):
                ends = self.world.daemons[machine.id].pump.core.state.lease.ends
                if ends is None or not_after > ends:
                    self.record_violation(f"node {machine.id} feeds its watchdog for longer than its lease lasts")
            case FeedWatchdog(until=None) if Allowance.WATCHDOG_WAIVED.covers(not self._is_watchdog_relied_on(machine.id)):
                self.waived_at[machine.id] = self.world.heap.now
            case FeedWatchdog(until=None) if not Allowance.JUST_RESUMED.covers(machine.id in self.records.away):
                self._check_feed_without_lease(machine)

    def _check_feed_without_lease(self, machine: Machine) -> None:
        if self.world.heap.now < self._held_until(machine.id) + SLACK_MS:
            return
        for each in self.vm_world.executions.running_on(machine.id):
            if self._needs_no_lease(each):
                continue
            told = max(
                each.since,
                self.records.back.get(machine.id, 0),
                self._known_by_label_since(each),
                self.vm_world.nodes[machine.id].hypervisor.able_at,
            )
            if machine.id not in self.records.away and self.world.heap.now > told + NEWS_MS:
                self.record_violation(f"node {machine.id} feeds its watchdog without a lease while {each.vm} runs there")

    def _is_watchdog_relied_on(self, node: NodeId) -> bool:
        """Return whether the timeout of this node's watchdog can be a proof: not with two_node, nor if its row has none."""
        s = self.world.daemons[node].pump.core.state
        row = s.replica.ledger.known.get(node)
        return s.quorum.exclusive and (row is None or waiver.waiver_step_of(row) is waiver.Waiver.NONE)

    def _known_by_label_since(self, each: Interval) -> int:
        """Return when the label was written, if nothing else tells the node's daemon that the VM is managed; otherwise 0."""
        instance = identity.instance_of(self.vm_world, each.node, each.vm)
        ledger = self.world.daemons[each.node].pump.core.state.replica.ledger
        return instance.adopted_at if instance is not None and ledger.row_of(instance.vm) is None else 0

    def _was_never_managed(self, node: NodeId, name: VmName) -> bool:
        """Return whether the instance exists and its VM has never been in any ledger."""
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        return (
            instance is not None
            and original_name_of(instance.vm) not in self.records.placed
            and self.vm_world.newest().row_of(instance.vm) is None
        )

    def check_vm_created(self, node: NodeId, action: StartVm) -> None:
        """Check that the daemon creates each instance in the suspended state. This lets the daemon check its lease again before
        the VM runs. Instances that were started by hand have no generation label and are ignored."""
        name = action.vm.name
        instance = self.vm_world.nodes[node].hypervisor.instances.get(action.vm.name)
        runs = self.vm_world.executions.now.get(original_name_of(action.vm), {}).get(node)
        ours = instance is not None and instance.generation == action.generation
        if ours and runs is not None and runs.since == self.world.heap.now:
            self.record_violation(f"{name} was created running on node {node}")

    def _check_former_holders_stopped(self, node: NodeId, name: VmName, what: str) -> None:
        """Before a VM starts, check that no other node runs the VM or is about to resume it. The cluster must ensure this with
        a proof, for every node that had the VM before, that the VM has stopped there."""
        row = self.world.daemons[node].pump.core.state.replica.ledger.placements.get(name)
        for other, each in self.vm_world.executions.now.get(original_name_of(row.vm) if row is not None else name, {}).items():
            if other != node and not each.rogue and not self._is_misplaced_manual_start(each):
                self.record_violation(f"{what}({name}) on node {node} while it runs on node {other}")
        for other, at in self.vm_world.nodes.items():
            resumes = [job for job in at.hypervisor.jobs.get(name, ()) if isinstance(job.action, ResumeVm)]
            if other != node and resumes and not at.hypervisor.is_isolated(name):
                self.record_violation(f"{what}({name}) on node {node} while it is being resumed on node {other}")

    def _check_placement_committed(self, node: NodeId, name: VmName, what: str) -> None:
        """Check that a node starts a VM only if the VM is placed on that node, and the placement is on the disks of a majority.
        Exception: the node may resume an instance that its user made unmanaged, or whose name belongs to another VM."""
        s = self.world.daemons[node].pump.core.state
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        ledger = s.replica.ledger
        row = ledger.row_of(instance.vm) if instance is not None else ledger.placements.get(name)
        unmanaged = name in self.vm_world.users.let_go or (node, name) in self.vm_world.users.hidden
        strange = unmanaged or name in ledger.placements  # unmanaged, or a name conflict
        if row is None and instance is not None and strange and what == ResumeVm.__name__:
            return
        if row is None or node not in row.holders:
            self.record_violation(f"{what}({name}) on node {node}, where it is not placed")
            return
        name = row.vm.name  # the ledger may still have the VM's former name
        if not self._is_row_durable(s, name):
            disks = self._disks_with_version(_version_of_last_change(s, name))
            self.record_violation(f"{what}({name}) on node {node} by a placement that is on the disks of {disks} only")

    def check_message_sent(self, node: NodeId, message: Message) -> None:
        """Check a message that a daemon sends to the group."""
        match message:
            case Inventory():
                self.records.spoken |= {(node, original_name_of(each.vm)) for each in message.instances}
            case Hello() | InventoryChange():
                self.records.spoken |= {(node, original_name_of(each.vm)) for each in message.inventory.instances}
            case Farewell():
                self.record_violation(
                    check_farewell_leaves_no_lock(self.world, node) or check_farewell_keeps_quorum(self.world, node)
                )
            case Term():
                self._record_and_check_new_term(node, message)
            case Recover():
                self.orders[message.ring] = [m.memory.version for n, m in self.world.machines.items() if n not in message.nodes]
            case _ if Allowance.LEDGER_FORCED.covers(isinstance(message, OpenLedger)):
                self.top = Version()
            case _:
                pass

    def check_message_decided(self, node: NodeId, message: Message) -> None:
        """Check a ledger change that a master proposes: a VM that should run must not be dropped, and a VM must be placed only
        on a node that can run it.

        The check uses the current state, but a violation is reported only if the change takes effect. A daemon that resumes
        from a pause just before its lease ends may propose changes for a ring that no longer exists. Such proposals are
        harmless, because all nodes reject them.
        """
        if not isinstance(message, Append):
            return
        s = self.world.daemons[node].pump.core.state
        wrong, self.wrong = self.wrong, None
        self._check_proposed_change(s, node, message)
        if self.wrong is not None:
            self.suspect[replace(message.at, index=message.at.index + 1)] = message, self.wrong
        self.wrong = wrong

    def _check_proposed_change(self, s: State, node: NodeId, message: Append) -> None:
        after = Ledger()
        after.apply_rows(s.replica.ledger.all_rows())
        after.apply_rows(message.rows)
        self.record_violation(identity.check_forgotten_rows(self.vm_world, s.replica.ledger, message.rows))
        for row in message.rows.placed:
            before = s.replica.ledger.placements.get(row.vm.name)
            if before is not None:
                self._check_row_change(s, before, row, after)
            else:
                self.record_violation(identity.check_adoption(self.vm_world, row, s.group.present))

    def _check_row_change(self, s: State, before: Placed, row: Placed, after: Ledger) -> None:
        name = row.vm.name
        users = self.vm_world.users
        if before.on and not row.on and row.vm.uuid not in users.ended:
            self.record_violation(users.check_recorded_shutdown(name, before.holders, self.world.heap.now))
        for node in set(before.holders) - set(row.holders):
            self._check_vm_may_leave_node(before, row, node, after)
        for node in sorted(set(row.holders) - set(before.holders)):
            self._check_vm_fits_node(s, row, node, after)

    def _check_vm_may_leave_node(self, before: Placed, row: Placed, node: NodeId, after: Ledger) -> None:
        """Check that a VM is not reassigned while it runs on its old node, or while that node is declared off but still has a
        valid lease."""
        name = row.vm.name
        lag_ms = self.vm_world.nodes[node].hypervisor.lag_ms
        runs = self.vm_world.executions.now.get(original_name_of(before.vm), {}).get(node)
        proof = accounts.current_proof(after, node)
        machine = self.world.machines[node]
        same = proof is not None and machine.powered and proof.boot == f"boot-{node}-{machine.boot}"
        if (
            runs is not None
            and not runs.rogue
            and not self.vm_world.executions.mark_rogue_if_just_started(runs, self.world.heap.now, lag_ms)
        ):
            self.record_violation(f"{name} is moved from node {node} to {row.node} while it runs there")
        daemon = self.world.daemons.get(node)
        leased = daemon is not None and daemon.pump.core.state.lease.is_valid(self.world.clock(node))
        leaving = daemon is not None and daemon.pump.core.state.mode in (Mode.LEAVING, Mode.LEFT)
        if same and leased and not leaving:
            self.record_violation(f"{name} is moved from node {node}, which has a lease, by proof {proof}")

    def _check_vm_fits_node(self, s: State, row: Placed, node: NodeId, after: Ledger) -> None:
        options = self.vm_world.options
        peer = s.group.peers.get(node)
        if node not in s.group.present or peer is None or peer.disallowed:
            self.record_violation(f"{row.vm.name} is placed on node {node}, which is not an admitted member")
        there = [each.vm for each in after.placements.values() if node in each.holders and each.on]
        if sum(vm.memory_kib for vm in there) > options.allowed_vm_memory_kib(node):
            self.record_violation(f"{row.vm.name} is placed on node {node}, which has no memory left for it")
        if options.vm_limit is not None and len(there) > options.vm_limit:
            self.record_violation(f"{row.vm.name} is placed on node {node}, which has too many VMs")
        for group in row.vm.apart:
            if sum(group in vm.apart for vm in there) > 1:
                self.record_violation(f"{row.vm.name} is placed on node {node} together with another of group {group}")

    # -- the ledger

    def _record_and_check_new_term(self, node: NodeId, message: Term) -> None:
        base = message.base
        group = self.world.daemons[node].pump.core.state.group
        if message.proven and group.ring in self.orders:
            self.opening[message.opener] = base, self.orders.pop(group.ring)  # the core chooses its version
            return
        seq = max(base.seq, message.line.seq + RINGS * base.recovery)
        opened = Version(seq, base.term + 1 if base.seq == seq else 0, 0, message.opener)
        if self.lineage.parents.setdefault(opened, base) != base:
            self.record_violation(f"term {opened} continues {self.lineage.parents[opened]} and {base}")
        if message.whole and self.history.get(base, message.rows) != message.rows:
            self.record_violation(f"term {opened} says that version {base} has different content than it really has")

    def _check_version_has_one_content(self, node: NodeId, daemon: Daemon) -> None:
        """Check that ledgers with the same version have the same content on all nodes."""
        kept = daemon.pump.core.state.replica
        if self.versions.get(node) == (daemon, kept.version):
            return
        self.versions[node] = daemon, kept.version
        self.exemptions.record_announcements(kept.version, kept.ledger)
        if kept.version.opener in self.opening and (term := replace(kept.version, index=0)) not in self.lineage.parents:
            self.lineage.parents[term], self.recoveries[term] = self.opening.pop(term.opener)
        if kept.version not in self.met:
            self.met.add(kept.version)
            self.records.placed |= {original_name_of(row.vm) for row in kept.ledger.placements.values()}
        message, why = self.suspect.get(kept.version, (None, ""))
        if message is not None and all(kept.ledger.placements.get(row.vm.name) == row for row in message.rows.placed):
            self.record_violation(why)
        if len(self.world.machines) > FEW and kept.version.index % SELDOM:
            return
        rows = kept.ledger.all_rows()
        if self.history.setdefault(kept.version, rows) != rows:
            self.record_violation(
                f"version {kept.version} has two contents: "
                f"node {node} has {_describe_differences(rows, self.history[kept.version])}"
            )

    def _disks_with_version(self, version: Version) -> list[NodeId]:
        """Return the nodes whose disks have this ledger version or a descendant of it.

        The result includes disks that lost the version in a rollback. This is safe because the cluster does not trust such a
        disk, so every majority of trusted disks still contains the version.
        """
        kept = {node: machine.memory for node, machine in self.world.machines.items()}
        return [
            n
            for n, m in kept.items()
            if self.lineage.descends_from(m.version, version) or (m.was.seq and self.lineage.descends_from(m.was, version))
        ]

    def _is_version_durable(self, version: Version, node: NodeId) -> bool:
        """Return whether the ledger version is stored on nodes with a majority of all votes. The votes may be counted according
        to the corosync.conf of `node`."""
        return accounts.is_durable(self.world, self._disks_with_version(version), node)

    def _is_row_durable(self, s: State, name: VmName) -> bool:
        """Return whether the VM's row in this node's ledger is stored on a majority of the nodes. A majority from before the
        nodelist grew is sufficient."""
        version = _version_of_last_change(s, name)
        return s.replica.open and (self.lineage.descends_from(self.top, version) or self._is_version_durable(version, s.me))

    def _check_commits_are_kept(self, node: NodeId, s: State) -> None:
        """Check that a committed ledger version is on a majority of disks, and that all later commits descend from it."""
        upto = replication.committed_index(s)
        if s.replica.open and (node in self.sure or self._is_version_durable(replace(s.replica.version, index=0), node)):
            self.sure.setdefault(node, self.world.heap.now)
        else:
            self.sure.pop(node, None)
        if upto < 0:
            return
        if upto == self.top.index and is_same_term(s.replica.version, self.top):
            return
        version = replace(s.replica.version, index=upto)
        for each in list(self.recoveries):
            if Allowance.RECOVERY_DROPS_CHANGES.covers(self.lineage.descends_from(version, each)):
                self.top = self._version_recovery_must_keep(self.recoveries.pop(each))
        if self.lineage.descends_from(version, self.top):
            if not self._is_version_durable(version, node):
                self.record_violation(
                    f"node {node} treats version {version} as committed, but only {self._disks_with_version(version)} have it"
                )
            self.top = version
        elif not self.lineage.descends_from(self.top, version):
            self.record_violation(f"version {self.top} was committed and is lost: node {node} has committed {version} instead")

    def _version_recovery_must_keep(self, disks: list[Version]) -> Version:
        """Return the newest committed version that a recovery must keep: only what the named nodes alone had may be lost."""
        terms = self.lineage.version_and_ancestors(self.top)
        versions = (replace(term, index=index) for term in terms for index in range(term.index, -1, -1))
        return next((each for each in versions if any(self.lineage.descends_from(had, each) for had in disks)), Version())


def _version_of_last_change(s: State, name: VmName) -> Version:
    """Return the ledger version in which the VM's row last changed, according to this node's replica."""
    return replace(s.replica.version, index=s.replica.changed.get(name, 0))


def _describe_differences(mine: Rows, other: Rows) -> str:
    """Return a short description of the differences between two ledgers."""
    parts = []
    for name in ("placed", "known", "proven", "panic"):
        one = getattr(mine, name)
        two = getattr(other, name)
        if one != two:
            parts.append(f"{name}: {one} / {two}")
    return "; ".join(parts)
