"""One side of a move from n2 to n3. The test plays the hypervisor, the master and the other side, in any order.

The stories cannot: the simulator's reports are prompt and orderly, so a second guard hides the loss of the first.
"""

from dataclasses import replace

from corolistener.core.machine import Core
from corolistener.core.membership import admission
from corolistener.core.membership.formation import Peer
from corolistener.core.model.config import Cluster, Config, ConfigId, MigrationConfig, VmConfig
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Inventory, OutgoingJob, Pause, Report, VmState
from corolistener.core.model.rows import Placed, Rows, Version
from corolistener.core.model.view import RingId
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import Note, SteerMigration
from corolistener.core.protocol.events import InstanceChanged, Listed, ObservedInstance, Outcome, Result
from corolistener.core.vms import arrivals, inventory, operations, reconciler, start_check
from corolistener.core.vms.transfers import watch

SOURCE = 2
TARGET = 3
NODES = (1, SOURCE, TARGET)
RUNNING = VmState.RUNNING
SUSPENDED = VmState.SUSPENDED
GENERATION = 4
A = Vm("a", 1024, uuid="uuid-of-a")
JOB = OutgoingJob("first")

HOME = Placed(A, SOURCE, GENERATION)
MOVING = replace(HOME, to=TARGET)
ASKED = replace(MOVING, asked=True)
BY_USER = moves.with_job(MOVING, JOB.id)

DONE = Outcome(Result.DONE)
FAILED = Outcome(Result.FAILED, "it has failed")


def observed(state, pause=Pause.OTHER, generation=GENERATION, job=None, vm=A, **more):
    return ObservedInstance(vm, state, generation, pause=pause, job=job, migrating=job is not None, **more)


def report(state, generation=GENERATION, **more):
    return Report(A, state, generation, **more)


class Side:
    """An admitted node with a lease. `found` are the instances that its daemon has found at its start."""

    def __init__(self, me, *found, row=HOME):
        file = ConfigId(1, "sha")
        vms = VmConfig(hypervisor=True, migration=MigrationConfig(watched=True))
        self.core = Core(Config(me, "boot", "run", Cluster(file, "cluster", ()), vms=vms))
        s = self.state = self.core.state
        s.mode = Mode.RUNNING
        s.group.ring = RingId(8, 1)
        s.group.ring_nodes = s.group.members = NODES
        s.group.joined = True
        s.group.peers = {node: Peer("boot", f"run-{node}", file) for node in NODES}
        s.lease.ever_held = True
        s.replica.version = Version(8, 0, 0, "run-1")
        s.replica.open = True
        s.replica.ledger.apply_rows(Rows(known=(admission.own_announcement(s),)))
        self.now = 0
        self.wait(1000)
        self.records(row)
        self.takes(Listed(found))
        self.wait(10_000)

    @property
    def instance(self):
        return self.state.instances.vms["a"]

    @property
    def inventory(self):
        return inventory.current_inventory(self.state)

    def wait(self, ms, heartbeats=True):
        self.now += ms
        if heartbeats:
            self.state.lease.ends = self.now + self.state.lease.duration_ms

    def records(self, row, committed=True):
        """Take the master's next change of the ledger."""
        replica = self.state.replica
        moving = frozenset(replica.ledger.moving)
        replica.version = replica.stored = replace(replica.version, index=replica.version.index + 1)
        replica.ledger.apply_rows(Rows(placed=(row,)))
        replica.changed[row.vm.name] = replica.version.index
        if committed:
            replica.committed = replica.version.index
        arrivals.track_new_incoming_moves(self.state, moving)

    def hears(self, *reports, **more):
        """Take an inventory of the other side, which knows the present row."""
        peers = self.state.group.peers
        other = SOURCE + TARGET - self.state.me
        peers[other] = replace(peers[other], inventory=Inventory(reports, complete=True, at=self.state.replica.version, **more))

    def takes(self, event):
        reconciler.on_hypervisor_event(self.state, event, self.now)

    def sees(self, *details, **more):
        self.takes(InstanceChanged("a", observed(*details, **more)))

    def sees_end(self, by_user=None):
        self.takes(InstanceChanged("a", None, by_user))

    def acts(self):
        """Return the actions of a pass."""
        reconciler.reconcile_instances(self.state, self.now)
        watch.watch_migrations(self.state, self.now)
        return [each for each in self.state.out.take_actions() if not isinstance(each, Note)]

    def does(self, kind):
        """Return the action of this kind in a pass, or None."""
        return next((each for each in self.acts() if isinstance(each, kind)), None)

    def aborts(self):
        return any(isinstance(each, SteerMigration) and each.abort for each in self.acts())

    def finishes(self, action, outcome=DONE):
        assert action is not None
        operations.on_operation_finished(self.state, action.ticket, outcome, self.now)

    def refusal(self, **more):
        """Return the answer to libvirt's hook."""
        return start_check.reason_not_to_start(self.state, "a", self.now, A.uuid, **more)


def source():
    """Return the source, on which the VM runs."""
    side = Side(SOURCE, observed(RUNNING))
    assert not side.acts()
    return side
