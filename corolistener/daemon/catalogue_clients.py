"""The log catalogue entries (daemon/catalogue) for the services that local programs use."""

from corolistener.daemon.catalogue_entry import INFO, WARNING, Entry

CLIENTS: dict[str, Entry] = {
    "notify-dropped": Entry(
        WARNING,
        "The programs in notify.d are too slow: they have missed events.",
        "Change the programs to run long tasks in the background.",
        fields=("events",),
    ),
    "notify-failed": Entry(
        WARNING,
        "A program in notify.d has failed, took too long, or was not run.",
        "Correct the program, or remove it.",
        fields=("program", "event", "why"),
    ),
    "notify-ran": Entry(INFO, "A program in notify.d has handled an event.", fields=("program", "event", "exit")),
    "ports-bad-packet": Entry(
        WARNING,
        "A packet in the CPG group for client ports cannot be decoded.",
        "`corosync-cpgtool` shows the process that sent it.",
        fields=("node", "pid"),
    ),
}
