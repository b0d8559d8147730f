"""The log catalogue entries (daemon/catalogue) for the commands that replace cman_tool."""

from logging import DEBUG

from corolistener.daemon.catalogue_entry import INFO, WARNING, Entry

CMAN: dict[str, Entry] = {
    "event-published": Entry(
        DEBUG, "An event was sent to local programs. Logged only after `corolistener debug daemon debug`.", fields=("event",)
    ),
    "node-removed": Entry(
        INFO, "An operator has terminated corosync on another node with `corolistener kill`.", fields=("node", "why")
    ),
    "shutdown-agreed": Entry(
        INFO, "The vote on the shutdown of this node has passed, or was overruled.", fields=("overruled",)
    ),
    "shutdown-asked": Entry(
        INFO, "A shutdown of this node was requested, and local programs vote on it.", fields=("forced", "removed")
    ),
    "shutdown-cancelled": Entry(
        WARNING,
        "The shutdown of this node was cancelled.",
        "Stop the program named in the log entry, or run `corolistener leave --force`.",
        fields=("why",),
    ),
    "step": Entry(
        DEBUG,
        "The core has handled the event shown, with these actions. Logged only after `corolistener debug core debug`.",
        fields=("at_ms", "event", "actions"),
    ),
}
