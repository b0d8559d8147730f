"""The catalogue of log lines: the severity, meaning, remedy and fields of each code.

The severity of a line and the manual page corolistener-log(7) are both derived from this catalogue
(logs/pages).
"""

import logging
from logging import DEBUG
from typing import NamedTuple

INFO = logging.INFO
WARNING = logging.WARNING
ERROR = logging.ERROR
CRITICAL = logging.CRITICAL


class Entry(NamedTuple):
    """The description of one log code. `severity` is a `logging` level. Every entry above INFO has a `remedy`."""

    severity: int
    meaning: str
    remedy: str = ""
    fields: tuple[str, ...] = ()
    """The names of all fields that a line with this code can have."""


HISTORY: dict[str, Entry] = {
    "action": Entry(
        DEBUG,
        "The daemon has decided on this action, for the reason shown.",
        fields=("action", "vm", "node", "to", "former", "lock", "generation", "version", "reason"),
    ),
    "autostart-waits": Entry(
        INFO,
        "A pool or network of libvirt has autostart, but cannot be started yet. The node keeps trying.",
        fields=("kind", "name", "why"),
    ),
    "autostarted": Entry(
        INFO, "The node has started a pool or network that libvirt had failed to start at boot.", fields=("kind", "name")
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
    "incident-crash": Entry(
        DEBUG,
        "A VM has crashed, and stays down. This starts an incident.",
        fields=("incident", "vm", "node", "silent_ms", "why"),
    ),
    "incident-crash-over": Entry(
        DEBUG, "A VM that has crashed runs again, or no longer needs to.", fields=("incident", "vm", "node", "state", "ms")
    ),
    "incident-failure": Entry(
        DEBUG,
        "A duty, an uplink or a ring link has failed, or the master has handed over. This starts or extends an incident.",
        fields=("incident", "first", "kind", "node", "what", "other", "ms", "duties", "why"),
    ),
    "incident-loss": Entry(
        DEBUG,
        "The listed nodes were lost, or this node's lease expired. This starts or extends an incident.",
        fields=("incident", "first", "leased", "lost", "former", "silent_ms", "ms", "duties", "power"),
    ),
    "incident-manager": Entry(DEBUG, "The manager on a node has begun or ceased to serve.", fields=("node", "serves")),
    "incident-over": Entry(
        DEBUG,
        "The incident is over: the manager serves and the affected VMs run, or the links work again.",
        fields=("incident", "certain", "epoch", "master", "ms"),
    ),
    "incident-vm": Entry(
        DEBUG,
        "A VM went down with its node, or is no longer affected by the incident.",
        fields=("vm", "node", "state", "same_boot"),
    ),
    "last-words": Entry(
        WARNING,
        "This node was reset, fenced or switched off. The entry shows the problem that the node had at that time.",
        "`corolistener incident last` shows what all nodes saw.",
        fields=("at", "warnings", "incident", "why"),
    ),
    "watchdog-reset": Entry(
        WARNING,
        "The watchdog has reset this node before this boot.",
        "`corolistener status` on this node explains the reason, and `corolistener incident last` shows what all nodes saw.",
        fields=("at", "why"),
    ),
    "last-words-not-written": Entry(
        WARNING,
        "The reason for a possible reset of this node, its open incidents or its findings cannot be saved.",
        "Free up space on the disk of the state directory.",
        fields=("why",),
    ),
    "node-state": Entry(DEBUG, "The state of a node has changed. `why --at` uses this entry.", fields=("node", "answer")),
    "vm-chosen": Entry(
        DEBUG,
        "The master has chosen a node for a VM, using the rule shown. `why vm` uses this entry.",
        fields=("vm", "node", "cause", "rule", "joined", "memory_mib", "left_mib", "excluded"),
    ),
    "vm-copy-missing": Entry(
        WARNING,
        "This node cannot fetch the copy of a VM's firmware variables, TPM state and snapshot records. It tries again.",
        "Open the port of `config pull` between the nodes, and make room in the state directory.",
        fields=("vm", "why"),
    ),
    "vm-leftover-cleared": Entry(INFO, "A VM that has moved to another node was undefined on this node.", fields=("vm",)),
    "vm-not-copied": Entry(
        WARNING,
        "A VM's firmware variables, TPM state and snapshot records are not copied now. The VM may be tied to this node.",
        "Remove the cause shown. `corolistener plan --any 1` says whether the VM would fail over.",
        fields=("vm", "why"),
    ),
    "vm-rules-restored": Entry(
        INFO, "A revert or an older definition had dropped a VM's rules. They were written again.", fields=("vm",)
    ),
    "vm-state": Entry(DEBUG, "The state of a VM has changed. `why --at` uses this entry.", fields=("vm", "answer")),
}
"""The entries of the event history. Those with the severity DEBUG go only to the event store."""

CATALOGUE: dict[str, Entry] = {
    **HISTORY,
    "absent": Entry(
        WARNING,
        "The daemon on a node in the ring has not responded, so the view is formed without that node.",
        "Run `systemctl status corolistener` on that node.",
        fields=("node",),
    ),
    "address-appeared": Entry(
        WARNING,
        "Another program added the cloud IP to this node. The daemon removes it.",
        "Remove the cloud IP from the network configuration.",
        fields=("device", "prefix"),
    ),
    "address-conflict": Entry(
        WARNING,
        "Another machine answers for the cloud IP.",
        "Give the machine with that MAC address another IP address.",
        fields=("mac",),
    ),
    "address-dropped": Entry(INFO, "The cloud IP was removed from the network device.", fields=("removed_from", "absent")),
    "address-held": Entry(
        INFO,
        "The cloud IP was added to the network device and announced.",
        fields=("kept", "prefix", "unannounced", "removed_from"),
    ),
    "address-lost": Entry(
        WARNING,
        "Another program has removed the cloud IP. The daemon restores it.",
        "Find the program that removes it, such as a script or a network manager.",
    ),
    "admitted": Entry(INFO, "The master has admitted a node that was disallowed.", fields=("node",)),
    "adopted": Entry(
        INFO,
        "The daemon has taken over everything that the previous daemon process on this node held.",
        fields=("address", "locks", "service"),
    ),
    "bad-message": Entry(
        WARNING,
        "A message from another node cannot be decoded.",
        "Upgrade the node with the older version. If the versions are equal, another program is using the CPG group.",
        fields=("node", "count", "why"),
    ),
    "broken": Entry(
        CRITICAL,
        "This node has stopped making decisions. The journal was saved.",
        "Report the bug and attach the journal, then restart the daemon.",
        fields=("name", "evidence", "journal"),
    ),
    "bug": Entry(
        ERROR,
        "An internal error occurred.",
        "Report the bug and include the traceback from the log entry.",
        fields=("action", "trace", "why"),
    ),
    "check-found": Entry(
        WARNING, "The self-check has found a fault on this node.", "Run `corolistener check` here.", fields=("problem", "why")
    ),
    "check-mended": Entry(INFO, "A finding of the self-check is gone.", fields=("problem", "subject")),
    "closing": Entry(
        WARNING,
        "A cleanup step failed or timed out during shutdown.",
        "No action is needed. Report a bug if this happens repeatedly.",
        fields=("why",),
    ),
    "config-behind": Entry(
        WARNING,
        "Another node has a newer corosync.conf than this one.",
        "The daemon fetches the file. If it cannot, mend what `why` names, and run `corolistener config pull`.",
        fields=("version", "newest", "node", "why"),
    ),
    "config-committed": Entry(INFO, "A version of corosync.conf has taken effect.", fields=("version", "sha")),
    "config-differs": Entry(
        WARNING,
        "The corosync.conf on this node differs from the version that the cluster uses.",
        "`corolistener config diff` shows the differences. To apply a manual edit, run `corolistener config push FILE`.",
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
        "The field `kept` gives the path of a copy of the old file. To change all nodes, run `corolistener config push FILE`.",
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
        "`corolistener config log` shows the change that was rolled back. An added node is kept even if quorum is lost. If the"
        " rollback would cost the quorum, `effect-failed` follows, and the change stays.",
        fields=("version", "to", "lost", "reason"),
    ),
    "config-stored": Entry(INFO, "A version of corosync.conf is stored on this node.", fields=("version", "sha")),
    "config-withdrawn": Entry(
        WARNING,
        "A proposed version of corosync.conf was withdrawn.",
        "The log entry shows which node could not accept it. Fix that node and try again.",
        fields=("version", "why"),
    ),
    "control-bad-frame": Entry(
        WARNING,
        "The control socket received an invalid request.",
        "Find the program with the pid or uid in the log entry.",
        fields=("pid", "uid", "times", "why"),
    ),
    "control-error": Entry(
        ERROR,
        "A request caused an internal error.",
        "Report the bug and include the log entry.",
        fields=("verb", "pid", "uid", "times", "why"),
    ),
    "control-full": Entry(
        WARNING,
        "Too many clients are using the daemon at the same time, so a client was rejected.",
        "Find the program with the pid or uid in the log entry.",
        fields=("uid", "connections", "times", "why"),
    ),
    "control-slow": Entry(
        WARNING,
        "A client was disconnected because it did not read its responses, events or messages.",
        "Find the program with the pid or uid in the log entry.",
        fields=("name", "unread_bytes", "queued", "pid", "uid", "times"),
    ),
    "corosync-connected": Entry(INFO, "The daemon is connected to corosync.", fields=("group",)),
    "corosync-disconnected": Entry(
        WARNING, "corosync has closed the connection.", "Run `systemctl status corosync`.", fields=("why",)
    ),
    "corosync-foreign": Entry(
        WARNING,
        "The running corosync does not match the cluster in corosync.conf. Nothing may run here until corosync restarts.",
        "Run the command shown in the log entry, usually `systemctl restart corosync`.",
        fields=("why",),
    ),
    "corosync-lost": Entry(
        WARNING,
        "The connection to corosync is lost.",
        "Run `systemctl status corosync`. VMs on this node stay suspended until corosync runs again.",
    ),
    "corosync-started": Entry(INFO, "The daemon is starting corosync again, after stopping it earlier."),
    "corosync-stopped": Entry(
        ERROR,
        "This node cannot reach some of the listed members. It stops its corosync, so that the ring stays stable.",
        "Repair the network between the nodes listed in `link-missing`. corosync then starts automatically.",
        fields=("members",),
    ),
    "corosync-unreachable": Entry(WARNING, "corosync cannot be reached.", "Run `systemctl status corosync`.", fields=("why",)),
    "daemon-gone": Entry(
        WARNING,
        "The daemon on a node has left the group, but the node is still in the ring.",
        "If the daemon does not return within seconds, run `systemctl status corolistener` on that node.",
        fields=("node", "reason", "wait_ms"),
    ),
    "database-discarded": Entry(
        WARNING,
        "This node's PostgreSQL server had transactions that the new primary never received. They are lost.",
        "See `corolistener database kept`. With synchronous replication, no confirmed change was lost.",
        fields=("transactions", "bytes"),
    ),
    "database-does-not-follow": Entry(
        WARNING,
        "The PostgreSQL server on this node is not yet a standby of the master's server. The daemon will retry.",
        "This is normal while a new master waits for proof that the old master is down. Otherwise, fix the reported problem.",
        fields=("node", "why"),
    ),
    "database-follows": Entry(
        INFO, "The PostgreSQL server of this node is a standby of the master's server.", fields=("node",)
    ),
    "database-kept": Entry(
        WARNING,
        "This node's copy of the database was replaced. The old data is kept, with this number of commits that only it has.",
        "Recover what you need from it, then remove it: `corolistener database kept`.",
        fields=("path", "transactions"),
    ),
    "database-overruled": Entry(
        WARNING,
        "An operator has accepted a loss, so the best server that answers is promoted although a better one may exist.",
        "When the other nodes return, they keep their data aside: `corolistener database kept`.",
        fields=("by", "why"),
    ),
    "database-taken": Entry(INFO, "This node has taken over the database.", fields=("moved",)),
    "disallowed": Entry(
        WARNING,
        "A node has rejoined with outdated state. It may not act until the master readmits it.",
        "No action is needed if `admitted` follows. Otherwise, `corolistener status` shows what is outdated on that node.",
        fields=("node", "epoch"),
    ),
    "arbiter-cannot-vote": Entry(
        ERROR,
        "corosync refuses the daemon as this node's quorum device. This node has no quorum in half of the cluster.",
        "Stop any other quorum device, such as corosync-qdevice, and restart corosync on this node.",
        fields=("why",),
    ),
    "arbiter-free": Entry(INFO, "The nodes that this node had left out are in sync again. The tie-breaker is ready again."),
    "arbiter-refused": Entry(
        WARNING,
        "The members are half of the cluster, and the heartbeat disk does not give them its vote. They have no quorum.",
        "Bring the other nodes back. If they are off and stay off, run `corolistener recover --without NODE`.",
        fields=("why",),
    ),
    "arbiter-won": Entry(
        INFO,
        "The members are half of the cluster, and have won the heartbeat disk's vote. The other half cannot go on alone.",
        fields=("without",),
    ),
    "armed": Entry(INFO, "An operator has armed the cluster again.", fields=("by",)),
    "disarmed": Entry(
        ERROR,
        "An operator has disarmed the cluster. No VM is protected.",
        "When the work is done, run `corolistener arm`.",
        fields=("by", "reason", "at"),
    ),
    "disk-back": Entry(INFO, "This node can write and read the heartbeat disk again, or its beats are no longer slow."),
    "disk-gone": Entry(
        WARNING,
        "No member can use the heartbeat disk. Nothing is stopped, but the disk proves nothing until it is back.",
        "Check the shared storage. `corolistener disk status` shows the error.",
    ),
    "disk-lost": Entry(
        WARNING,
        "This node cannot write or read the heartbeat disk. If it is cut off now, it cannot answer a poison request.",
        "Check this node's path to the shared storage. `corolistener status` shows whether other nodes reach the disk.",
        fields=("why",),
    ),
    "disk-path-lost": Entry(
        WARNING,
        "The listed members have not reached the heartbeat disk for `[disk] stale_ms`, although other members do.",
        "Repair their paths to the shared storage.",
        fields=("nodes",),
    ),
    "disk-slow": Entry(
        WARNING,
        "A beat on the heartbeat disk takes longer than `limit_ms`. Nothing is moved or stopped, but a ballot takes longer.",
        "Look at the load of the storage. `corolistener check` compares the beat with the lease.",
        fields=("limit_ms",),
    ),
    "disks-freed": Entry(
        INFO, "The storage hook has ended the locks of lost nodes on the disks of VMs that start here.", fields=("nodes", "vms")
    ),
    "disks-not-freed": Entry(
        WARNING,
        "The storage hook has failed to end the locks of lost nodes. Their VMs wait until the storage ends the locks itself.",
        "Mend what `why` names. docs/guide/storage.md has what the shipped hook needs for NFS and for Ceph.",
        fields=("nodes", "why"),
    ),
    "drill-step": Entry(INFO, "The drill of a node has reached this step.", fields=("node", "step")),
    "duty-failed": Entry(
        ERROR,
        "The master's cloud IP, database or service does not work. The master tries to repair it.",
        "Find the cause in `why` and in the log of the service or database.",
        fields=("duty", "why", "failures"),
    ),
    "duty-given-up": Entry(
        ERROR,
        "A duty has failed more often than `[service] max_restarts`. An able node takes over, if there is one.",
        "Fix the cause on this node, then run `corolistener service clear`.",
        fields=("duty", "why", "failures"),
    ),
    "duty-repaired": Entry(
        INFO, "A duty of the master works again, `ms` after its failure was noticed.", fields=("duty", "ms")
    ),
    "duty-unwatched": Entry(
        WARNING,
        "The hook does not report whether the service or database works, so a failure would not be repaired.",
        "Make the hook's `status` (database: `health`) exit with 0 if it works, and with 3 if not.",
        fields=("duty", "why"),
    ),
    "effect-failed": Entry(
        ERROR,
        "An action has failed for the reason shown, and will be retried.",
        "Fix the reported problem. The daemon retries automatically.",
        fields=("action", "again_ms", "result", "why"),
    ),
    "eligible": Entry(INFO, "A node can become master again.", fields=("node",)),
    "emptying": Entry(INFO, "This node is shutting down. Its VMs are moved or stopped first.", fields=("how",)),
    "ended": Entry(
        CRITICAL,
        "The daemon is exiting for the reason shown.",
        "Fix the reported problem. `corolistener check` lists all problems.",
        fields=("why",),
    ),
    "event-published": Entry(
        DEBUG, "An event was sent to local programs. Logged only after `corolistener debug daemon debug`.", fields=("event",)
    ),
    "events-lost": Entry(
        WARNING,
        "Some events are missing from the event store, but are in the log file.",
        "See the earlier `events-not-stored` entry.",
        fields=("events", "why"),
    ),
    "events-not-stored": Entry(
        WARNING,
        "Events cannot be written to the event store now. They are queued, and nothing else is affected.",
        "Fix the reported problem: free disk space, remove a damaged file, or check the database server ([store] url).",
        fields=("why",),
    ),
    "events-stored-again": Entry(INFO, "The event store is writable again, and all queued events were stored."),
    "farewell": Entry(INFO, "This node is leaving the cluster, and first releases everything that it holds.", fields=("node",)),
    "fence-agent-failed": Entry(
        WARNING,
        "A fence agent has failed. The daemon tries the next agent, and starts over if all agents have failed.",
        "Test the agent with `corolistener fence --test NODE`.",
        fields=("node", "why"),
    ),
    "fence-refused": Entry(
        WARNING,
        "A fence agent was cancelled, or its result was not accepted, for the reason shown.",
        "If it has failed, test the agent with `corolistener fence --test NODE`.",
        fields=("node", "why"),
    ),
    "fenced": Entry(INFO, "A node has been switched off.", fields=("node",)),
    "fencing": Entry(INFO, "A fence agent is asked to switch a node off.", fields=("node", "tries")),
    "handed-over": Entry(
        WARNING,
        "This node is unable to be master, and hands over to the node `to`. `duty` is the failed duty, if any.",
        "Fix the reported problem on this node.",
        fields=("duty", "to", "why"),
    ),
    "held-not-written": Entry(
        WARNING,
        "The daemon cannot write the file in the run directory that lists this node's cloud IP, locks and service.",
        "Free up space in the run directory.",
        fields=("why",),
    ),
    "keeper-replaced": Entry(
        INFO,
        "The updated daemon works, so it has restarted the keeper of the former package.",
    ),
    "keeper-outdated": Entry(
        WARNING,
        "The keeper of the new package cannot be started, so that of the former package runs on.",
        "Install a package that works. Until then, do not restart the keeper or reboot the host.",
        fields=("why",),
    ),
    "hook-ran": Entry(
        INFO,
        "A hook has exited with the status shown. For the verb `status`, 3 means that no service runs here. "
        "A negative number is the signal that terminated it.",
        fields=("hook", "verb", "status", "ms", "output"),
    ),
    "hook-silent": Entry(
        WARNING,
        "A VM was started, but libvirt did not call the hook that blocks manual starts.",
        "Run `corolistener hooks install`, then restart libvirtd.",
        fields=("vm",),
    ),
    "hypervisor-away": Entry(
        WARNING,
        "libvirt is unreachable or not responding. The state of the VMs on this node is unknown until it responds.",
        "Run `systemctl status libvirtd`, or `systemctl status virtqemud` with modular daemons.",
        fields=("uri", "why"),
    ),
    "hypervisor-connected": Entry(INFO, "The daemon is connected to libvirt.", fields=("uri", "kind", "vms")),
    "ineligible": Entry(INFO, "A node cannot become master, for the reasons shown.", fields=("node", "why")),
    "invariant-broken": Entry(
        ERROR,
        "An internal consistency check has failed. This node has stopped making decisions.",
        "Report the bug and attach the journal named in the next log entry, then restart the daemon.",
        fields=("evidence", "name"),
    ),
    "lease-ended": Entry(
        WARNING,
        "This node's lease has expired because no quorum renewed it in time. The node releases everything that it holds.",
        "The previous log entry shows the cause: loss of quorum, a corosync problem, or a stalled ring.",
        fields=("reason",),
    ),
    "lease-gained": Entry(INFO, "A quorum has granted this node a lease, so the node may act.", fields=("lease_ms",)),
    "lease-too-short": Entry(
        ERROR,
        "lease_ms is too short for the corosync timers. The minimum allowed value is used instead.",
        "Remove `lease_ms` from the settings, or set it to at least the value in the log entry.",
        fields=("why",),
    ),
    "ledger-damaged": Entry(
        ERROR,
        "The ledger file is damaged or belongs to another cluster, so it was renamed.",
        "No action is needed if the other nodes have the ledger: this node copies it from them.",
        fields=("path", "why"),
    ),
    "ledger-forced-open": Entry(
        WARNING,
        "An operator has forced the ledger open, using only the data of the current members.",
        "Compare `corolistener vm list` with the VMs that are actually running.",
        fields=("by",),
    ),
    "recovered-without": Entry(
        WARNING,
        "An operator has declared these nodes off. The members go on without their votes, and lose what only they had.",
        "Compare `corolistener vm list` with the VMs that you expect. Then repair, replace or remove the nodes.",
        fields=("nodes", "by"),
    ),
    "state-disk-failed": Entry(
        ERROR,
        "The disk of a member's state directory is full or read-only. That node gets no VMs, and a failover may need its disk.",
        "Free up space on that node, or repair its file system.",
        fields=("node", "why"),
    ),
    "ledger-abstains": Entry(
        WARNING,
        "A member cannot store the ledger, so the other half commits without it. Its VMs run on, but it cannot take over.",
        "Repair the state disk of that node.",
        fields=("node",),
    ),
    "ledger-not-stored": Entry(
        ERROR,
        "The ledger cannot be written to the disk of this node.",
        "Free up space on the disk of the state directory.",
        fields=("tries", "why"),
    ),
    "ledger-open": Entry(INFO, "The ledger of the cluster is ready for use, at the version shown.", fields=("version", "vms")),
    "ledger-alone": Entry(
        WARNING,
        "The members go on without these nodes, which have left, are held, or run nothing. The ledger no longer reaches them.",
        "Bring the nodes back, or replace them. Until then, they cannot take over.",
        fields=("without",),
    ),
    "node-in-sync": Entry(INFO, "A node that the members had gone on without has the whole ledger again.", fields=("node",)),
    "ledger-waits": Entry(
        ERROR,
        "The ledger cannot be opened, because another node may have a newer replica than the members.",
        "Start the missing nodes. If they are lost, run the command in the log entry, or `corolistener recover --ledger`.",
        fields=("why",),
    ),
    "ledger-went-back": Entry(
        ERROR,
        "A node's ledger was restored, copied or rolled back, so it is not used to find the last committed change.",
        "No action is needed if other nodes have the ledger. Do not restore the state directory of a node from a backup.",
        fields=("node", "why"),
    ),
    "left": Entry(
        WARNING,
        "A node has left the group.",
        "Unless the node was switched off on purpose, check its power, its network links and corosync.",
        fields=("node", "master"),
    ),
    "link-missing": Entry(
        ERROR,
        "Two nodes cannot reach each other, but a third reaches both. corosync cannot form a stable ring of all three.",
        "Repair the network between the two: cable, switch port, VLAN or firewall.",
        fields=("node", "other", "by"),
    ),
    "lock-released": Entry(INFO, "A VMmanager lock file was removed.", fields=("lock", "removed", "aside", "absent")),
    "lock-taken": Entry(INFO, "A VMmanager lock file was acquired.", fields=("lock", "kept", "aside", "empty")),
    "locks-cleared": Entry(
        WARNING,
        "Lock files from an earlier boot or from another owner were cleared.",
        "If VMmanager created them, configure it not to touch `.lock.vmmgr.*`.",
        fields=("removed", "aside", "failed"),
    ),
    "log": Entry(
        ERROR,
        "The log file cannot be opened.",
        "Check the path and its permissions. Meanwhile, all entries are in the systemd journal.",
        fields=("path", "why"),
    ),
    "managed-not-written": Entry(
        ERROR,
        "The list of managed VMs for the libvirt hook cannot be written.",
        "Free up space in the run directory. Until then libvirt's hook does not block VMs by name.",
        fields=("why",),
    ),
    "master": Entry(INFO, "The node shown is the master.", fields=("node",)),
    "no-master": Entry(
        WARNING, "No member can be master.", "`corolistener status` shows why each member cannot be master.", fields=("ring",)
    ),
    "no-real-time-priority": Entry(
        WARNING,
        "The daemon has no real-time priority, so a busy machine delays it.",
        "Start the daemon with the supplied systemd unit.",
        fields=("why",),
    ),
    "node-armed": Entry(INFO, "This node runs VMs only under its lease again, and uses its watchdog if it has one."),
    "node-disarmed": Entry(INFO, "This node has stood down: it suspends no VM without a lease, and stops its watchdog."),
    "node-awaited": Entry(
        INFO,
        "The node gets time to appear, because the cluster has just started, or its quorum or network was away.",
        fields=("node", "wait_ms"),
    ),
    "node-dismissed": Entry(
        INFO, "A node that was removed from corosync.conf no longer counts toward the total votes.", fields=("node",)
    ),
    "node-killed": Entry(
        WARNING,
        "corosync was terminated on a member that cannot clean up its VMs.",
        "Check libvirt on that node: it failed to destroy outdated VM instances.",
        fields=("node", "vms", "why"),
    ),
    "node-held": Entry(
        ERROR,
        "A node has no working daemon. Its keeper holds its VMs, which run on unattended.",
        "Repair the daemon there. Do not reboot any host or restart corosync. `corolistener fence NODE` gives its VMs up.",
        fields=("node",),
    ),
    "hold-evicted": Entry(
        WARNING,
        "corosync was terminated on a held node, to end its hold. Its watchdog resets it, and its VMs fail over.",
        "Find out why the daemon of that node did not work.",
        fields=("node",),
    ),
    "hold-given-up": Entry(
        WARNING,
        "A VM has stood still for a minute in a move from or to a held node. The master fences that node.",
        "Find out why the daemon of that node did not work.",
        fields=("node", "vms"),
    ),
    "node-maintenance": Entry(INFO, "A node is in maintenance and gets no new VMs.", fields=("node", "drained", "by")),
    "node-readmitted": Entry(INFO, "A node accepts VMs again.", fields=("node", "by")),
    "node-removed": Entry(
        INFO, "An operator has terminated corosync on another node with `corolistener kill`.", fields=("node", "why")
    ),
    "notification-failed": Entry(
        WARNING,
        "A mail or a webhook was not delivered, and a node will try again; or some recipients of a mail were refused.",
        "Correct [notify] or the receiver, and run `corolistener notify test`.",
        fields=("channel", "id", "why"),
    ),
    "notification-given-up": Entry(
        ERROR,
        "A mail or a webhook was not delivered in ten attempts, and is dropped.",
        "Correct [notify] or the receiver, and run `corolistener notify test`. `incident list` shows what you have missed.",
        fields=("channel", "id", "why"),
    ),
    "notification-sent": Entry(INFO, "The mail server or the webhook has accepted a notification.", fields=("channel", "id")),
    "notifications-not-kept": Entry(
        WARNING,
        "The record of sent notifications cannot be written. A restart may repeat some, and `check` may miss a failure.",
        "Free up space in the state directory.",
        fields=("why",),
    ),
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
    "overcommitted": Entry(
        WARNING,
        "A start, a move or a maintenance was accepted, although VMs may then not survive the losses of [vms] tolerate.",
        "Run `corolistener plan --any N` to see the worst case. Stop or move VMs, or add a node.",
        fields=("why", "by"),
    ),
    "panic": Entry(
        ERROR,
        "The cluster is in panic mode and makes no decisions about VMs.",
        "Compare the running VMs with `corolistener vm list`, then run `corolistener recover`.",
        fields=("reason", "at"),
    ),
    "phase": Entry(INFO, "The master has entered the phase shown.", fields=("phase",)),
    "planted": Entry(
        ERROR,
        "The daemon found a file that it did not create at a path that it writes to. The file is not used.",
        "Remove the file, and find out who has write access to the directory.",
        fields=("path", "why"),
    ),
    "ports-bad-packet": Entry(
        WARNING,
        "A packet in the CPG group for client ports cannot be decoded.",
        "`corosync-cpgtool` shows the process that sent it.",
        fields=("node", "pid"),
    ),
    "power-on-failed": Entry(
        WARNING,
        "A node that was fenced could not be switched on again.",
        "Switch the node on yourself.",
        fields=("node", "why"),
    ),
    "powered-on": Entry(INFO, "A node that was fenced was switched on again.", fields=("node", "agent")),
    "poison-answered": Entry(INFO, "This node reports on the heartbeat disk that it runs no VM and no service."),
    "poison-sent": Entry(INFO, "The master asks a lost node through the heartbeat disk to give its VMs up.", fields=("node",)),
    "poisoned": Entry(
        WARNING,
        "The heartbeat disk shows that the cluster goes on without this node. It destroys its VMs, so that they run elsewhere.",
        "Repair this node's network. The node rejoins by itself.",
        fields=("by",),
    ),
    "proof-missing": Entry(
        WARNING,
        "There is no proof yet that a lost node runs nothing. Its VMs are not started elsewhere, and half of a cluster waits.",
        "`corolistener status` says when the proof comes by itself, or else what to do.",
        fields=("node", "vms", "minutes"),
    ),
    "proof-refuted": Entry(
        WARNING,
        "A fence agent or an operator reported a node as off, but the node is back and has not rebooted.",
        "Its VMs may have run on two nodes: check their disks. After proof=agent, check which machine the agent controls.",
        fields=("node", "proof", "by"),
    ),
    "proven": Entry(INFO, "The cluster has proof that nothing is running on a lost node.", fields=("node", "proof", "by")),
    "quorum-gained": Entry(INFO, "The nodes in the ring have quorum.", fields=("ring",)),
    "quorum-lost": Entry(
        WARNING,
        "The nodes in the ring have lost quorum. No cluster workload may run on this node.",
        "Check the links and the other nodes with `corosync-quorumtool`. VMs resume when quorum is restored.",
        fields=("ring",),
    ),
    "quorum-not-enough": Entry(
        WARNING,
        "corosync reports quorum, but these nodes do not have a majority of all votes. Nothing may run on this node.",
        "`corolistener check` shows which corosync.conf option causes this. Remove the option, or bring more nodes online.",
        fields=("ring", "needed", "votes"),
    ),
    "recovered": Entry(INFO, "An operator has ended the panic."),
    "replication-broken": Entry(
        WARNING,
        "The PostgreSQL server of this node does not stream from the primary, or is late.",
        "`corolistener database status` shows the reason, and `corolistener check` on that node tests its setup.",
        fields=("node", "state", "why"),
    ),
    "replication-works": Entry(INFO, "The PostgreSQL server of this node streams from the primary again.", fields=("node",)),
    "replication-off-master": Entry(
        WARNING,
        "The master has no replica of the database.",
        "Bring back a node with a replica, or set up replication on the master.",
        fields=("node",),
    ),
    "request": Entry(
        INFO,
        "An operator has made the request shown. `user` is the person, if not root.",
        fields=(
            *("verb", "uid", "pid", "user"),
            *("vm", "node", "to", "name", "action", "on", "drain", "live", "force", "dry_run", "confirmed"),
        ),
    ),
    "ring": Entry(INFO, "corosync has formed a ring of these nodes.", fields=("ring", "nodes")),
    "ring-link-down": Entry(
        WARNING,
        "One of the ring links to a node is down. The ring, migrations and pulls use another link.",
        "Repair that network before the other link fails too.",
        fields=("node", "link"),
    ),
    "ring-link-up": Entry(INFO, "A ring link to a node works again.", fields=("node", "link")),
    "ring-moves": Entry(INFO, "The ring is delivering messages again.", fields=("ring",)),
    "ring-stalled": Entry(
        WARNING,
        "The ring is not delivering this node's own messages. The cause is corosync, or a link that drops large packets.",
        "Look for a switch or VPN that drops large packets, and for a node on which corosync gets no CPU time.",
        fields=("ring", "since_ms"),
    ),
    "role": Entry(INFO, "The role of this node has changed.", fields=("role", "reason", "ring")),
    "second-process": Entry(
        WARNING,
        "A second process on a node has joined the daemons' CPG group. It is not treated as that node's daemon.",
        "Stop the second program that has joined the group `corolistener` on that node.",
        fields=("node", "pid", "daemon"),
    ),
    "node-too-old": Entry(
        ERROR,
        "The daemon of a node is more than one release behind. It is no member, and its messages are ignored.",
        "Upgrade corolistener on that node. `corolistener status` shows how.",
        fields=("node", "protocol", "oldest"),
    ),
    "keeper-acted": Entry(
        WARNING,
        "The daemon did not renew the deadline of the service in time, so the keeper released the master's duties.",
        "Find out why the daemon was stalled or could not stop the service. The keeper's output is in systemd's journal.",
    ),
    "keeper-missing": Entry(
        ERROR,
        "No keeper would end the service if the daemon failed, so this node cannot be master.",
        "See `journalctl -u corolistener-keeper`, and make sure that the run directory is writable.",
        fields=("why",),
    ),
    "service-killed": Entry(
        WARNING,
        "The service did not stop within the timeout, so all its processes are killed.",
        "Give the service more time in `[service] timeout_s`, or find out why it did not stop.",
        fields=("reason",),
    ),
    "service-started": Entry(INFO, "The service has started."),
    "service-status-unknown": Entry(
        ERROR,
        "The hook cannot determine whether the service is running, or is too slow for a restart of the daemon.",
        "Run the hook manually: `vmmgr_hooks/service status`.",
        fields=("why",),
    ),
    "manager-waits": Entry(
        INFO,
        "The manager relocates VMs when it starts. Its start waits for proof that these lost nodes run nothing, at most `ms`.",
        fields=("nodes", "ms"),
    ),
    "service-stopped": Entry(INFO, "The service has stopped."),
    "service-waits": Entry(
        INFO, "The service is not started yet, because another node may still be running it.", fields=("former", "ms")
    ),
    "service-waits-for-proof": Entry(
        WARNING,
        "The service is not started until there is proof that it has stopped on a node that may have been master.",
        "Start the daemon on that node, or make sure that the node is off and run `corolistener fence --confirm NODE`.",
        fields=("former", "minutes"),
    ),
    "settings": Entry(INFO, "The daemon runs with the lease and the cloud IP shown.", fields=("lease_ms", "cloud")),
    "settings-differ": Entry(
        WARNING,
        "Another member has different values for settings that must match on all members.",
        "Set them with `corolistener settings set KEY=VALUE`, remove them from the nodes' own files, and reload the daemons.",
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
    "shared-settings": Entry(
        INFO,
        "This node now uses this version of the shared settings. If its file was edited by hand, `kept` is the copy.",
        fields=("kept", "version"),
    ),
    "shared-settings-behind": Entry(
        ERROR,
        "This node cannot use the version of the shared settings that is in force. It retries, and fences no node until then.",
        "Fix the reported problem. `corolistener settings edit --file FILE` replaces a version that no node has any more.",
        fields=("version", "why"),
    ),
    "shared-settings-refused": Entry(
        WARNING,
        "A node has objected to a change of the shared settings, so nothing was changed.",
        "Fix the reported problem on that node, and make the change again.",
        fields=("node", "version", "why"),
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
    "start-waits": Entry(
        WARNING,
        "The daemon is waiting to start, for the reason shown. It has released everything that the previous process held.",
        "If the problem persists, run `corolistener check`.",
        fields=("why",),
    ),
    "started": Entry(INFO, "The daemon has started.", fields=("node", "pid", "config_version")),
    "state-directory-mended": Entry(
        WARNING,
        "The state directory was readable by other users. Its permissions were corrected.",
        "Find out who changed the permissions.",
        fields=("path", "why"),
    ),
    "step": Entry(
        DEBUG,
        "The core has handled the event shown, with these actions. Logged only after `corolistener debug core debug`.",
        fields=("at_ms", "event", "actions"),
    ),
    "stopped": Entry(INFO, "The daemon has stopped.", fields=("kept",)),
    "unable": Entry(
        WARNING,
        "A node cannot perform the duties of a master, for the reason shown.",
        "Fix the reported problem on that node. Until then, another node takes over.",
        fields=("node", "why"),
    ),
    "storage-back": Entry(
        INFO, "This node reaches a shared storage again, or a device of a VM no longer fails.", fields=("storage",)
    ),
    "storage-failed": Entry(
        ERROR,
        "A shared storage hangs, fails or is not mounted on this node. The node gets no VMs that need it. Or a disk or network"
        " port of one VM has failed.",
        "Repair the mount or the path. `corolistener status` lists the affected VMs.",
        fields=("storage", "why"),
    ),
    "storage-fencing": Entry(
        ERROR,
        "The processes of VMs do not end, because their storage hangs. This node moves its other VMs away, and is then fenced.",
        "Repair the storage path before the node gets VMs again.",
        fields=("vms",),
    ),
    "storage-full": Entry(
        WARNING,
        "A shared storage has less than 5 % of its space free. Without room, QEMU pauses each guest whose disk must grow.",
        "Make room on the storage. Paused guests go on by themselves.",
        fields=("storage",),
    ),
    "storage-slow": Entry(
        WARNING,
        "A shared storage needs more than 0.5 s for a request on this node. No VM is moved for that.",
        "Look for the load on the storage or on its network, such as a backup.",
        fields=("storage",),
    ),
    "storage-stuck": Entry(
        ERROR,
        "The processes of VMs do not end, because their storage hangs. This node cannot be fenced, for the reason shown.",
        "Repair the storage path, or switch the node off and run `corolistener fence --confirm NODE`.",
        fields=("vms", "why"),
    ),
    "uplink-back": Entry(INFO, "A network device reaches the network again, or was removed.", fields=("device",)),
    "uplink-lost": Entry(
        WARNING,
        "A network device does not reach the network. The cloud IP or VMs on it are cut off.",
        "Check cable and switch port. `corolistener status` lists the affected VMs.",
        fields=("device", "why"),
    ),
    "vacated": Entry(
        INFO, "The daemon on a node has stopped permanently, and everything that it held was released.", fields=("node",)
    ),
    "view": Entry(INFO, "The members have agreed on a view: a list of members, ordered by rank.", fields=("ring", "members")),
    "vm-asked-to-shut-down": Entry(
        INFO, "A VM was asked to shut down, as if its power button was pressed.", fields=("vm", "generation")
    ),
    "vm-autostart-off": Entry(
        INFO, "Autostart was disabled for a VM, because the cluster, not libvirt, decides where the VM starts.", fields=("vm",)
    ),
    "vm-began": Entry(INFO, "libvirt has started a VM on this node: it was booted or restored.", fields=("vm", "how")),
    "vm-bound": Entry(
        WARNING,
        "A VM can be migrated, but no other node can start it: its firmware variables or its TPM state cannot be copied.",
        "Add their place to `[vms] shared_storage`, or keep them in local files, which the cluster copies for QEMU.",
        fields=("vm", "why"),
    ),
    "vm-console-moved": Entry(
        WARNING,
        "A VM's console has another port or address, because its new node lacks the address or uses the port.",
        "`virsh domdisplay NAME` on that node shows both. The definition is unchanged.",
        fields=("vm", "why"),
    ),
    "vm-crashed": Entry(
        WARNING,
        "A VM has stopped unexpectedly.",
        "Check the VM's log in /var/log/libvirt. The VM is restarted up to three times within ten minutes.",
        fields=("vm", "crashes"),
    ),
    "vm-definition-not-kept": Entry(
        WARNING,
        "The definition of a VM cannot be stored, read or sent, so a failover of the VM may fail.",
        "Shorten the definition, or free space on the disk named in the log entry. A lost file is fetched again.",
        fields=("vm", "why"),
    ),
    "vm-definition-replaced": Entry(
        WARNING,
        "A VM last ran on another node, and this node had a different definition of it. The cluster's definition replaces it.",
        "Edit a VM only on its own node. The replaced text is in definitions/vm-NAME in the state directory.",
        fields=("vm", "why"),
    ),
    "vm-definition-restored": Entry(
        WARNING,
        "libvirt has lost the definition of a VM that runs here. The daemon restores the definition.",
        "Find out what removed files from /etc/libvirt/qemu.",
        fields=("vm",),
    ),
    "vm-definition-stays": Entry(
        WARNING,
        "A VM belongs on another node now, and libvirt refuses to remove its definition here, for the reason shown.",
        "Delete the item named in the log entry from this node if it is not needed, then run `virsh undefine NAME`.",
        fields=("vm", "why"),
    ),
    "vm-ended": Entry(INFO, "A VM on this node is off: after a shutdown, destroyed or saved.", fields=("vm", "how")),
    "vm-failed": Entry(
        ERROR,
        "An operation on a VM has failed, for the reason shown. It will be retried.",
        "`corolistener vm show NAME` shows the hypervisor's error message.",
        fields=("vm", "operation", "why"),
    ),
    "vm-forgotten": Entry(
        INFO, "The cluster no longer manages a VM. The log entry shows where it runs.", fields=("vm", "node", "why")
    ),
    "vm-left": Entry(
        WARNING,
        "A user has migrated a VM to a host outside the cluster. The cluster does not start it again.",
        "Migrate it back, or run `corolistener vm forget NAME` and start it only on its new host.",
        fields=("vm",),
    ),
    "vm-left-behind": Entry(
        WARNING,
        "A VM that is not protected has gone down with its host. Nothing starts it.",
        "When the host is back, run `virsh start NAME` there. `corolistener vm dismiss NAME` accepts that it stays down.",
        fields=("vm", "node", "why"),
    ),
    "vm-frozen": Entry(
        WARNING,
        "It is not clear which instance of a VM is the valid one. The cluster changes no instance until an operator decides.",
        "Destroy the wrong instance with `virsh destroy` on its node.",
        fields=("vm", "node", "why"),
    ),
    "vm-given-up": Entry(
        WARNING,
        "This node cannot keep a VM running. Another node tries next.",
        "Fix the reported problem, then run `corolistener vm start NAME`.",
        fields=("vm", "why"),
    ),
    "vm-medium-missing": Entry(
        WARNING,
        "A CD or floppy image is not on this node, so the VM has started here with an empty drive.",
        "Copy the file to this node, or keep it on shared storage; then insert it with `virsh change-media`.",
        fields=("vm", "medium"),
    ),
    "vm-memory-discarded": Entry(
        WARNING,
        "The saved memory of a VM was older than its disks. The memory was discarded, and the VM was booted instead.",
        "No action is needed. Memory saved with `virsh managedsave` can be restored only on the same node.",
        fields=("vm", "why"),
    ),
    "vm-metadata-wrong": Entry(
        WARNING,
        "The corolistener metadata of a VM has an unknown element or value, which is ignored.",
        "`corolistener vm set NAME --priority N` writes correct metadata.",
        fields=("vm", "why"),
    ),
    "vm-migration-aborted": Entry(
        WARNING,
        "This node aborts a live migration, for the reason shown. The VM keeps running here, unless the abort comes too late.",
        "If it does not converge, raise `migrate_bandwidth_mib` or `migrate_downtime_ms`, or use "
        "`corolistener vm relocate NAME`. If it has stalled, check the network and the target's libvirtd.",
        fields=("vm", "to", "why"),
    ),
    "vm-migration-slow": Entry(
        WARNING,
        "A live migration makes no progress, or does not end after an abort. A drain lets other VMs pass.",
        "`corolistener vm migrate NAME --cancel` aborts it. If it does not end, restart the libvirtd that hangs.",
        fields=("vm", "to", "why"),
    ),
    "vm-moved": Entry(INFO, "A VM has moved to another node.", fields=("vm", "node", "generation", "was", "live")),
    "vm-moves": Entry(INFO, "A VM has started moving to another node.", fields=("vm", "node", "to", "live")),
    "vm-not-moved": Entry(
        WARNING,
        "A VM has not moved, for the reason shown. It stays on its node.",
        "`corolistener why vm NAME` shows why no node can take it.",
        fields=("vm", "node", "to", "why"),
    ),
    "vm-not-ours": Entry(INFO, "The cluster does not manage a VM, for the reason shown.", fields=("vm", "why")),
    "vm-not-shut-down": Entry(
        WARNING,
        "A guest has not shut down, for the reason shown. It keeps its power, and its stop, restart or move is given up.",
        "Look at the guest's console. Repeat the command with a longer `--timeout`, or with `--force`, which cuts the power.",
        fields=("vm", "why"),
    ),
    "vm-owed": Entry(
        WARNING,
        "A VM should run and no node can take it, for the reason shown.",
        "Free up capacity on a node, or relax the policy of the VM; `corolistener why vm NAME` shows what is in the way.",
        fields=("vm", "why"),
    ),
    "vm-paused": Entry(
        WARNING,
        "A user or an error has suspended a VM. The field `times` counts the consecutive suspensions.",
        "After an I/O error, free up space on the VM's storage. If a user suspended the VM, run `corolistener vm start NAME`.",
        fields=("vm", "times", "why"),
    ),
    "vm-placed": Entry(INFO, "A VM was assigned to the node shown.", fields=("vm", "node", "was", "generation", "why")),
    "vm-port-reattached": Entry(
        WARNING,
        "A network port of a VM had left its bridge, and was put back. The guest was cut off meanwhile.",
        "Find out what has recreated the bridge or removed the port, such as a restart of the network.",
        fields=("vm", "port", "bridge"),
    ),
    "vm-power-cut": Entry(
        WARNING,
        "A VM is switched off without a shutdown of its guest, for the reason shown. Unsaved data of the guest is lost.",
        "Let the guest obey the power button, or install QEMU's guest agent. For a slow guest, raise `vms.shutdown_timeout_s`.",
        fields=("vm", "why"),
    ),
    "vm-start-refused": Entry(
        WARNING,
        "This node has told libvirt's hook to refuse the start, the restore or the incoming migration of a VM.",
        "Remove the cause that the line names, or use `corolistener vm start NAME` or `corolistener vm migrate NAME`.",
        fields=("vm", "operation", "why"),
    ),
    "vm-start-slow": Entry(
        WARNING,
        "A VM's start has taken a minute. It continues until its process has made no progress for 100 s.",
        "Look at the load of the VM's storage and of this node.",
        fields=("vm",),
    ),
    "vm-image-given-back": Entry(
        WARNING,
        "A running VM's image had gone to root, and belongs to QEMU's user again. On NFS, the guest's writes failed meanwhile.",
        "Check the guest's file systems. libvirt takes an image if a user on any host tries to attach it to a second VM.",
        fields=("vm", "image"),
    ),
    "vm-job-aborted": Entry(
        WARNING,
        "This node had to suspend or destroy a VM, and has aborted a job of libvirt for that, such as a dump or a save.",
        "Discard what the job has written, and repeat it when the VM runs again.",
        fields=("vm", "job", "reason"),
    ),
    "vm-process-ended": Entry(
        WARNING,
        "libvirt lost track of a VM running on this node. The VM's process was terminated, and the VM is restarted.",
        "Find out what removed files from /run/libvirt/qemu.",
        fields=("vm", "pid"),
    ),
    "vm-resumed": Entry(INFO, "A suspended VM was resumed.", fields=("vm", "generation")),
    "vm-rogue": Entry(
        WARNING,
        "A VM runs here, but the cluster has assigned it to another node.",
        "Destroy it here, or move the VM with `corolistener vm migrate NAME`.",
        fields=("vm", "belongs"),
    ),
    "vm-started": Entry(INFO, "A VM has started on this node.", fields=("vm", "generation")),
    "vm-state-kept": Entry(
        INFO, "Outdated state files of a VM were replaced or removed. This archive has them.", fields=("vm", "path")
    ),
    "vm-stays-down": Entry(
        WARNING,
        "A VM that is not protected has crashed. Nothing starts it.",
        "Check the VM's log in /var/log/libvirt. Start it with `virsh start NAME`, or run `corolistener vm dismiss NAME`.",
        fields=("vm", "node", "why"),
    ),
    "vm-stopped": Entry(
        INFO, "The daemon has removed the instance of a VM from this node, also after a migration.", fields=("vm", "generation")
    ),
    "vm-suspended": Entry(INFO, "A VM is suspended.", fields=("vm", "generation")),
    "vms-uri-kept": Entry(
        ERROR,
        "No hypervisor is configured, but the ledger has VMs on this node. The last known URI is used.",
        "Set `[vms] uri` again. To stop managing VMs on this node, drain it first.",
        fields=("uri", "why"),
    ),
    "vms-uri-not-kept": Entry(
        WARNING,
        "The hypervisor URI could not be saved in the state directory.",
        "Free up space on the disk of the state directory.",
        fields=("why",),
    ),
    "vms-wait": Entry(
        WARNING,
        "These VMs are down, cannot start on another node (unkept), or are not managed yet (unplaced). Logged every minute.",
        "`corolistener vm show NAME` shows what a VM is waiting for.",
        fields=("vms", "names", "why"),
    ),
    "volume-awaited": Entry(
        WARNING,
        "A VM does not start, because another node may have one of its volumes active.",
        "End the program that uses the volume on that node. If the node is lost, fence it or confirm that it is off.",
        fields=("vm", "why"),
    ),
    "volume-failed": Entry(
        WARNING,
        "The storage hook has failed to activate, deactivate or list volumes. The daemon tries again.",
        "Run the hook by hand to see the whole error: `storage --help` explains it.",
        fields=("operation", "volume", "why"),
    ),
    "volume-set": Entry(INFO, "A volume of a VM was activated or deactivated on this node.", fields=("operation", "volume")),
    "votes-recounted": Entry(
        WARNING,
        "corosync had a wrong vote count after a reload, so the daemon requested a recount.",
        "No action is needed. Change corosync.conf only with `corolistener config`, so that all files match during a reload.",
        fields=("expected", "needed"),
    ),
    "watchdog": Entry(
        INFO,
        "The state of the watchdog has changed. It is stopped while the node is idle: not master, and without VMs.",
        fields=("mode", "identity", "timeout_ms", "asked_ms", "adopted", "kept", "stoppable", "unused", "idle"),
    ),
    "watchdog-accepted": Entry(
        INFO, "The watchdog is weak, and is accepted as proof because of `weak_watchdogs`.", fields=("why",)
    ),
    "watchdog-missing": Entry(
        ERROR,
        "A watchdog is required, but none was found.",
        "Name its driver in `[fencing] watchdog_module`, or its device in `watchdog_device`.",
        fields=("why",),
    ),
    "isolated": Entry(
        WARNING,
        "This node has no lease, and its VMs could not be suspended. They are halted, and their storage is blocked.",
        "Bring the network back. The VMs continue, unless other nodes have taken one.",
        fields=("vms",),
    ),
    "isolation-ended": Entry(
        INFO,
        "The isolated VMs are still this node's. The block is removed, and they continue.",
    ),
    "isolation-failed": Entry(
        ERROR,
        "An isolation could not be confirmed or ended. It is tried again. Without a lease, the watchdog starves meanwhile.",
        "Mend what `why` names. See docs/guide/fencing.md#isolation.",
        fields=("why",),
    ),
    "isolation-resets": Entry(
        ERROR,
        "This isolated node lets its watchdog reset it, because nothing else discards the pending writes of its VMs.",
        "No action is possible. This node will reboot.",
        fields=("why",),
    ),
    "mirror-alone": Entry(
        WARNING,
        "Only this node's copy of a mirror counts. Its VM cannot fail over until the other copy has caught up.",
        "`corolistener mirror list` shows what the other copy waits for.",
        fields=("mirror", "node"),
    ),
    "mirror-failed": Entry(
        WARNING,
        "DRBD or LVM has refused a step for this node's copy of a mirror.",
        "Remove the cause that the message names. `journalctl -k` has DRBD's reasons.",
        fields=("mirror", "step", "why"),
    ),
    "mirror-frozen": Entry(
        WARNING,
        "DRBD has frozen the writes to a mirror on this node. Its guest runs, but waits for its disk.",
        "If `mirror-thawed` does not follow, `corolistener status` shows what the writes wait for.",
        fields=("mirror",),
    ),
    "mirror-not-verified": Entry(
        WARNING,
        "The scrub of a mirror has broken off.",
        "When both copies are current, run `corolistener mirror verify NAME`. A schedule tries again on the next day.",
        fields=("mirror", "why"),
    ),
    "mirror-overruled": Entry(
        WARNING,
        "An operator has made this node's copy of a mirror the one that counts. It may lack acknowledged writes.",
        "Check the guest's data. After a recovery, the other copy is kept until `corolistener mirror discard NAME --on NODE`.",
        fields=("mirror", "node"),
    ),
    "mirror-paused": Entry(
        WARNING,
        "The resyncs of a mirror keep breaking, so this node keeps the other copy apart for a while.",
        "`corolistener status` names the link. `corolistener mirror repair NAME` ends the pause.",
        fields=("mirror", "pause_s"),
    ),
    "mirror-step": Entry(INFO, "This node has changed its copy of a mirror.", fields=("mirror", "step")),
    "mirror-thawed": Entry(INFO, "A mirror on this node is no longer frozen.", fields=("mirror",)),
    "mirror-unreadable": Entry(
        ERROR,
        "This node's copy of a mirror has unreadable sectors, so the other copy is not rebuilt from it.",
        "`corolistener status` names the sectors, and the way on.",
        fields=("mirror", "sectors"),
    ),
    "mirror-verified": Entry(
        INFO,
        "A scrub has compared the copies of a mirror. They differ in this many bytes. A guest's swap and discards cause some.",
        fields=("mirror", "differing"),
    ),
    "mirror-whole": Entry(INFO, "Both copies of a mirror count again.", fields=("mirror",)),
    "nfs-locks-ended": Entry(
        INFO,
        "The NFS server was told that a lost node has restarted, and has ended that node's locks.",
        fields=("node",),
    ),
    "nfs-locks-stay": Entry(
        WARNING,
        "The NFS server could not be told that a lost node has restarted. Its VMs may wait for the server's lock timeout.",
        "Mend what `why` names. A node that answers a ping keeps its locks on purpose. See docs/guide/storage.md.",
        fields=("node", "why"),
    ),
    "watchdog-starves": Entry(
        ERROR,
        "VMs may be running here without permission, so the daemon has stopped feeding the watchdog. The node will be reset.",
        "No action is possible. This node will reboot.",
        fields=("timeout_ms",),
    ),
    "watchdog-weak": Entry(
        WARNING,
        "The watchdog is not accepted as proof: a virtual or software watchdog can hang together with the node.",
        "Give the node a hardware watchdog, or read about `weak_watchdogs` in corolistener.toml(5).",
        fields=("why",),
    ),
    "watching-paused": Entry(INFO, "An operator has paused the repairs of service and database.", fields=("by",)),
    "watching-resumed": Entry(INFO, "Service and database are repaired again if they fail."),
    "witness-holds": Entry(
        WARNING,
        "VMs of a lost node answer a ping, so its fence agent waits. The node may only be cut off from the ring.",
        "Repair the node or its network. `corolistener fence NODE` fences it at once.",
        fields=("node", "alive", "vm"),
    ),
    "witness-overruled": Entry(
        WARNING,
        "The VM witness has held back a fence for `witness_hold_ms`. The fence agent runs now.",
        "Find out why the node has left the cluster although its VMs ran.",
        fields=("node", "alive", "hold_ms"),
    ),
    "witness-silent": Entry(
        INFO,
        "No VM of a lost node answers a ping, so its fence agent runs. `unknown` counts the VMs that no member could ping.",
        fields=("node", "vms", "unknown", "why"),
    ),
    "xapi-fencing": Entry(
        CRITICAL,
        "This host fences itself: it no longer feeds its watchdog, and stays out of the cluster until it has booted.",
        "After the boot, repair the cause that `why` names.",
        fields=("why",),
    ),
    "xapi-host-dead": Entry(
        INFO, "The host has left the liveset, by this proof. xapi may restart its VMs.", fields=("node", "proof")
    ),
    "xapi-master": Entry(INFO, "The host has the master lock of xapi's pool.", fields=("node",)),
    "xapi-stage": Entry(INFO, "This host has another stage in xapi mode.", fields=("stage", "why")),
    "xapi-state-file-back": Entry(INFO, "This host can use xapi's state file again."),
    "xapi-state-file-lost": Entry(
        WARNING,
        "This host cannot use xapi's state file. No host is fenced for that, but xapi refuses a clean shutdown.",
        "Check the path to the heartbeat SR. If the file is damaged, disable HA and enable it again.",
        fields=("why",),
    ),
    "xapi-unchecked": Entry(
        WARNING,
        "The daemon cannot run the health check or the restart of xapi. It tries again, and does not count this against xapi.",
        "Repair the program of `[xapi] health_check` or `restart`, or free what the host lacks.",
        fields=("path", "why"),
    ),
    "xapi-unhealthy": Entry(
        ERROR,
        "xapi has failed its health check, and is restarted. After XapiRestartAttempts, the host fences itself.",
        "Read xapi's log.",
        fields=("why", "tries"),
    ),
}


def severity_of(code: str) -> int:
    """Return the severity of a code. A code that is not in the catalogue is a bug, and is logged as an error."""
    return CATALOGUE[code].severity if code in CATALOGUE else ERROR
