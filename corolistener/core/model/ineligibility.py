"""The reasons why a node takes no VMs, each with a code for programs and a text for people."""

from enum import StrEnum


class Closed(StrEnum):
    """The values of `why` in the answer about a node. core/placement/eligibility decides which applies."""

    LEFT = "left"
    NO_QUORUM = "no-quorum"
    MAINTENANCE = "maintenance"
    DISALLOWED = "disallowed"
    DISK_LOST = "disk-lost"
    STATE_DISK = "state-disk"
    HYPERVISOR_SILENT = "hypervisor-silent"
    NO_WATCHDOG = "no-watchdog"
    UNREPORTED = "unreported"
    SETTINGS = "settings"


WORDS: dict[str, str] = {
    Closed.LEFT: "it is not here",
    Closed.NO_QUORUM: "this node has no quorum",
    Closed.MAINTENANCE: "in maintenance",
    Closed.DISALLOWED: "it was cut off while the cluster continued",
    Closed.DISK_LOST: "it has lost the heartbeat disk, which other nodes reach",
    Closed.STATE_DISK: "it cannot write to its state directory",
    Closed.HYPERVISOR_SILENT: "its libvirt does not answer",
    Closed.NO_WATCHDOG: "it has no usable watchdog, and its settings require one",
    Closed.UNREPORTED: "it has not reported its memory and its VMs yet",
    Closed.SETTINGS: "its settings name no hypervisor",
}
REMEDIES: dict[str, str] = {
    Closed.DISK_LOST: "repair its path to the disk",
    Closed.STATE_DISK: "free up space there, or repair the file system",
    Closed.HYPERVISOR_SILENT: "run `systemctl restart libvirtd` there (virtqemud with modular daemons), which stops no VM",
    Closed.NO_WATCHDOG: "repair what `corolistener check` names there, then run `systemctl restart corolistener`",
}
"""For each reason that is a fault of the node, what an operator does about it."""
