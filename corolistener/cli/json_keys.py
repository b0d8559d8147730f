"""Documents the keys of every `--json` output. The daemon's answers to `status`, `vms` and `plan` use the same keys.

cli/json_page generates the manual page corolistener-json(7) from this module. tests/cli/test_json_keys.py checks the keys and
their types against real output.
"""

from corolistener.cli import json_cman
from corolistener.cli.common import render, vm_text
from corolistener.cli.json_types import ARRAY, LINES, OBJECT, Key, Keys, Output
from corolistener.core.placement import obstacles

VERSION, SHA256 = "config_version, the version of the file.", "SHA-256 of the file, in hexadecimal."

ROLLED_BACK: Keys = {
    "version": Key("number", "The version that was rolled back."),
    "to": Key("number", "The version whose content was restored."),
    "lost": Key("array of number", "The nodes whose loss caused the rollback. Empty if quorum was lost."),
    "ms_ago": Key("number", "Time since the rollback, in milliseconds."),
    "done": Key("boolean", "Whether this node has completed the rollback."),
}

STATUS: Keys = {
    "version": Key("string", "Version of the daemon."),
    "protocol": Key("number", "Highest protocol level that this daemon supports."),
    "level": Key("number or null", "Protocol level in use: the highest that all members support. Null without a view."),
    "held_back_by": Key("array of number", "Members that support a lower protocol level than the others. Upgrade them."),
    "uptime_ms": Key("number", "Time since the daemon started, in milliseconds."),
    "cluster": Key("string", "Name of the cluster: totem.cluster_name in corosync.conf."),
    "node": Key("object", "The node that answered the request."),
    "node.id": Key("number", "Id of this node."),
    "node.name": Key("string", "Name of this node, or an empty string."),
    "node.address": Key("string", "Ring address of this node."),
    "role": Key("string", "Role of this node: master, slave, or none without a quorum or a master."),
    "mode": Key("string", "Mode of the daemon.", render.MODE),
    "phase": Key("string", "What a master is doing now.", render.PHASE),
    "acting": Key("boolean", "Whether this node acts as master: it is elected and has a lease."),
    "quorate": Key("boolean", "Whether this part of the cluster has a quorum."),
    "ring": Key("string or null", "Id of corosync's ring, for example 1.8. Null without a ring."),
    "epoch": Key("string or null", "Version number of the last quorate membership (primary view). Null if there was none yet."),
    "master": Key("number or null", "Id of the master. Null if there is none."),
    "waits_for": Key("array of number", "Former masters that may still run the service. This master waits for them."),
    "lease": Key("object", "The lease of this node."),
    "lease.valid": Key("boolean", "Whether the node may act."),
    "lease.ms_left": Key("number", "Time until the lease expires, in milliseconds."),
    "nodes": Key("array of object", "The nodes in the current nodelist, sorted by id."),
    "nodes[].id": Key("number", "Node id."),
    "nodes[].name": Key("string", "Name, or an empty string."),
    "nodes[].ip": Key("string", "Ring address."),
    "nodes[].status": Key("string", "joined: the node is in the corosync ring. left: it is not."),
    "nodes[].role": Key("string", "M: master. S: another member. -: not a member, or there is no quorum."),
    "nodes[].priority": Key("number", "prio in corosync.conf. The eligible member with the highest value is master."),
    "nodes[].replication": Key("boolean or null", "Whether the node has a database replica. Null if not configured."),
    "nodes[].config_version": Key("number or null", "config_version of the node's own file. Null if unknown."),
    "nodes[].member": Key("boolean", "Whether the node's daemon is in the group."),
    "nodes[].eligible": Key("boolean", "Whether the node can be master."),
    "nodes[].why": Key("array of string", "Why the node cannot be master.", render.WHY),
    "nodes[].unable": Key("string or null", "With the code cannot-serve: the reason, as text."),
    "nodes[].fences": Key("array of number or null", "The nodes that this node can fence. Null if unknown."),
    "nodes[].watchdog_ms": Key("number or null", "Timeout of the node's watchdog. 0: it uses no watchdog. Null if unknown."),
    "config": Key("object", "The corosync.conf that is in effect in the cluster."),
    "config.version": Key("number", VERSION),
    "config.sha256": Key("string", SHA256),
    "config.rewriting": Key("string", "Step of the transaction that changes the file.", render.REWRITING),
    "file": Key("object", "This node's own corosync.conf."),
    "file.version": Key("number", VERSION),
    "file.sha256": Key("string", SHA256),
    "address": Key("object or null", "The cloud IP. Null if none is configured."),
    "address.ip": Key("string", "The address."),
    "address.prefix": Key("number", "Prefix length of the cloud IP, in bits."),
    "address.device": Key("string", "The network device for the cloud IP."),
    "address.state": Key("string", "Whether this node holds the cloud IP.", render.STATE),
    "address.appeared": Key(
        "array of object",
        "Devices from which the daemon removed the cloud IP in the last 24 hours, after another program added it.",
    ),
    "address.appeared[].device": Key("string", "The network device."),
    "address.appeared[].times": Key("number", "How many times the cloud IP was added."),
    "address.appeared[].ms_ago": Key("number", "Time since the cloud IP was last added, in milliseconds."),
    "service": Key("object", "The manager service on this node."),
    "service.state": Key("string", "running, stopped or in-doubt."),
    "locks": Key("object", "The lock files on this node. True: the file is known to exist and belongs to the daemon."),
    "locks.service": Key("boolean", "The lock file .lock.vmmgr.service."),
    "locks.relocated": Key("boolean", "The lock file .lock.vmmgr.relocated."),
    "bad_messages": Key("number", "How many messages from other nodes could not be decoded."),
    "ledger": Key("object", "This node's replica of the ledger."),
    "ledger.version": Key("string", "Version of the ledger, for example 8.1.3."),
    "ledger.stored": Key("string", "The version on this node's disk, which survives a loss of power."),
    "ledger.open": Key("boolean", "Whether the members agree on the ledger. It can change only if they do."),
    "ledger.committed": Key("boolean", "Whether a majority has this version on disk."),
    "ledger.stable": Key("boolean", "The same as ledger.committed."),
    "ledger.placements": Key("number", "Number of VM placements in the ledger."),
    "ledger.doubt": Key("string or null", "Why this node's ledger may lack committed changes. Null if it is complete."),
    "ledger.waits": Key("string or null", "Why the ledger cannot be opened for changes yet. Null if nothing prevents it."),
    "ledger.owner": Key("string or null", "Id of the cluster that the ledger belongs to. Null if it was never opened."),
    "owed": Key("array of object", "Lost nodes that may still run VMs."),
    "owed[].node": Key("number", "Id of the lost node."),
    "owed[].vms": Key("number", "Number of VMs on the lost node that should be running."),
    "owed[].proof": Key("string or null", "The proof that the node runs nothing. Null until there is one.", render.PROOF),
    "owed[].agent_waits_ms": Key("number", "Time left before the node's fence agent runs, in milliseconds."),
    "owed[].agent_said": Key("string", "Why a fence agent could not switch the node off. Missing if none has failed."),
    "proven": Key("array of object", "Nodes that are proven to run nothing."),
    "proven[].node": Key("number", "Id of the node."),
    "proven[].proof": Key("string", "The kind of proof.", render.PROOF),
    "foreign": Key(
        "string or null", "Why the running corosync does not match corosync.conf, and what to do. Null if it matches."
    ),
    "unusable": Key("string or null", "Why the settings file cannot be used. The daemon then uses the last good settings."),
    "hook": Key(
        "string or null",
        "called: libvirt calls our hook. silent: libvirt started a VM without calling the hook. Null: not known yet.",
    ),
    "differences": Key("array of object", "Settings of other members that differ from this node's and should be equal."),
    "differences[].node": Key("number", "Id of the other member."),
    "differences[].setting": Key("string", "Table and key of the setting, or `version` if the program versions differ."),
    "differences[].here": Key("string", "The setting's value on this node, or `default` if it is not set."),
    "differences[].there": Key("string", "The setting's value on the other member, or `default` if it is not set."),
    "missing_links": Key(
        "array of object", "Pairs of nodes that cannot reach each other. Reported only while this node has no lease."
    ),
    "missing_links[].node": Key("number", "One of the two nodes."),
    "missing_links[].other": Key("number", "The other node of the pair."),
    "missing_links[].heard_by": Key("number", "A node that can reach both nodes."),
    "corosync_stopped": Key("boolean", "Whether this node has stopped corosync until the other node is reachable again."),
    "rolled_back": Key("object or null", "The last change of corosync.conf that was rolled back. Null after a day."),
    **{f"rolled_back.{name}": key for name, key in ROLLED_BACK.items()},
    "panic": Key("object or null", "The panic that stops all decisions about VMs. Null if there is none."),
    "panic.reason": Key("string", "The reason that was given."),
    "panic.evidence": Key("string", "Details of the reason, or an empty string."),
    "panic.at": Key("string", "When the panic began, in UTC (ISO 8601)."),
}

NODE: Keys = {
    "id": Key("number", "Node id."),
    "name": Key("string", "Name, or an empty string."),
    "here": Key("boolean", "Whether the node's daemon is in the group."),
    "takes": Key("boolean", "Whether the node accepts VMs."),
    "why": Key("string", "Why the node accepts no VMs, or an empty string.", render.CLOSED),
    "memory_mib": Key("number or null", "Memory of the node, in MiB. This key and the next six are null if unknown."),
    "reserved_percent": Key("number or null", "Percentage of memory that is reserved for the node itself."),
    "free_mib": Key("number or null", "Memory that is free for more VMs, in MiB. Negative if the node is overcommitted."),
    "cpus": Key("number or null", "Number of CPUs."),
    "limit": Key("number or null", "The maximum number of VMs. Null if unknown or unlimited."),
    "storages": Key("array of string or null", "The storage that the node can access."),
    "lacks": Key("array of string or null", "VM requirements that the node does not meet, for example: bridge vmbr1."),
    "blocked": Key("array of string", "VMs that cannot start on the node, because a different VM there has the same name."),
    "vms": Key("number", "Number of VMs that should run on the node. A moving VM counts on both nodes."),
    "maintenance": Key("object or null", "Maintenance details. Null if the node is not in maintenance."),
    "maintenance.drained": Key("boolean", "Whether the node's VMs are moved to other nodes."),
    "maintenance.by": Key("string", "Who requested the maintenance."),
    "maintenance.leaving": Key("boolean", "Whether the node entered maintenance automatically because it is shutting down."),
}

REFUSAL: Keys = {
    "obstacle": Key("string", "Why nodes cannot take the VM.", obstacles.WORDS),
    "nodes": Key("number", "Number of nodes to which this reason applies. 0 if the cause is the VM itself."),
    "subject": Key("string", "The storage, requirement, VM or group that the obstacle is about, or an empty string."),
}

_NOT_OF_ONE_VM = ("unkept", "unplaced", "bound")

VM: Keys = {
    "name": Key("string", "Name."),
    "uuid": Key("string", "UUID. It identifies the VM even after a rename."),
    "node": Key("number", "Id of the node where the VM belongs."),
    "node_name": Key("string", "Name of the VM's node, or an empty string."),
    "to": Key("number or null", "Id of the node that the VM is moving to. Null if the VM is not moving."),
    "live": Key("boolean", "True: the VM moves by live migration. False: it is shut down and started on the target node."),
    "on": Key("boolean", "Whether the VM should run."),
    "state": Key("string", "running, suspended, starting, none (no instance), in-doubt, or lost (its node is lost)."),
    "pause": Key("string", "Why the VM is suspended. Empty if it is not, or the reason is unknown.", vm_text.PAUSES),
    "frozen": Key("string", "Why the cluster makes no decisions about the VM, or an empty string."),
    "owed": Key("boolean", "True if the VM should be running, but no node is starting it."),
    "why": Key(
        "string",
        "Why the VM is not being started, if `owed` is true. Otherwise an empty string.",
        {code: words for code, words in render.OWED.items() if code not in _NOT_OF_ONE_VM},
    ),
    "refusals": Key("array of refusal", "If the reason is no-room: why no node can take the VM."),
    "agent_said": Key(
        "string", "If the reason is no-proof: why a fence agent could not switch the node off, or an empty string."
    ),
    "generation": Key("number", "Increases whenever the VM is started on another node."),
    "priority": Key("number", "VMs with a higher priority are placed first."),
    "order": Key("number", "VMs with a lower order are started first."),
    "memory_mib": Key("number", "Memory that the VM needs, in MiB."),
    "cpus": Key("number", "CPUs that the VM needs."),
    "storages": Key("array of string", "Storage that the VM needs."),
    "local": Key("array of string", "Storage of the VM that no other member can access."),
    "together": Key("array of string", "Groups whose VMs must be on the same node."),
    "apart": Key("array of string", "Groups whose VMs must be on different nodes."),
    "nodes": Key("array of number or null", "Ids of the nodes where the VM may run. Null for any node."),
    "definition": Key("string", "SHA-256 of the VM definition that other nodes would use, or an empty string."),
    "unkept": Key(
        "string", "Why the VM's definition cannot be stored (no other node can then start the VM), or an empty string."
    ),
    "bound": Key("string", "The requirement that prevents all other nodes from starting the VM, or an empty string."),
    "advice": Key("string", "Which data keeps the VM from starting, and what an operator can type, or an empty string."),
    "lacks": Key("array of object", "Other nodes that could not start the VM, because of an unmet requirement."),
    "lacks[].node": Key("number", "Id of the node."),
    "lacks[].need": Key("string", "What the node lacks, for example: bridge vmbr1."),
    "unmanaged": Key("string", "Why the VM no longer qualifies for management on its node, or an empty string."),
    "tried": Key("array of number", "Ids of the nodes that could not keep the VM running."),
    "troubles": Key("array of object", "What nodes report about failures of the VM."),
    "troubles[].node": Key("number", "Id of the node."),
    "troubles[].why": Key("string", "The error message. Empty if the VM starts but does not stay running."),
    "troubles[].given_up": Key("boolean", "Whether the node has stopped trying to start the VM."),
    "instances": Key("array of object", "The instances of the VM that members report."),
    "instances[].node": Key("number", "Id of the member."),
    "instances[].state": Key("string", "running, suspended or in-doubt."),
    "instances[].generation": Key("number", "The generation in which this instance was started; 0 if unknown."),
    "instances[].rogue": Key("boolean", "Whether a user started this instance, although the VM belongs on another node."),
    "instances[].stuck": Key("string", "Why this instance could not be migrated, or an empty string."),
    "others": Key("array of object", "Other VMs that have the same name."),
    "others[].node": Key("number", "Id of the node that has such a VM."),
    "others[].uuid": Key("string", "The UUID of that VM."),
}
VM |= {
    path.replace("instances", "copies"): Key(key.type, f"The same as {path}.")
    for path, key in VM.items()
    if path.startswith("instances")
}
VM["copies[].stray"] = Key("boolean", "The same as instances[].rogue.")

INCIDENT: Keys = {
    "id": Key("string", "Id of the incident. It is the cluster's last `epoch` before the failure."),
    "began": Key("string", "Time of the last sign of life before the failure, in UTC (ISO 8601)."),
    "ms": Key("number or null", "Duration of the incident in milliseconds. Null if no end is recorded."),
    "lost": Key("array of number", "Ids of the lost nodes."),
    "quorum_kept": Key("boolean", "Whether at least one responding node kept its lease during the incident."),
}
REPORT: Keys = {
    **INCIDENT,
    "summary": Key("array of object", "The main events of the incident."),
    "summary[].ms": Key("number", "Time in ms after the last sign of life. All times below use this origin."),
    "summary[].text": Key("string", "Human-readable description of the event."),
    "vms": Key("array of object", "The VMs that did not run for some time."),
    "vms[].vm": Key("string", "Name of the VM."),
    "vms[].was": Key("number", "Id of the VM's node before the incident."),
    "vms[].node": Key("number or null", "Id of the VM's node after the incident."),
    "vms[].down_ms": Key("number", "When the VM stopped."),
    "vms[].up_ms": Key("number or null", "When the VM was running again, or no longer needed to run."),
    "vms[].exact": Key("boolean", "Whether the stop and the restart were both logged. If not, the downtime is an upper bound."),
    "vms[].state": Key("string", "State of the VM after the incident: running, suspended, off, forgotten or lost."),
    "vms[].why": Key("string", "Why no node could take the VM, or an empty string."),
    "last_words": Key("array of value", "The last-words log entries. Each item has the key node and the entry's fields."),
    "timeline": Key(
        "array of value", "Log entries in causal order. Each has ms, plus node, ring, severity, code and fields as in `events`."
    ),
    "missing": Key("array of string", "Descriptions of the information that is missing from the report."),
}
OBJECTS: dict[str, Keys] = {
    "status": STATUS,
    "node": NODE,
    "vm": VM,
    "refusal": REFUSAL,
    "incident": INCIDENT,
    "report": REPORT,
}
"""The JSON objects that appear in the output of several commands, by name."""

OUTPUTS: dict[str, Output] = {
    "-l": Output(
        f"{OBJECT} If the data comes from corosync, values that corosync does not provide are null.",
        {"source": Key("string", "The source of the data: daemon or corosync.")},
        "status",
    ),
    "status": Output(
        OBJECT,
        {
            "info": Key("object", "Membership and votes."),
            **{f"info.{name}": key for name, key in json_cman.INFO.items()},
            "vms": Key("object", "VM statistics for the cluster."),
            "vms.states": Key(
                "object of number", "Number of VMs by state. A stopped VM counts as down if it should run, else as off."
            ),
            "vms.owed": Key("object of number", "Number of VMs by problem.", render.OWED),
            "vms.nodes": Key("array of node", "The nodes that can run VMs."),
        },
        "status",
    ),
    **json_cman.OUTPUTS,
    "check": Output(
        ARRAY,
        {
            "level": Key("string", "ok, note, warning or error."),
            "topic": Key("string", "The subject, for example quorum."),
            "text": Key("string", "The result as human-readable text."),
            "path": Key("string", "The file that the result refers to, or an empty string."),
            "line": Key("number", "The line in this file, or 0."),
        },
    ),
    "config log": Output(
        ARRAY,
        {
            "version": Key("number", VERSION),
            "sha256": Key("string", SHA256),
            "path": Key("string", "Path of the file that contains this version."),
            "modified": Key("number", "When the file was written, in seconds since 1970."),
            "current": Key("boolean", "Whether this is the file in use."),
            "rolled_back": Key("object or null", "Details if this version was rolled back, as in `status`."),
            **{f"rolled_back.{name}": key for name, key in ROLLED_BACK.items()},
        },
    ),
    "node list": Output(
        f"{ARRAY} If the daemon does not respond, the objects have only id, name, address, priority and replication.",
        {
            "address": Key(
                "string or null", "Ring address. This key and the next two are null if the node is not in corosync.conf."
            ),
            "priority": Key("number or null", "prio in corosync.conf. The eligible member with the highest value is master."),
            "replication": Key("boolean or null", "Whether the node has a database replica. Null if not configured."),
        },
        "node",
    ),
    "vm list": Output(
        OBJECT,
        {
            "vms": Key("array of vm", "The managed VMs, sorted by name."),
            "nodes": Key("array of node", "The nodes that can run VMs."),
            "unmanaged": Key("array of object", "Unmanaged VMs on this node, and VMs that other nodes have stopped managing."),
            "unmanaged[].name": Key("string", "Name of the VM."),
            "unmanaged[].why": Key("string", "Why the VM is not managed."),
            "unmanaged[].node": Key("number or null", "Id of the VM's node. Null if this is the local node."),
        },
    ),
    "vm show": Output(OBJECT, {}, "vm"),
    "plan": Output(
        OBJECT,
        {
            "placements": Key("array of object", "VMs that would start on another node."),
            "placements[].vm": Key("string", "Name of the VM."),
            "placements[].from": Key("number", "Id of the VM's current node."),
            "placements[].to": Key("number", "Id of the node that would receive the VM."),
            "placements[].reason": Key("string", "Why this node was chosen.", render.CHOICE),
            "placements[].joined": Key(
                "string", "If the reason is `together`: the VM that must run on the same node. Otherwise an empty string."
            ),
            "placements[].left_mib": Key("number", "Free memory on the target node after the placement, in MiB."),
            "owed": Key("array of object", "VMs that no node could take."),
            "owed[].vm": Key("string", "Name of the VM."),
            "owed[].from": Key("number", "Id of the VM's current node."),
            "owed[].refusals": Key("array of refusal", "Why no node could take the VM."),
            "frozen": Key("array of object", "VMs about which the cluster makes no decisions."),
            "frozen[].vm": Key("string", "Name of the VM."),
            "frozen[].from": Key("number", "Id of the VM's current node."),
            "frozen[].why": Key("string", "Why the cluster makes no decisions about the VM."),
            "quorate": Key("boolean", "Whether the other nodes would have a quorum. Without one, nothing starts."),
        },
    ),
    "events": Output(
        LINES,
        {
            "time": Key("string", "Date and time in UTC, as in ISO 8601."),
            "node": Key("number", "Id of the node that has written the log entry."),
            "severity": Key("string", "DEBUG (with --details), INFO, WARNING, ERROR or CRITICAL."),
            "code": Key("string", "Code of the log entry, see corolistener-log(7)."),
            "fields": Key("object of string", "The fields of the log entry, by name."),
            "ring": Key(
                "string or null", "Id of corosync's ring at that time. Null if there was none, or if it does not matter."
            ),
            "boot": Key("string", "The node's boot id at that time."),
            "boot_ms": Key("number", "Time since the node booted, in milliseconds. Unlike the date, it never decreases."),
        },
    ),
    "incident last": Output("One object.", {}, like="report"),
    "incident show": Output("One object.", {}, like="report"),
    "incident list": Output(
        "One object.",
        {
            "incidents": Key("array of incident", "The incidents, oldest first."),
            "missing": Key("array of string", "Messages that name the nodes whose events are missing or incomplete."),
        },
    ),
    "journal list": Output(
        "One object.",
        {
            "journals": Key("array of object", "The saved journals, oldest first."),
            "journals[].path": Key("string", "The file."),
            "journals[].time": Key("string", "When the journal was saved, in UTC (ISO 8601)."),
            "journals[].why": Key("string", "asked: saved on request. broken: saved after an invariant was violated."),
            "journals[].redacted": Key("boolean", "Whether secrets were removed."),
        },
    ),
    "hooks list": Output(
        ARRAY,
        {
            "name": Key("string", "Name of the hook."),
            "program": Key("string or null", "Path of the hook. Null if the settings do not use this hook."),
            "verbs": Key("array of string", "The arguments that the hook accepts."),
            "problem": Key("string", "Why the hook cannot be run, or an empty string."),
        },
    ),
    "replay": Output(
        LINES,
        {
            "now_ms": Key("number", "Time of the event, in milliseconds of the node's monotonic clock."),
            "event": Key("object of value", "The event. Its type name is in the key `!`. Fields may change between versions."),
            "actions": Key(
                "array of value",
                "The actions computed during the replay, in the same format as the event. "
                "For a step that cannot be decided again, the recorded actions.",
            ),
            "recorded": Key(
                "array of value", "The actions recorded in the journal. Omitted if they match the replayed actions."
            ),
        },
    ),
    "simulate": Output(
        f"{LINES} Its keys depend on what it reports.",
        {
            "told": Key("string", "A line of the scenario or of the fault plan."),
            "now_ms": Key("number", "Virtual time, in milliseconds."),
            "node": Key("number", "Id of the node that logs or acts; 0 if no node is involved."),
            "what": Key("string", "The node's log entry or action."),
            "fault": Key("string", "The fault that begins or ends."),
            "holds": Key("boolean", "Whether an expectation or a rule holds."),
            "why": Key("string", "The violated expectation or rule, and how the result differs."),
        },
    ),
}
"""The `--json` output of each command."""
