"""Defines the few values that lower layers of the core may read from higher layers. All other data is hidden from the lower
layers.

Membership needs these values because a heartbeat acknowledges the stored ledger version, and quorum is checked against
corosync.conf. The ledger and corosync.conf belong to higher layers. All values are read-only, and mypy checks that the objects
of the higher layers provide them (core).
"""

from collections.abc import Mapping, Set
from typing import Protocol

from corolistener.core.membership.waiver import Waiver
from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.core.model.health import DutyHealth, StorageFailure
from corolistener.core.model.later import Later
from corolistener.core.model.rows import Ledger, Version
from corolistener.core.model.vm import Vm
from corolistener.ids import Instant, NodeId, VmName


class ReplicaInput(Protocol):
    """This node's replica of the ledger, and how much of it is stored and committed."""

    @property
    def ledger(self) -> Ledger: ...
    @property
    def version(self) -> Version: ...
    @property
    def stored(self) -> Version: ...
    @property
    def committed(self) -> int: ...
    @property
    def sure(self) -> frozenset[NodeId]: ...
    @property
    def doubt(self) -> str: ...
    @property
    def removed_from(self) -> ConfigId | None: ...
    @property
    def abstains(self) -> bool: ...
    @property
    def without(self) -> tuple[frozenset[NodeId], ...]: ...
    @property
    def overruled(self) -> bool: ...
    @property
    def blank(self) -> bool: ...


class InForceInput(Protocol):
    """The nodelist that the members have agreed on."""

    @property
    def nodes(self) -> tuple[NodeEntry, ...]: ...


class LocalFileInput(Protocol):
    """The corosync.conf on this node's disk."""

    @property
    def file(self) -> ConfigId: ...
    @property
    def cluster(self) -> Cluster: ...
    @property
    def replaced(self) -> int: ...
    @property
    def running(self) -> int: ...


class ArbiterInput(Protocol):
    """What the arbiter on the heartbeat disk has decided for this node."""

    @property
    def won(self) -> frozenset[NodeId]: ...
    @property
    def refusal(self) -> str: ...
    @property
    def beaten(self) -> bool: ...
    @property
    def registered(self) -> bool: ...


class WatchdogInput(Protocol):
    """The values that this node announces about its watchdog."""

    @property
    def timeout_ms(self) -> int: ...
    @property
    def feeds_slowly(self) -> bool: ...
    @property
    def offer(self) -> Later: ...
    @property
    def longest_ms(self) -> int: ...
    @property
    def declared_off(self) -> bool: ...
    @property
    def waiver(self) -> Waiver: ...


class InstanceInput(Protocol):
    """Read-only access to the VM that an instance belongs to."""

    @property
    def vm(self) -> Vm: ...


class InstancesInput(Protocol):
    """The VMs that have an instance or a definition on this node."""

    @property
    def known(self) -> bool: ...
    @property
    def defined(self) -> Mapping[VmName, str]: ...
    @property
    def vms(self) -> Mapping[VmName, InstanceInput]: ...
    @property
    def running(self) -> int | None: ...


class ElectedInput(Protocol):
    """The master, and the first master since the cluster started."""

    @property
    def master(self) -> NodeId | None: ...
    @property
    def first(self) -> NodeId: ...


class HoldersInput(Protocol):
    """The nodes that may still run the service."""

    @property
    def possible(self) -> Set[NodeId]: ...
    @property
    def unattended(self) -> Set[NodeId]: ...


class StoragesInput(Protocol):
    """The shared storages that have failed on this node."""

    @property
    def failed(self) -> tuple[StorageFailure, ...]: ...


class DepartureInput(Protocol):
    """Since when this node moves its VMs off, or shuts them down, in order to leave."""

    @property
    def emptying(self) -> Instant | None: ...


class RoleInput(Protocol):
    """Whether this node acts as master, and the deadlines for its graceful leave and for the stop of its service."""

    @property
    def acting(self) -> bool: ...
    @property
    def kill_at(self) -> Instant | None: ...
    @property
    def farewell_at(self) -> Instant | None: ...


class DutiesInput(Protocol):
    """This node's progress in taking the duties of a master."""

    @property
    def nothing_held(self) -> bool: ...
    @property
    def service_stopped(self) -> bool: ...
    @property
    def service_fails(self) -> bool: ...
    @property
    def report(self) -> tuple[DutyHealth, ...]: ...
    def is_first_attempt_over(self, addressed: bool) -> bool: ...
