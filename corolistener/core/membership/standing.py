"""Records this node's last primary view. The record determines whether the master must readmit the node when it rejoins."""

from dataclasses import dataclass

from corolistener.core.model.view import Epoch


@dataclass(slots=True)
class Standing:
    """This node's history in the cluster. `epoch`: the last primary view that this node was part of."""

    epoch: Epoch = Epoch()
    lease_expired: bool = False
    """True if this node's lease has expired after the node's last primary view (`epoch`)."""
    held_resources: bool = False
    """True if this node still held master duties or managed VMs while it had no lease."""
    primary_joined: bool = False
    """True if `PrimaryViewJoined` has already been reported for the current view."""
    left_behind: int = 0
    """How many views this daemon has joined after the cluster had continued without it."""
    aside: bool = False
    """True while this node sends no Hello, because it waits to be fenced (core/vms/self_fencing)."""
    compared: bool = False
    """True once this process has compared the instances that it found with a committed ledger."""
    asks_quarantine: bool = False
    """True from finding an outdated instance in that comparison until a view is formed from a Hello that says so."""
    volunteered: bool = False
    """True if this node has asked for its quarantine while it was admitted, and has kept its lease and its view since.

    No proof about the node can exist then, so the lease still feeds the watchdog. Otherwise a destroy of the former process
    that hangs would reset the host, because no suspension is confirmed beside it.
    """

    def record_comparison(self, outdated: bool) -> None:
        """Record whether this process has inherited the reason for a quarantine."""
        self.compared = True
        self.asks_quarantine = outdated
        self.volunteered = outdated

    def record_admission(self) -> None:
        self.volunteered = False

    def set_out_of_view(self, aside: bool) -> None:
        """Record whether this node stays out of the view."""
        self.aside = aside

    def record_held_resources(self, resources: bool) -> None:
        """Record whether this node holds master duties or managed VMs while it has no lease."""
        self.held_resources = self.held_resources or resources
