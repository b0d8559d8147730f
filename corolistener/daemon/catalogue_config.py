"""The log catalogue entries (daemon/catalogue) for corosync.conf and the settings."""

from corolistener.daemon.catalogue_entry import ERROR, INFO, WARNING, Entry

CONFIG: dict[str, Entry] = {
    "config-behind": Entry(
        WARNING,
        "Another node has a newer corosync.conf than this one.",
        "Run `corolistener config pull`.",
        fields=("version", "newest", "node", "why"),
    ),
    "config-committed": Entry(INFO, "A version of corosync.conf has taken effect.", fields=("version", "sha")),
    "config-differs": Entry(
        WARNING,
        "The corosync.conf on this node differs from the version that the cluster uses.",
        "`corolistener config diff` shows the differences. To apply a manual edit, run `corolistener config push`.",
        fields=("version", "agreed", "why"),
    ),
    "config-edit-replaced": Entry(
        WARNING,
        "A configuration change has overwritten a manual edit of corosync.conf.",
        "The field `kept` gives the path of a copy of the edited file.",
        fields=("kept",),
    ),
    "config-not-stored": Entry(
        WARNING,
        "A version of corosync.conf cannot be stored on this node.",
        "Check the disk and the file permissions on this node.",
        fields=("node", "version", "why"),
    ),
    "config-offered": Entry(
        INFO, "A new version of corosync.conf is offered to the members.", fields=("version", "sha", "cause")
    ),
    "config-outvoted": Entry(
        WARNING,
        "corosync reloaded a corosync.conf that only this node had. The file was replaced by the file of the listed nodes.",
        "The field `kept` gives the path of a copy of the old file. To change all nodes, run `corolistener config push`.",
        fields=("nodes", "kept", "corosync"),
    ),
    "config-pull-unavailable": Entry(
        WARNING,
        "Other nodes cannot fetch corosync.conf from this node.",
        "Free the port, or choose another one in `[cluster] pull_port`, on all nodes.",
        fields=("why",),
    ),
    "config-rollback": Entry(
        WARNING,
        "The last change to corosync.conf may have caused the loss of a node or of quorum, so it is rolled back.",
        "`corolistener config log` shows the change that was rolled back. An added node is kept even if quorum is lost.",
        fields=("version", "to", "lost", "reason"),
    ),
    "config-stored": Entry(INFO, "A version of corosync.conf is stored on this node.", fields=("version", "sha")),
    "config-withdrawn": Entry(
        WARNING,
        "A proposed version of corosync.conf was withdrawn.",
        "The log entry shows which node could not accept it. Fix that node and try again.",
        fields=("version", "why"),
    ),
    "settings": Entry(INFO, "The current settings, or a warning about them.", fields=("lease_ms", "cloud")),
    "settings-differ": Entry(
        WARNING,
        "Another member has different values for settings that must match on all members.",
        "Make them equal on all nodes (`config pull --from NODE --settings`), and reload the daemons.",
        fields=("node", "why"),
    ),
    "settings-kept": Entry(
        ERROR,
        "The new settings are invalid, so the old settings stay in effect.",
        "Run `corolistener check`, then reload again.",
        fields=("why",),
    ),
    "settings-need-restart": Entry(
        WARNING,
        "Changes in these sections of the settings take effect when the daemon restarts.",
        "Run `systemctl restart corolistener` when convenient. The restart affects nothing else.",
        fields=("tables",),
    ),
    "settings-not-kept": Entry(
        WARNING,
        "The backup copy of the last valid settings cannot be written to the state directory.",
        "Free up space on the disk of the state directory.",
        fields=("why",),
    ),
    "settings-unusable": Entry(
        ERROR,
        "The settings cannot be used, for the reason shown. The daemon uses the last valid settings.",
        "Run `corolistener check`, then reload or restart the daemon.",
        fields=("using", "why"),
    ),
    "settings-warning": Entry(
        WARNING,
        "The settings contain a key that has no effect, or will be an error in a later version.",
        "Remove or correct the key.",
        fields=("why",),
    ),
}
