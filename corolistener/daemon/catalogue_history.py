"""The part of the catalogue of log lines that is about the history. Entries with the severity DEBUG are only in the store."""

from logging import DEBUG

from corolistener.daemon.catalogue_entry import WARNING, Entry

HISTORY: dict[str, Entry] = {
    "action": Entry(DEBUG, "The daemon has decided on this action, for this reason."),
    "cluster-state": Entry(DEBUG, "The quorum, the master or corosync.conf has changed. `why --at` reads this."),
    "events-unprotected": Entry(
        WARNING,
        "Events that are not in the store yet are lost if the daemon is killed.",
        "Make room in the run directory, and restart the daemon.",
    ),
    "incident-loss": Entry(DEBUG, "These nodes are lost, or this node's lease has ended: an incident begins or grows."),
    "incident-over": Entry(DEBUG, "There is a master, and the VMs of the incident run again."),
    "incident-vm": Entry(DEBUG, "A VM was lost with its node, or the incident is over for this VM."),
    "last-words": Entry(
        WARNING,
        "Before this boot, the node was reset, fenced or switched off while it had this problem.",
        "`corolistener incident last` shows what all nodes saw.",
    ),
    "last-words-not-written": Entry(
        WARNING, "The reason for a possible reset cannot be written.", "Make room on the disk of the state directory."
    ),
    "node-state": Entry(DEBUG, "The facts about a node have changed. `why --at` reads this."),
    "vm-chosen": Entry(DEBUG, "The master has chosen a node for a VM, by this rule. `why vm` reads this."),
    "vm-state": Entry(DEBUG, "The facts about a VM have changed. `why --at` reads this."),
}
