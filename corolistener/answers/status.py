"""The answer to `status`."""

from corolistener.answers.mirrors import MirroredDisk, MirrorGroup
from corolistener.answers.typed import Annotated, NotRequired, TypedDict


class FileVersion(TypedDict):
    """Identifies a corosync.conf."""

    version: Annotated[int, "config_version, the version of the file."]
    sha256: Annotated[str, "SHA-256 of the file, in hexadecimal."]


class OwnNode(TypedDict):
    """The node that answers."""

    id: Annotated[int, "Id of this node."]
    name: Annotated[str, "Name of this node, or an empty string."]
    address: Annotated[str, "Ring address of this node."]


class Lease(TypedDict):
    """The permission of a node to act."""

    valid: Annotated[bool, "Whether the node may act."]
    ms_left: Annotated[int, "Time until the lease expires, in milliseconds."]
    duration_ms: Annotated[int, "Length of a whole lease, in milliseconds."]


class Node(TypedDict):
    """A node of the nodelist."""

    id: Annotated[int, "Node id."]
    name: Annotated[str, "Name, or an empty string."]
    ip: Annotated[str, "Ring address."]
    status: Annotated[str, "joined: the node is in the corosync ring. left: it is not."]
    role: Annotated[str, "M: master. S: another member. -: not a member, or there is no quorum."]
    priority: Annotated[int, "prio in corosync.conf. The eligible member with the highest value is master."]
    replication: Annotated[bool | None, "Whether the node should have a database replica. Null, not configured, means true."]
    config_version: Annotated[int | None, "config_version of the node's own file. Null if unknown."]
    member: Annotated[bool, "Whether the node's daemon is in the group."]
    eligible: Annotated[bool, "Whether the node can be master."]
    why: Annotated[list[str], "Why the node cannot be master.", "text.render.WHY"]
    unable: Annotated[str | None, "With the code cannot-serve: the reason, as text."]
    fences: Annotated[list[int] | None, "The nodes that this node can fence. Null if unknown."]
    watchdog_ms: Annotated[int | None, "Timeout of the node's watchdog. 0: it uses no watchdog. Null if unknown."]
    held: NotRequired[Annotated[bool, "True if the node has no working daemon, and its VMs run on; else missing."]]
    refused_protocol: NotRequired[Annotated[int, "Protocol level of a daemon that is refused as too old; else missing."]]
    farewell: NotRequired[Annotated[bool, "True if the node was seen to leave gracefully, with no VM running; else missing."]]
    disk: NotRequired[Annotated[str, "What the heartbeat disk shows. Missing without a disk.", "text.render.ON_DISK"]]
    disk_error: NotRequired[Annotated[str, "For the node that answers: why it cannot use the disk. Missing if it can."]]
    disk_beat_ms: NotRequired[Annotated[int, "For the node that answers: how long its last beat on the disk took."]]
    disarmed: NotRequired[Annotated[str, "Why no timeout is a proof about the node. Missing if armed.", "text.render.DISARMED"]]


class AgreedConfig(FileVersion):
    """The corosync.conf that the members agree on."""

    rewriting: Annotated[str, "Step of the transaction that changes the file.", "text.render.REWRITING"]


class Appeared(TypedDict):
    """A device to which another program added the cloud IP."""

    device: Annotated[str, "The network device."]
    times: Annotated[int, "How many times the cloud IP was added."]
    ms_ago: Annotated[int, "Time since the cloud IP was last added, in milliseconds."]


class Address(TypedDict):
    """The cloud IP."""

    ip: Annotated[str, "The address."]
    prefix: Annotated[int, "Prefix length of the cloud IP, in bits: as this node holds it, or else as configured."]
    device: Annotated[str, "The network device for the cloud IP."]
    state: Annotated[str, "Whether this node holds the cloud IP.", "text.render.STATE"]
    appeared: Annotated[
        list[Appeared],
        "Devices from which the daemon removed the cloud IP in the last 24 hours, after another program added it.",
    ]


class Service(TypedDict):
    """The master's service."""

    state: Annotated[str, "running, stopped or in-doubt; none if the cluster has no service."]


class Locks(TypedDict):
    """VMmanager's lock files."""

    service: Annotated[bool, "The lock file .lock.vmmgr.service."]
    relocated: Annotated[bool, "The lock file .lock.vmmgr.relocated."]


class Ledger(TypedDict):
    """A replica of the ledger."""

    version: Annotated[str, "Version of the ledger, for example 8.1.3."]
    stored: Annotated[str, "The version on this node's disk, which survives a loss of power."]
    open: Annotated[bool, "Whether the members agree on the ledger. It can change only if they do."]
    committed: Annotated[bool, "Whether a majority has this version on disk."]
    placements: Annotated[int, "Number of VM placements in the ledger."]
    doubt: Annotated[str | None, "Why this node's ledger may lack committed changes. Null if it is complete."]
    waits: Annotated[str | None, "Why the ledger cannot be opened for changes yet. Null if nothing prevents it."]
    owner: Annotated[str | None, "Id of the cluster that the ledger belongs to. Null if it was never opened."]
    without: Annotated[list[int], "Ids of the nodes that have had no vote since recover --without."]


class Debt(TypedDict):
    """A lost node that may still run VMs."""

    node: Annotated[int, "Id of the lost node."]
    vms: Annotated[int, "Number of VMs on the lost node that should be running."]
    proof: Annotated[str | None, "The proof that the node runs nothing. Null until there is one.", "text.render.PROOF"]
    agent_waits_ms: Annotated[int, "Time left before the node is fenced or a timeout counts, in milliseconds. It may grow."]
    grace_ms: NotRequired[Annotated[int, "The limit of `agent_waits_ms`. Missing if that is 0, or no limit is known."]]
    agent_said: NotRequired[Annotated[str, "Why a fence agent could not switch the node off. Missing if none has failed."]]
    witness: NotRequired[Annotated[str, "Why the VM witness holds back the fence agent. Missing if it does not."]]
    witness_ms: NotRequired[Annotated[int, "With `witness`: the longest time for which it still does, in milliseconds."]]
    proof_ms: NotRequired[Annotated[int, "Time until a timeout is a proof, in milliseconds. Missing if no timeout will be."]]
    limit_ms: NotRequired[Annotated[int, "The longest time until the master has the proof. Missing if no limit is known."]]


class Verdict(TypedDict):
    """Whether this node's side of the cluster may run its VMs, and take over those of lost nodes."""

    state: Annotated[str, "acts, waits or needs-operator. A wait ends by itself."]
    why: Annotated[str | None, "The reason, as a key of the table in core/membership/verdict.py. Null if the side acts."]
    text: Annotated[str, "The reason as text, with the remedy if the side needs an operator."]
    nodes: Annotated[list[int], "The absent nodes that the reason is about."]
    wait_ms: NotRequired[Annotated[int, "For waits: the time that is left, in milliseconds. See `limited`."]]
    limited: NotRequired[Annotated[bool, "For waits. True: `wait_ms` is an upper limit. False: it is only a guess."]]


class Proven(TypedDict):
    """A node that runs nothing."""

    node: Annotated[int, "Id of the node."]
    proof: Annotated[str, "The kind of proof.", "text.render.PROOF"]


class Difference(TypedDict):
    """A setting that differs between two members."""

    node: Annotated[int, "Id of the other member."]
    setting: Annotated[str, "Table and key of the setting, or `version` if the program versions differ."]
    here: Annotated[str, "The setting's value on this node, or `default` if it is not set."]
    there: Annotated[str, "The setting's value on the other member, or `default` if it is not set."]


class MissingLink(TypedDict):
    """Two nodes that cannot reach each other."""

    node: Annotated[int, "One of the two nodes."]
    other: Annotated[int, "The other node of the pair."]
    heard_by: Annotated[int, "A node that can reach both nodes."]


class RolledBack(TypedDict):
    """A change of corosync.conf that was rolled back."""

    version: Annotated[int, "The version that was rolled back."]
    to: Annotated[int, "The version whose content was restored."]
    lost: Annotated[list[int], "The nodes whose loss caused the rollback. Empty if quorum was lost."]
    ms_ago: Annotated[int, "Time since the rollback, in milliseconds."]
    done: Annotated[bool, "Whether this node has completed the rollback."]


class Panic(TypedDict):
    """A panic."""

    reason: Annotated[str, "The reason that was given."]
    evidence: Annotated[str, "Details of the reason, or an empty string."]
    at: Annotated[str, "When the panic began, in UTC (ISO 8601)."]
    disarmed_by: NotRequired[Annotated[str, "Who has disarmed the cluster. Missing in an ordinary panic."]]


class Duty(TypedDict):
    """A watched duty of the master."""

    duty: Annotated[str, "address, database or service."]
    state: Annotated[str, "The state on the master.", "text.health_text.CONDITION"]
    why: Annotated[str | None, "The reason for that state. Null if there is none."]
    failures: Annotated[int, "How often the duty has failed on this master. It is reset after ten minutes without a failure."]


class LostUplink(TypedDict):
    """A bridge or device that VMs need, and that does not reach the network."""

    node: Annotated[int, "The node that has the device."]
    device: Annotated[str, "Name of the device."]
    why: Annotated[str, "What is wrong with the device, or with the devices below it."]
    count: Annotated[int, "How many VMs on that node are cut off."]
    vms: Annotated[list[str], "The first 20 of these VMs."]


class BlockedBridge(TypedDict):
    """A bridge that VMs need, and whose packets its node's firewall drops."""

    node: Annotated[int, "The node that has the bridge."]
    bridge: Annotated[str, "Name of the bridge."]
    command: Annotated[str, "A command for that node, which lets the packets pass."]
    certain: Annotated[bool, "Whether the rules leave no doubt. Only then does the node get no VM on that bridge."]


class FailedStorage(TypedDict):
    """A shared storage that hangs, fails or is not mounted on a node."""

    node: Annotated[int, "The node on which the storage has failed."]
    storage: Annotated[str, "The entry of shared_storage."]
    why: Annotated[str, "How it has failed."]
    count: Annotated[int, "How many VMs on that node need it."]
    vms: Annotated[list[str], "The first 20 of these VMs."]
    reached_by: Annotated[list[int], "The members that reach the storage."]


class FailedDevice(TypedDict):
    """A disk or network port that has failed for one VM."""

    node: Annotated[int, "The node of the VM."]
    vm: Annotated[str, "Name of the VM."]
    device: Annotated[str, "The device, such as `disk vda of web`."]
    why: Annotated[str, "How it has failed."]
    restarts: Annotated[bool, "Whether the VM certainly cannot write, so that the cluster restarts it on another node."]


class StateDisk(TypedDict):
    """A member that cannot write to its state directory."""

    node: Annotated[int, "Id of the member."]
    why: Annotated[str, "The error of the system."]


class SlowStorage(TypedDict):
    """A storage that answers a member slowly."""

    node: Annotated[int, "Id of the member."]
    storage: Annotated[str, "The storage, as the settings name it."]


class RingLink(TypedDict):
    """A ring link that is down."""

    node: Annotated[int, "The end with the lower node id."]
    other: Annotated[int, "The other end."]
    link: Annotated[int, "Number of the link: N of ringN_addr."]


class NodeFinding(TypedDict):
    """What `check` has found on a member."""

    node: Annotated[int, "Id of the member."]
    code: Annotated[str, "The code of its problem."]
    subject: Annotated[str, "The VM, node, file or topic that it is about."]
    text: Annotated[str, "The finding as a sentence."]


class Health(TypedDict):
    """What works in the cluster, as the members report it."""

    duties: Annotated[list[Duty], "The duties of the master. Empty if no master acts."]
    paused_by: Annotated[str | None, "Who has paused the repairs of service and database. Null if they are not paused."]
    uplinks: Annotated[list[LostUplink], "Bridges and devices of VMs that do not reach the network."]
    firewalls: Annotated[list[BlockedBridge], "Bridges of VMs whose packets a member's firewall drops."]
    links: Annotated[list[RingLink], "Ring links that are down although another link between the two nodes works."]
    storages: Annotated[list[FailedStorage], "Shared storage that has failed on members."]
    state_disks: Annotated[list[StateDisk], "Members whose state directory is full or read-only."]
    slow: Annotated[list[SlowStorage], "Storage that works, but answers slowly."]
    full: Annotated[list[str], "Shared storage that is nearly full."]
    devices: Annotated[list[FailedDevice], "Disks and network ports that have failed for one VM, at most 64 of each member."]
    findings: Annotated[list[NodeFinding], "What the self-checks of the members have found."]
    checked: Annotated[list[int], "The members whose daemon has the result of a self-check."]


class Replica(TypedDict):
    """The PostgreSQL server of a node."""

    node: Annotated[int, "Id of the node."]
    state: Annotated[str, "State of the server.", "text.database_text.STATES"]
    lag_bytes: Annotated[int | None, "Bytes of the primary's WAL that this standby has not received. Null if unknown."]
    lag_ms: Annotated[int | None, "For how long the primary is known to have had these bytes. Null if unknown."]
    why: Annotated[str | None, "Why the server was not promoted, or does not follow the primary. Null if nothing failed."]
    system: Annotated[str | None, "PostgreSQL's system identifier of the node's data. Null if unknown."]
    empty: Annotated[bool, "Whether the data is not known as the cluster's database yet, and has no table."]
    kept: Annotated[int, "How many sets of replaced data the node keeps."]


class Database(TypedDict):
    """The service's database."""

    system: Annotated[str | None, "System identifier of the cluster's database. Null before the first promotion."]
    primary: Annotated[int | None, "Id of the node whose server is the primary. Null if none is known."]
    synchronous: Annotated[int, "How many standbys confirm a commit. 0: the replication is asynchronous."]
    replicas: Annotated[list[Replica], "The servers of the nodes with a replica. They report every 5 seconds."]
    warnings: Annotated[list[str], "What is wrong with the replication, as human-readable text."]
    overrulable: Annotated[bool, "Whether the promotion waits for a better server, or for an operator who accepts the loss."]


class Arbiter(TypedDict):
    """The arbiter on the heartbeat disk, which decides between two equal halves."""

    state: Annotated[str, "Its state for this node.", "text.render.ARBITER"]
    why: Annotated[str, "For off, not-ready and refused: the reason, as text. Otherwise empty."]
    holders: Annotated[list[int], "The nodes that have won its vote."]
    without: Annotated[list[int], "The nodes that they leave out. These cannot go on alone."]


class Watchdog(TypedDict):
    """Whether this node feeds its watchdog, and why."""

    state: Annotated[str, "idle, feed or starve. It also starves briefly while VMs are being suspended: see reset_ms."]
    why: Annotated[str, "The reason, as a code.", "text.watchdog_text.WHY"]
    device: Annotated[str, "absent, armed, stopping, stopped, stuck (nowayout), arming, unknown or lost."]


class Isolation(TypedDict):
    """Whether this node isolates its VMs instead of being reset."""

    state: Annotated[str, "ready; slow: the watchdog keeps its usual timeout; isolating; isolated; resetting."]
    why: Annotated[str, "For slow and resetting: the reason, as text. Otherwise empty."]


class LastReset(TypedDict):
    """A reset of this node by its watchdog."""

    at: Annotated[str, "The time, in UTC (ISO 8601). Empty if it is unknown."]
    why: Annotated[str, "The reason.", "text.hold_text.RESETS"]


class DrillResult(TypedDict):
    """The last drill of one means of a node."""

    node: Annotated[int, "Id of the node."]
    means: Annotated[str, "agent, watchdog or locks."]
    passed: Annotated[bool, "Whether the means has kept its promise."]
    at: Annotated[str, "The time, in UTC (ISO 8601). Empty if the command did not survive."]
    text: Annotated[str, "The result as a sentence."]


class Status(TypedDict):
    """The state of the cluster, as one node sees it."""

    version: Annotated[str, "Version of the daemon."]
    protocol: Annotated[int, "Highest protocol level that this daemon supports."]
    level: Annotated[int | None, "Protocol level in use: the highest that all members support. Null without a view."]
    held_back_by: Annotated[list[int], "Members that support a lower protocol level than the others. Upgrade them."]
    uptime_ms: Annotated[int, "Time since the daemon started, in milliseconds."]
    cluster: Annotated[str, "Name of the cluster: totem.cluster_name in corosync.conf."]
    node: Annotated[OwnNode, "The node that answered the request."]
    role: Annotated[str, "Role of this node: master, slave, or none without a quorum or a master."]
    mode: Annotated[str, "Mode of the daemon.", "text.render.MODE"]
    phase: Annotated[str, "What a master is doing now.", "text.render.PHASE"]
    acting: Annotated[bool, "Whether this node acts as master: it is elected and has a lease."]
    quorate: Annotated[bool, "Whether this part of the cluster has a quorum."]
    ring: Annotated[str | None, "Id of corosync's ring, for example 1.8. Null without a ring."]
    epoch: Annotated[str | None, "Version number of the last quorate membership (primary view). Null if there was none yet."]
    master: Annotated[int | None, "Id of the master. Null if there is none."]
    waits_for: Annotated[list[int], "Former masters that may still run the service. This master waits for them."]
    lease: Annotated[Lease, "The lease of this node."]
    nodes: Annotated[list[Node], "The nodes in the current nodelist, sorted by id."]
    config: Annotated[AgreedConfig, "The corosync.conf that is in effect in the cluster."]
    file: Annotated[FileVersion, "This node's own corosync.conf."]
    address: Annotated[Address | None, "The cloud IP. Null if none is configured."]
    service: Annotated[Service, "The manager service on this node."]
    health: Annotated[Health, "The state of the master's duties and of the network. The same on every member."]
    database: Annotated[Database | None, "The PostgreSQL servers. Null if corolistener controls none."]
    locks: Annotated[Locks, "The lock files on this node. True: the file is known to exist and belongs to the daemon."]
    bad_messages: Annotated[int, "How many messages from other nodes could not be decoded."]
    ledger: Annotated[Ledger, "This node's replica of the ledger."]
    owed: Annotated[list[Debt], "Lost nodes that may still run VMs."]
    proven: Annotated[list[Proven], "Nodes that are proven to run nothing."]
    alone: Annotated[str | None, "What one of two nodes waits for before it goes on alone, and what to do. Otherwise null."]
    verdict: Annotated[Verdict, "Whether this side may act."]
    foreign: Annotated[str | None, "Why the running corosync does not match corosync.conf, and what to do. Null if it matches."]
    unusable: Annotated[str | None, "Why the settings file cannot be used. The daemon then uses the last good settings."]
    hook: Annotated[
        str | None,
        "called: libvirt calls our hook. silent: libvirt started a VM without calling the hook. Null: not known yet.",
    ]
    differences: Annotated[list[Difference], "Settings of other members that differ from this node's and should be equal."]
    missing_links: Annotated[
        list[MissingLink], "Pairs of nodes that cannot reach each other. Reported only while this node has no lease."
    ]
    corosync_stopped: Annotated[bool, "Whether this node has stopped corosync until the other node is reachable again."]
    rolled_back: Annotated[RolledBack | None, "The last change of corosync.conf that was rolled back. Null after a day."]
    panic: Annotated[Panic | None, "The panic, or the order of `disarm`, that stops all decisions about VMs. Null if none."]
    drills: Annotated[list[DrillResult], "The stored results of drills."]
    mirrors: NotRequired[Annotated[list[MirroredDisk], "The mirrored disks. Missing if there are none."]]
    mirror_groups: NotRequired[Annotated[list[MirrorGroup], "The members' volume groups for mirrors. Missing without any."]]
    arbiter: NotRequired[Annotated[Arbiter, "Missing if the cluster neither has an arbiter nor should get one."]]
    watchdog: Annotated[Watchdog, "This node's watchdog."]
    isolation: NotRequired[Annotated[Isolation, "Missing without the setting isolation_watchdog_ms."]]
    reset_ms: NotRequired[Annotated[int, "Time until the watchdog has reset this node, in milliseconds. Missing if it is fed."]]
    last_reset: NotRequired[Annotated[LastReset, "Missing unless the watchdog is known to have ended the last boot."]]
    hold: NotRequired[Annotated[str, "The hold of this node. Missing if it is switched off.", "text.hold_text.OWN"]]
    xapi: NotRequired[Annotated[str, "The stage of this host. Only in xapi mode.", "text.render.XAPI"]]
    xapi_diskless: NotRequired[Annotated[bool, "True if xapi's state file has no room for a heartbeat disk; else missing."]]
    xapi_unchecked: NotRequired[Annotated[str, "Why this host cannot run the health check of xapi. Missing if it can."]]
    xapi_not_restarted: NotRequired[Annotated[str, "Why this host cannot run the restart of its failed xapi; else missing."]]


class Table(TypedDict):
    """The answer to `status` with `table`."""

    table: Annotated[str | None, "The text of `corolistener -l`. Null if the command must print more than the table."]
