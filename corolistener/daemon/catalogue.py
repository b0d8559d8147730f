"""The catalogue of log lines: the severity, meaning and remedy of each code.

The severity of a line, docs/log.md and the manual page corolistener-log(7) all come from here (daemon/log_pages)."""

from corolistener.daemon.catalogue_clients import CLIENTS
from corolistener.daemon.catalogue_cman import CMAN
from corolistener.daemon.catalogue_entry import CRITICAL, ERROR, INFO, WARNING, Entry
from corolistener.daemon.catalogue_history import HISTORY
from corolistener.daemon.catalogue_vms import VMS

CATALOGUE: dict[str, Entry] = {
    **HISTORY,
    **CLIENTS,
    **CMAN,
    **VMS,
    "absent": Entry(
        WARNING,
        "The daemon of a member of the ring has not spoken: the view is formed without it.",
        "`systemctl status corolistener` on that node.",
    ),
    "address-appeared": Entry(
        WARNING, "Another program has put the cloud IP on this node: it is removed.", "Take it out of the network settings."
    ),
    "address-conflict": Entry(
        WARNING, "Another machine answers for the cloud IP.", "Give the machine with that MAC address another IP address."
    ),
    "address-dropped": Entry(INFO, "The cloud IP is off its device."),
    "address-held": Entry(INFO, "The cloud IP is on its device, and announced."),
    "address-lost": Entry(
        WARNING, "Another program has removed the cloud IP: it is put back.", "Find that program: a script or network manager."
    ),
    "admitted": Entry(INFO, "The master has admitted a node that was disallowed."),
    "adopted": Entry(INFO, "What a former process of this node held is held further."),
    "bad-message": Entry(
        WARNING,
        "A message of another node cannot be understood.",
        "Upgrade the older of the two nodes. If they are equal, another program is in the group.",
    ),
    "broken": Entry(
        CRITICAL,
        "This node decides nothing any more; the journal was saved.",
        "Report it with the journal, then restart the daemon.",
    ),
    "bug": Entry(ERROR, "An error in this program.", "Report it with the trace in the line."),
    "closing": Entry(
        WARNING, "Something could not be closed in time at the end.", "Nothing; tell us if it comes again and again."
    ),
    "config-behind": Entry(WARNING, "Another node has a newer corosync.conf than this one.", "`corolistener config pull`."),
    "config-committed": Entry(INFO, "A version of corosync.conf is in force."),
    "config-differs": Entry(
        WARNING,
        "The corosync.conf of this node is not the one in force.",
        "`corolistener config diff` shows how. If somebody has edited it: `corolistener config push` puts it into force.",
    ),
    "config-edit-replaced": Entry(WARNING, "A change has replaced an edit of corosync.conf.", "The file `kept` has the edit."),
    "config-not-stored": Entry(
        WARNING,
        "A version of corosync.conf cannot be stored on this node.",
        "Look at the disk and the rights of the file on this node.",
    ),
    "config-offered": Entry(INFO, "A new version of corosync.conf is offered to the members."),
    "config-pull-unavailable": Entry(
        WARNING,
        "Other nodes cannot fetch corosync.conf from this one.",
        "Free the port, or choose another one in `[cluster] pull_port`, on all nodes.",
    ),
    "config-rollback": Entry(
        WARNING,
        "The last change of corosync.conf may have cost a node or the quorum, so it is undone.",
        "`corolistener config log` shows the change that was taken back.",
    ),
    "config-stored": Entry(INFO, "A version of corosync.conf is stored on this node."),
    "config-withdrawn": Entry(
        WARNING, "A version of corosync.conf is taken back.", "The line says who could not take it; mend that, and ask again."
    ),
    "control-bad-frame": Entry(
        WARNING, "Something on the control socket was no request.", "Find the program with the pid or uid in the line."
    ),
    "control-error": Entry(ERROR, "A request has met an error in this program.", "Report it with the line."),
    "control-full": Entry(
        WARNING,
        "Too many programs ask this daemon at once, so one was turned away.",
        "Find the program with the pid or uid in the line.",
    ),
    "control-slow": Entry(
        WARNING,
        "A program does not read its answers, events or messages: its connection is ended.",
        "Find the program with the pid or uid in the line.",
    ),
    "corosync-connected": Entry(INFO, "The connection to corosync stands."),
    "corosync-disconnected": Entry(WARNING, "corosync has closed the connection.", "`systemctl status corosync`."),
    "corosync-foreign": Entry(
        WARNING,
        "corosync here runs in another cluster than the file's: nothing may run here until it is restarted.",
        "Type what the line says, mostly `systemctl restart corosync`.",
    ),
    "corosync-lost": Entry(
        WARNING, "The connection to corosync is lost.", "`systemctl status corosync`: VMs here are suspended until it runs."
    ),
    "corosync-started": Entry(INFO, "This node starts its corosync again, which it had stopped."),
    "corosync-stopped": Entry(
        ERROR,
        "This node does not hear all of these members, so no ring would last with it: it stops its corosync.",
        "Repair the network between the nodes that `link-missing` names. Then corosync starts by itself.",
    ),
    "corosync-unreachable": Entry(WARNING, "corosync cannot be reached.", "`systemctl status corosync`."),
    "daemon-gone": Entry(
        WARNING,
        "The daemon of a node has gone, and its node is still in the ring.",
        "If it does not come back within seconds: `systemctl status corolistener` on that node.",
    ),
    "database-discarded": Entry(
        WARNING,
        "This node's PostgreSQL server had transactions that the new primary never received. They are lost.",
        "Nothing under synchronous replication: no client got a confirmation. Else repeat the last changes in the manager.",
    ),
    "database-does-not-follow": Entry(
        WARNING,
        "The PostgreSQL server of this node is no standby of the master's yet. It is tried again.",
        "Nothing while a new master waits for a proof. Else mend what the line names.",
    ),
    "database-follows": Entry(INFO, "The PostgreSQL server of this node is a standby of the master's."),
    "database-taken": Entry(INFO, "The database is taken into use."),
    "disallowed": Entry(
        WARNING,
        "A node is back with state that the cluster has gone on without: it may not act until the master admits it.",
        "Nothing, if `admitted` follows. Else `corolistener status` says what is still outdated there.",
    ),
    "effect-failed": Entry(
        ERROR,
        "Something that was to be done has failed, for this reason; it is tried again.",
        "Mend what the line names; it is tried again.",
    ),
    "eligible": Entry(INFO, "A node can become master again."),
    "emptying": Entry(INFO, "This node is shut down: its VMs are moved or stopped first."),
    "ended": Entry(
        CRITICAL, "The daemon ends, for this reason.", "Mend what the line names: `corolistener check` shows all of it at once."
    ),
    "events-lost": Entry(
        WARNING, "Events are missing in the store. The log file has them.", "See `events-not-stored`, which came before."
    ),
    "events-not-stored": Entry(
        WARNING,
        "Events cannot be written to the store now. They wait, and nothing else depends on it.",
        "Correct what the line says: free the disk, remove a damaged file, or look at the database server ([store] url).",
    ),
    "events-stored-again": Entry(INFO, "The store can be written again, with all events that waited."),
    "farewell": Entry(INFO, "This node leaves: it lets go of everything first."),
    "fence-agent-failed": Entry(
        WARNING,
        "A fence agent has failed: the next one is tried, and then the first one again.",
        "Try it with `corolistener fence --test NODE`.",
    ),
    "fence-refused": Entry(
        WARNING,
        "The word of a fence agent is not believed, for this reason.",
        "Try the agent with `corolistener fence --test NODE`.",
    ),
    "fenced": Entry(INFO, "A node has been switched off."),
    "fencing": Entry(INFO, "A fence agent is asked to switch a node off."),
    "held-not-written": Entry(
        WARNING, "What this node may hold cannot be written to the run directory.", "Make room in the run directory."
    ),
    "hook-ran": Entry(INFO, "A hook has ended with this exit status; a negative number is the signal that ended it."),
    "hook-silent": Entry(
        WARNING,
        "A VM was started and libvirt did not call the hook, which refuses starts by hand.",
        "`corolistener hooks install`, then restart libvirtd.",
    ),
    "hypervisor-away": Entry(
        WARNING,
        "libvirt cannot be reached, or does not answer: VMs here are in doubt until it does.",
        "`systemctl status libvirtd virtqemud`.",
    ),
    "hypervisor-connected": Entry(INFO, "The connection to libvirt stands."),
    "ineligible": Entry(INFO, "A node cannot become master, for these reasons."),
    "invariant-broken": Entry(
        ERROR,
        "This program contradicts itself: this node decides nothing any more.",
        "Report it with the journal that the next line names, then restart the daemon.",
    ),
    "lease-ended": Entry(
        WARNING,
        "No quorum has confirmed this node in time: it lets go of everything.",
        "The line before it says why: a lost quorum, corosync, or a ring that stalls.",
    ),
    "lease-gained": Entry(INFO, "A quorum has confirmed this node: it may act."),
    "lease-too-short": Entry(
        ERROR,
        "lease_ms is too short for the timers of corosync; the least that they allow is used.",
        "Take `lease_ms` out of the settings, or set at least what the line says.",
    ),
    "ledger-damaged": Entry(
        ERROR,
        "The ledger on the disk was damaged, or is of another cluster, and is put aside.",
        "Nothing, if the other nodes have the ledger: this one takes it from them.",
    ),
    "ledger-forced-open": Entry(
        WARNING,
        "An operator has ordered to open the ledger with what the members here remember.",
        "Compare `corolistener vm list` with what really runs.",
    ),
    "ledger-not-stored": Entry(
        ERROR, "The ledger cannot be written to the disk of this node.", "Make room on the disk of the state directory."
    ),
    "ledger-open": Entry(INFO, "The ledger of the cluster is open, with this version."),
    "ledger-waits": Entry(
        ERROR,
        "The ledger is not opened, because the members that remember it are no majority.",
        "Start the nodes that the line names. If they are lost for good: `corolistener recover --ledger`.",
    ),
    "ledger-went-back": Entry(
        ERROR,
        "The ledger of a node was restored, copied or taken back: the node is no witness.",
        "Nothing, if the others have the ledger. Do not restore the state directory of a node from a backup.",
    ),
    "left": Entry(
        WARNING,
        "A node has left the group.",
        "If nobody has switched that node off: look at its power, its links and its corosync.",
    ),
    "lock-released": Entry(INFO, "A lock file of VMmanager is removed."),
    "lock-taken": Entry(INFO, "A lock file of VMmanager is taken."),
    "link-missing": Entry(
        ERROR,
        "Two nodes do not hear each other, but a third hears both: corosync can form no lasting ring of all three.",
        "Repair the network between the two: cable, switch port, VLAN or firewall.",
    ),
    "locks-cleared": Entry(
        WARNING,
        "Lock files of an earlier boot, or of somebody else, were in the way.",
        "If VMmanager made them by itself, tell it to leave `.lock.vmmgr.*` alone.",
    ),
    "log": Entry(
        ERROR, "The log file cannot be opened.", "Look at the path and its rights; the journal has every line meanwhile."
    ),
    "managed-not-written": Entry(
        ERROR,
        "The list for libvirt's hook cannot be written.",
        "Make room in the run directory. Until then libvirt's hook refuses nothing by name.",
    ),
    "master": Entry(INFO, "This node is the master."),
    "no-master": Entry(
        WARNING, "No member can be master.", "`corolistener status` says for each member why it cannot be master."
    ),
    "no-real-time-priority": Entry(
        WARNING,
        "The daemon has no real-time priority, so a busy machine delays it.",
        "Start the daemon with the unit that came with it.",
    ),
    "node-awaited": Entry(INFO, "No member has seen this node since the cluster started: its fence agents wait for it."),
    "node-dismissed": Entry(INFO, "A node that was removed from corosync.conf does not count among all votes any more."),
    "node-maintenance": Entry(INFO, "A node is in maintenance: it is given no VMs."),
    "node-killed": Entry(
        WARNING,
        "corosync was ended on a member that cannot put its VMs in order.",
        "Look at libvirt on that node: it did not let outdated VMs be destroyed.",
    ),
    "node-readmitted": Entry(INFO, "A node is given VMs again."),
    "panic": Entry(
        ERROR,
        "The cluster is in panic: it decides nothing about VMs.",
        "Compare what runs with `corolistener vm list`, then `corolistener recover`.",
    ),
    "phase": Entry(INFO, "The master has reached this step of its work."),
    "planted": Entry(
        ERROR,
        "Something under a name that the daemon writes to was not made by it: it is not used.",
        "Remove it, and find out who could write there.",
    ),
    "power-on-failed": Entry(WARNING, "A node that was fenced could not be switched on again.", "Switch the node on yourself."),
    "powered-on": Entry(INFO, "A node that was fenced was switched on again."),
    "proof-missing": Entry(
        WARNING,
        "It is not proven that a lost node runs nothing: its VMs are not started elsewhere yet.",
        "If that node is off: `corolistener fence --confirm NODE`. Else switch it off, or bring it back.",
    ),
    "proven": Entry(INFO, "It is proven that a lost node runs nothing."),
    "quorum-gained": Entry(INFO, "The nodes of the ring are a quorum."),
    "quorum-lost": Entry(
        WARNING,
        "The nodes of the ring are no quorum: nothing of the cluster may run here.",
        "Look at the links and the other nodes: `corosync-quorumtool`. VMs go on when a quorum is there again.",
    ),
    "quorum-not-enough": Entry(
        WARNING,
        "corosync says quorate, but these nodes have no majority of all votes: nothing may run here.",
        "`corolistener check` says which option of corosync.conf claims too much. Take it out, or bring back more nodes.",
    ),
    "recovered": Entry(INFO, "An operator has ended the panic."),
    "replication-off-master": Entry(
        WARNING,
        "The master has no replica of the database.",
        "Bring back a node with a replica, or set up the replication on this one.",
    ),
    "request": Entry(INFO, "An operator has asked for this."),
    "ring": Entry(INFO, "corosync has formed a ring of these nodes."),
    "ring-moves": Entry(INFO, "The ring brings messages again."),
    "ring-stalled": Entry(
        WARNING,
        "The ring does not bring back what this node says: corosync, or a path that carries no large packets.",
        "Look for a switch or a VPN that carries only small packets, and for a host whose corosync has no processor time.",
    ),
    "role": Entry(INFO, "The role of this node has changed."),
    "second-process": Entry(
        WARNING,
        "Another process of a node is in the daemons' group: it does not count as its daemon.",
        "End the second program that has joined the group `corolistener` on that node.",
    ),
    "service-killed": Entry(
        WARNING,
        "The service did not stop within its time: everything that belongs to it is killed.",
        "Give the service more time in `[service] timeout_s`, or find out why it did not stop.",
    ),
    "service-started": Entry(INFO, "The service runs."),
    "service-status-unknown": Entry(
        ERROR, "The hook cannot say whether the service runs.", "Try the hook by hand: `vmmgr_hooks/service status`."
    ),
    "service-stopped": Entry(INFO, "The service has stopped."),
    "service-waits": Entry(INFO, "The service is not started yet, because the former master may still serve."),
    "service-waits-for-proof": Entry(
        WARNING,
        "The former master has no daemon and may still serve: only a proof lets the service start.",
        "Start the daemon on that node, or make sure that it is off: `corolistener fence --confirm NODE`.",
    ),
    "settings": Entry(INFO, "The settings in force, or a warning about them."),
    "settings-differ": Entry(
        WARNING,
        "Another member runs with other settings that members rely on from each other.",
        "Make them equal on all nodes (`config pull --from NODE --settings`), and reload the daemons.",
    ),
    "settings-kept": Entry(
        ERROR, "The new settings cannot be used, so the old ones stay.", "`corolistener check`, then reload again."
    ),
    "settings-need-restart": Entry(
        WARNING,
        "These tables count from the next start of the daemon.",
        "`systemctl restart corolistener` when it suits: nothing else notices.",
    ),
    "settings-not-kept": Entry(
        WARNING,
        "The settings cannot be written to the state directory as the last good ones.",
        "Make room on the disk of the state directory.",
    ),
    "settings-unusable": Entry(
        ERROR,
        "The settings cannot be used, for this reason: the daemon runs with the last good ones.",
        "`corolistener check`, then reload or restart the daemon.",
    ),
    "settings-warning": Entry(
        WARNING,
        "The settings hold something that has no effect, or will be an error in a later version.",
        "Take the key out, or correct it.",
    ),
    "start-waits": Entry(
        WARNING,
        "The daemon cannot work yet, for this reason, and waits. It has released what a former process held.",
        "If it does not come by itself: `corolistener check`.",
    ),
    "started": Entry(INFO, "The daemon has started."),
    "state-directory-mended": Entry(
        WARNING, "Others could look into the state directory; now they cannot.", "Find out who changed its rights."
    ),
    "stopped": Entry(INFO, "The daemon has stopped."),
    "unable": Entry(
        WARNING,
        "A node cannot hold what a master holds, for this reason.",
        "Mend what the line names on that node; until then another one takes over.",
    ),
    "vacated": Entry(INFO, "The daemon of a node has ended for good, and what it held is let go."),
    "view": Entry(INFO, "The members have agreed on a view: who is here, in the order of their ranks."),
    "vms-uri-kept": Entry(
        ERROR,
        "The settings name no hypervisor, and this node has VMs in the ledger: the last uri is used.",
        "Set `[vms] uri` again; to take the node out of the cluster's care, drain it first.",
    ),
    "vms-uri-not-kept": Entry(
        WARNING,
        "The uri of the hypervisor could not be written into the state directory.",
        "Make room on the disk of the state directory.",
    ),
    "vms-wait": Entry(
        WARNING,
        "These VMs do not run, (unkept) start on no other node, or (unplaced) are not adopted yet. Told every minute.",
        "`corolistener vm show NAME` says for each what it waits for.",
    ),
    "votes-recounted": Entry(
        WARNING,
        "corosync has lost count of votes after a reload, and is told to count again.",
        "Nothing. Change corosync.conf with `corolistener config` only, then files never differ while it is reloaded.",
    ),
    "watchdog": Entry(INFO, "The state of the watchdog has changed."),
    "watchdog-missing": Entry(
        ERROR, "A watchdog is required, and there is none.", "`modprobe softdog`, or name the device in `[fencing] watchdog`."
    ),
    "watchdog-starves": Entry(
        ERROR,
        "The watchdog is not fed: it resets this node, because VMs may run here that may not.",
        "Nothing can be done from here: this node restarts.",
    ),
    "watchdog-weak": Entry(
        WARNING,
        "What this node measures is no proof to the others, because it may stand still: see weak_watchdogs.",
        "Give the node a hardware watchdog, or read about `weak_watchdogs` in corolistener.toml(5).",
    ),
}


def severity_of(code: str) -> int:
    """Return the severity of a code. A code that is not in the catalogue is a bug, and is logged as an error."""
    return CATALOGUE[code].severity if code in CATALOGUE else ERROR
