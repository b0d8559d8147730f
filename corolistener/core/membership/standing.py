"""This node's record of its last primary view. The record decides whether the node is admitted without the master's verdict."""

from dataclasses import dataclass

from corolistener.core.model.view import Epoch


@dataclass(slots=True)
class Standing:
    """This node's history in the cluster. `epoch`: the last primary view that this node was part of."""

    epoch: Epoch = Epoch()
    lease_expired: bool = False
    """The lease has ended since this node was part of `epoch`."""
    held_resources: bool = False
    """This node still had duties or VMs of the cluster when it had no lease."""
    primary_joined: bool = False
    """`PrimaryViewJoined` was announced for the current view."""

    def hold(self, resources: bool) -> None:
        """Record whether this node has resources of the cluster while it has no lease."""
        self.held_resources = self.held_resources or resources
