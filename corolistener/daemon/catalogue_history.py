"""The log catalogue entries for the event history. Entries with the severity DEBUG go only to the event store."""

from logging import DEBUG

from corolistener.daemon.catalogue_entry import WARNING, Entry

HISTORY: dict[str, Entry] = {
    "action": Entry(
        DEBUG,
        "The daemon has decided on this action, for the reason shown.",
        fields=("action", "vm", "node", "to", "former", "lock", "generation", "version", "reason"),
    ),
    "cluster-state": Entry(
        DEBUG, "The quorum, the master or corosync.conf has changed. `why --at` uses this entry.", fields=("epoch", "answer")
    ),
    "events-unprotected": Entry(
        WARNING,
        "Events that are not in the store yet are lost if the daemon is killed.",
        "Free up space in the run directory, and restart the daemon.",
        fields=("why",),
    ),
    "incident-loss": Entry(
        DEBUG,
        "The listed nodes were lost, or this node's lease expired. This starts or extends an incident.",
        fields=("incident", "first", "leased", "lost", "former", "silent_ms"),
    ),
    "incident-over": Entry(
        DEBUG,
        "The incident is over: there is a master, and the affected VMs are running again.",
        fields=("incident", "epoch", "master", "ms"),
    ),
    "incident-vm": Entry(
        DEBUG, "A VM went down with its node, or is no longer affected by the incident.", fields=("vm", "node", "state")
    ),
    "last-words": Entry(
        WARNING,
        "This node was reset, fenced or switched off. The entry shows the problem that the node had at that time.",
        "`corolistener incident last` shows what all nodes saw.",
        fields=("at", "warnings", "incident", "why"),
    ),
    "last-words-not-written": Entry(
        WARNING,
        "The reason for a possible reset of this node cannot be saved.",
        "Free up space on the disk of the state directory.",
        fields=("why",),
    ),
    "node-state": Entry(DEBUG, "The state of a node has changed. `why --at` uses this entry.", fields=("node", "answer")),
    "vm-chosen": Entry(
        DEBUG,
        "The master has chosen a node for a VM, using the rule shown. `why vm` uses this entry.",
        fields=("vm", "node", "cause", "rule", "joined", "memory_mib", "left_mib", "excluded"),
    ),
    "vm-state": Entry(DEBUG, "The state of a VM has changed. `why --at` uses this entry.", fields=("vm", "answer")),
}
