"""The answers about VMs and the nodes that run them."""

from corolistener.answers.typed import Annotated, NotRequired, TypedDict


class Capacity(TypedDict):
    """What a node offers to VMs."""

    memory_mib: Annotated[int | None, "Memory of the node, in MiB. This key and the next six are null if unknown."]
    reserved_percent: Annotated[int | None, "Percentage of memory that is reserved for the node itself."]
    free_mib: Annotated[int | None, "Memory that is free for more VMs, in MiB. Negative if the node is overcommitted."]
    cpus: Annotated[int | None, "Number of CPUs."]
    limit: Annotated[int | None, "The maximum number of VMs. Null if unknown or unlimited."]
    storages: Annotated[list[str] | None, "The storage that the node can access."]
    lacks: Annotated[list[str] | None, "VM requirements that the node does not meet, for example: bridge vmbr1."]


class Maintenance(TypedDict):
    """The maintenance of a node."""

    drained: Annotated[bool, "Whether the node's VMs are moved to other nodes."]
    by: Annotated[str, "Who requested the maintenance."]
    leaving: Annotated[bool, "Whether the node entered maintenance automatically because it is shutting down."]


class Gap(TypedDict):
    """What would prevent or spoil a failover."""

    why: Annotated[str, "The obstacle.", "text.render.GAPS"]
    nodes: Annotated[list[int], "The nodes that it is about, if any."]


class Carrier(Capacity):
    """A node that can run VMs."""

    id: Annotated[int, "Node id."]
    name: Annotated[str, "Name, or an empty string."]
    here: Annotated[bool, "Whether the node's daemon is in the group."]
    hypervisor: Annotated[bool | None, "Whether its settings name a hypervisor. Null if it is not here, unless it only votes."]
    takes: Annotated[bool, "Whether the node accepts VMs."]
    why: Annotated[str, "Why the node accepts no VMs, or an empty string.", "text.render.CLOSED"]
    blocked: Annotated[list[str], "VMs that cannot start on the node, because a different VM there has the same name."]
    vms: Annotated[int, "Number of VMs that should run on the node. A moving VM counts on both nodes."]
    maintenance: Annotated[Maintenance | None, "Maintenance details. Null if the node is not in maintenance."]
    needed_for: NotRequired[
        Annotated[list[Gap], "For a member in maintenance: what the other nodes would lack if it were shut down."]
    ]


class Refusal(TypedDict):
    """A reason why nodes cannot take a VM."""

    obstacle: Annotated[str, "Why nodes cannot take the VM.", "core.placement.obstacles.WORDS"]
    nodes: Annotated[int, "Number of nodes to which this reason applies. 0 if the cause is the VM itself."]
    subject: Annotated[str, "The storage, requirement, VM or group that the obstacle is about, or an empty string."]


class Lack(TypedDict):
    """A requirement of a VM that a node does not meet."""

    node: Annotated[int, "Id of the node."]
    need: Annotated[str, "What the node lacks, for example: bridge vmbr1."]


class Network(TypedDict):
    """What a network of libvirt is on some members."""

    need: Annotated[str, "How the VM names it, for example: network default."]
    devices: Annotated[list[str], "The bridge, or the cards, through which it reaches other hosts."]
    local: Annotated[str, "Its mode if it ends at the host, or an empty string.", "text.vm_text.LOCAL_MODES"]
    nodes: Annotated[list[int], "Ids of these members."]


class LocalNetwork(Network):
    """A network of libvirt that ends at the host."""

    count: Annotated[int, "Number of VMs that use it and should run."]
    vms: Annotated[list[str], "The first 20 of them."]
    together: Annotated[bool, "True if there is only one such VM, or if a rule keeps them on one node."]


class Trouble(TypedDict):
    """The failures of a VM on one node."""

    node: Annotated[int, "Id of the node."]
    why: Annotated[str, "The error message. Empty if the VM starts but does not stay running."]
    given_up: Annotated[bool, "Whether the node has stopped trying to start the VM."]


class Instance(TypedDict):
    """An instance of a VM."""

    node: Annotated[int, "Id of the member."]
    state: Annotated[str, "running, suspended or in-doubt."]
    generation: Annotated[int, "The generation in which this instance was started; 0 if unknown."]
    rogue: Annotated[bool, "Whether a user started this instance, although the VM belongs on another node."]
    stuck: Annotated[str, "Why this instance could not be migrated, or an empty string."]


class Namesake(TypedDict):
    """Another VM with the same name."""

    node: Annotated[int, "Id of the node that has such a VM."]
    uuid: Annotated[str, "The UUID of that VM."]


class Volume(TypedDict):
    """A volume that is active only where its VM runs."""

    path: Annotated[str, "Path of the volume."]
    active: Annotated[list[int], "Ids of the members that have it active."]


class Preference(TypedDict):
    """A node that a VM prefers."""

    node: Annotated[int, "Id of the node."]
    score: Annotated[int, "The higher, the better. A node that is not listed has 0."]


class Breach(TypedDict):
    """A rule against which a VM runs."""

    rule: Annotated[str, "The rule.", "text.vm_text.BREACHES"]
    other: Annotated[str, "The other VM that the rule is about, or an empty string."]


class Wishes(TypedDict):
    """Where a VM would like to run."""

    prefer: Annotated[list[Preference], "The nodes that the VM prefers, the best first."]
    failback: Annotated[bool, "Whether the running VM moves to a node that it prefers."]
    home: Annotated[int | None, "Id of the node to which the VM returns after its maintenance. Null if there is no such node."]
    held: Annotated[bool, "True if an operator has placed the VM, so that neither failback nor automatic balancing moves it."]
    failed_moves: Annotated[int, "How many automatic moves have failed in a row. At 3, as after a cancel, no more are tried."]
    breaches: Annotated[list[Breach], "The rules against which the VM runs."]


class Mirrored(TypedDict):
    """What its mirrors mean for a VM."""

    mirror_problem: NotRequired[Annotated[str, "What a mirror keeps the VM from doing. Missing if nothing."]]
    writes_frozen: NotRequired[Annotated[bool, "True if the guest waits for a frozen mirror. Otherwise missing."]]


class Vm(Wishes, Mirrored):
    """A managed VM."""

    name: Annotated[str, "Name."]
    uuid: Annotated[str, "UUID. It identifies the VM even after a rename."]
    node: Annotated[int, "Id of the node where the VM belongs."]
    node_name: Annotated[str, "Name of the VM's node, or an empty string."]
    to: Annotated[int | None, "Id of the node that the VM is moving to. Null if the VM is not moving."]
    live: Annotated[bool, "True: the VM moves by live migration. False: it is shut down and started on the target node."]
    on: Annotated[bool, "Whether the VM should run."]
    state: Annotated[str, "running, suspended, starting, none (no instance), in-doubt, or lost or held (as its node is)."]
    pause: Annotated[str, "Why the VM is suspended. Empty if it is not, or the reason is unknown.", "text.vm_text.PAUSES"]
    asleep: Annotated[bool, "Whether the guest has suspended itself to RAM. Its `state` is running."]
    saved: NotRequired[Annotated[bool, "Whether its node has saved its memory."]]
    left: Annotated[bool, "Whether the VM has migrated out of the cluster. `on` is false then."]
    wish: Annotated[str, "An operator's command that is not fulfilled yet: run, stop, restart, or an empty string."]
    ending: Annotated[bool, "Whether the cluster has asked the guest to shut down, and still expects that."]
    frozen: Annotated[str, "Why the cluster makes no decisions about the VM, or an empty string."]
    owed: Annotated[bool, "True if the VM should be running, but no node is starting it."]
    why: Annotated[
        str, "Why the VM is not being started, if `owed` is true. Otherwise an empty string.", "text.render.NOT_STARTED"
    ]
    kind: Annotated[str, "Why the VM needs attention, as in vms.notable of the status, or an empty string."]
    refusals: Annotated[list[Refusal], "If the reason is no-room: why no node can take the VM."]
    agent_said: Annotated[
        str, "If the reason is no-proof: why a fence agent could not switch the node off, or an empty string."
    ]
    witness: Annotated[str, "Why the VM witness holds back the fence agent of the VM's node, or an empty string."]
    addresses: Annotated[list[str], "IP addresses at which the VM witness pings the VM. If empty, it uses the VM's name."]
    generation: Annotated[int, "Increases whenever the VM is started on another node."]
    priority: Annotated[int, "VMs with a higher priority are placed first."]
    order: Annotated[int, "VMs with a lower order are started first."]
    boot_wait_s: Annotated[int, "How long VMs with a higher order wait for the VM's guest agent, in seconds. 0: not at all."]
    booting: Annotated[bool, "Whether VMs with a higher order would wait for the guest now. Its `state` is running."]
    awaited_guests: Annotated[list[str], "The booting VMs for which the start of this VM waits."]
    memory_mib: Annotated[int, "Memory that the VM needs, in MiB."]
    cpus: Annotated[int, "CPUs that the VM needs."]
    storages: Annotated[list[str], "Storage that the VM needs."]
    volumes: Annotated[list[Volume], "With `[vms] activation`: the volumes of the VM."]
    local: Annotated[list[str], "Storage of the VM that no other member can access."]
    together: Annotated[list[str], "Groups whose VMs must be on the same node."]
    apart: Annotated[list[str], "Groups whose VMs must be on different nodes."]
    nodes: Annotated[list[int] | None, "Ids of the nodes where the VM may run. Null for any node."]
    definition: Annotated[str, "SHA-256 of the VM definition that other nodes would use, or an empty string."]
    unkept: Annotated[
        str, "Why the VM's definition cannot be stored (no other node can then start the VM), or an empty string."
    ]
    bound: Annotated[str, "The requirement that prevents all other nodes from starting the VM, or an empty string."]
    storage_problem: Annotated[str, "Which storage has failed on the VM's node, and what happens next, or an empty string."]
    advice: Annotated[str, "Why the VM waits or is in doubt, and what an operator can type, or an empty string."]
    lock_holder: NotRequired[Annotated[int | None, "Id of the lost node whose lock delays the start, or null."]]
    lacks: Annotated[list[Lack], "Other nodes that could not start the VM, because of an unmet requirement."]
    networks: Annotated[list[Network], "The VM's networks of libvirt. One that differs between members has several entries."]
    unmanaged: Annotated[str, "Why the VM no longer qualifies for management on its node, or an empty string."]
    tried: Annotated[list[int], "Ids of the nodes that could not keep the VM running."]
    troubles: Annotated[list[Trouble], "What nodes report about failures of the VM."]
    instances: Annotated[list[Instance], "The instances of the VM that members report."]
    others: Annotated[list[Namesake], "Other VMs that have the same name."]


class Unmanaged(TypedDict):
    """A VM that the cluster does not manage."""

    name: Annotated[str, "Name of the VM."]
    why: Annotated[str, "Why the VM is not managed."]
    node: Annotated[int | None, "Id of the VM's node. Null if this is the local node."]


class UnprotectedVm(TypedDict):
    """A running VM that the cluster neither restarts nor moves."""

    name: Annotated[str, "Name of the VM."]
    why: Annotated[str, "Why the VM is not managed."]


class Unprotected(TypedDict):
    """The running VMs of one node that are not managed. A node that certainly has no such VM has no entry."""

    node: Annotated[int, "Id of the node."]
    count: Annotated[int, "Number of these VMs, as far as they are known."]
    vms: Annotated[list[UnprotectedVm], "The first 20 of them."]
    unknown: Annotated[str, "Why the node may run more of them, or an empty string.", "text.vm_text.UNKNOWN_VMS"]


class UnprotectedRow(TypedDict):
    """A VM that a host's libvirt has, and that the cluster does not manage."""

    name: Annotated[str, "Name."]
    uuid: Annotated[str, "UUID. Empty if its host runs 0.8.0."]
    node: Annotated[int, "Id of its host."]
    state: Annotated[str, "running, paused, saved or off."]
    current: Annotated[bool, "False if its host or that host's libvirt does not answer: the VM is then as it was last seen."]
    down: Annotated[str, "`host` or `crash` if the VM has ended so, and has not run or been dismissed since. Otherwise empty."]
    why: Annotated[str, "Why the VM is not managed. Empty if the cluster adopts it as soon as it runs."]
    memory_mib: Annotated[int, "Its memory, in MiB."]


class UnprotectedRows(TypedDict):
    """The answer to `unprotected-vms`."""

    vms: Annotated[list[UnprotectedRow], "The VMs of all hosts that are not managed, each once."]
    omitted: Annotated[int, "Number of further VMs, beyond 1,000 on a host or 1,500 in all."]
    unlisted: Annotated[list[int], "Ids of the hosts from which no list has ever come."]
    outdated: Annotated[list[int], "Ids of the hosts whose VMs are listed as they were last seen."]


class VmList(TypedDict):
    """The VMs of the cluster."""

    vms: Annotated[list[Vm], "The managed VMs, sorted by name."]
    nodes: Annotated[list[Carrier], "The nodes that can run VMs."]
    unmanaged: Annotated[list[Unmanaged], "Unmanaged VMs on this node, and VMs that other nodes have stopped managing."]
    unprotected_by_node: Annotated[list[Unprotected], "The running VMs of each node that are not managed."]


class AllVms(VmList):
    """The VMs of the cluster, and those that it does not protect."""

    others: Annotated[UnprotectedRows, "Every VM of any host that is not in `vms`. `--names` does not print these."]


class Notable(TypedDict):
    """VMs that are not simply running or off, and that are alike in that."""

    kind: Annotated[str, "A key of `owed`, or starting, suspended, in-doubt, left, local (on unshared storage) or troubled."]
    count: Annotated[int, "Number of these VMs."]
    vms: Annotated[list[Vm], "The first three. VMs that have failed come first."]


class VmCounts(TypedDict):
    """The numbers of VMs."""

    states: Annotated[dict[str, int], "Number of VMs by state. A stopped VM counts as down if it should run, else as off."]
    owed: Annotated[dict[str, int], "Number of VMs by problem.", "text.render.OWED"]
    misplaced: Annotated[int, "Number of VMs that run against `nodes`, `together` or `apart`."]
    unprotected: Annotated[int, "Number of VMs that run on the members and are not managed."]
    unprotected_by_node: Annotated[list[Unprotected], "The running VMs of each node that are not managed."]
    notable: Annotated[list[Notable], "The VMs that need attention, by kind."]
    others: NotRequired[Annotated[UnprotectedRows, "The VMs that are not managed, also those that are off. Not in `vms`."]]
    nodes: Annotated[list[Carrier], "The nodes that can run VMs."]


class Candidate(TypedDict):
    """Whether a node can take a VM."""

    node: Annotated[int, "Id of the node."]
    obstacle: Annotated[str, "Why the node cannot take the VM, or an empty string.", "core.placement.obstacles.WORDS"]
    subject: Annotated[str, "What the obstacle is about, or an empty string."]
    free_mib: Annotated[int, "Free memory of the node, in MiB."]
    missing_mib: Annotated[int, "Memory that the node lacks for the VM, in MiB."]


class Vms(VmList, VmCounts):
    """The answer to `vms`.

    `nodes` and `unmanaged` are empty if the request has `names` or `after`.
    `states`, `owed` and `notable` are empty unless `most` is 0.
    """

    more: Annotated[str | None, "The value of `after` for the next page. Null on the last page."]
    shutdown_timeout_s: NotRequired[Annotated[int, "How long a guest is asked to shut down, unless a command allows more."]]
    candidates: NotRequired[Annotated[list[Candidate], "With `explain` and one name: whether each node can take the VM."]]


FromNode = TypedDict(
    "FromNode", {"vm": Annotated[str, "Name of the VM."], "from": Annotated[int, "Id of the VM's current node."]}
)


class Placement(FromNode):
    """A VM that would start on another node."""

    to: Annotated[int, "Id of the node that would receive the VM."]
    reason: Annotated[str, "Why this node was chosen.", "text.render.CHOICE"]
    joined: Annotated[str, "If the reason is `together`: the VM that must run on the same node. Otherwise an empty string."]
    left_mib: Annotated[int, "Free memory on the target node after the placement, in MiB."]
    loses: Annotated[list[str], "What the VM runs without if the target lacks it: `medium PATH`, or `console ADDRESS`."]
    delay_s: Annotated[int, "How much later the VM may start, because it waits for the guests of earlier VMs, in seconds."]


class Unplaced(FromNode):
    """A VM that no node could take."""

    refusals: Annotated[list[Refusal], "Why no node could take the VM."]


class Frozen(FromNode):
    """A VM that would stay where it is."""

    why: Annotated[str, "Why the cluster makes no decisions about the VM."]


class Loss(TypedDict):
    """A loss of nodes that the cluster may have to survive."""

    lose: Annotated[list[int], "One member, or half of the members."]
    gaps: Annotated[list[Gap], "What would prevent or spoil the failover."]


class Endurance(TypedDict):
    """Which outages the VMs survive with their memory, and how long they wait after the death of their node."""

    network_ms: Annotated[int | None, "The longest outage of the ring's network. Null: any."]
    with_storage_ms: Annotated[int | None, "The longest outage of network and storage together. Null: any."]
    unsuspended_ms: NotRequired[
        Annotated[int | None, "The longest outage of the ring that resets no node whose VM cannot be suspended. Null: any."]
    ]
    failover_ms: Annotated[int | None, "The time from a node's death to the proof by a timeout. Null: no timeout is a proof."]
    agents: Annotated[bool, "Whether each node with VMs can be switched off by every other member."]
    lock_ms: Annotated[int | None, "How long the storage keeps the locks of a dead node. Null: until that node boots."]
    releases: Annotated[bool, "Whether the storage hook is asked to end these locks after the proof."]
    reports_restart: Annotated[bool, "Whether a survivor ends these locks after the proof, by a report to the NFS server."]


class Failover(TypedDict):
    """The answer to `failover`."""

    losses: Annotated[list[Loss], "Empty without a quorum, an open ledger, or a second member."]
    endurance: Annotated[Endurance | None, "Null without a member that has a hypervisor, or without a second member."]


class Layout(TypedDict):
    """The answer to `layout`."""

    data: Annotated[str, "The nodes and VMs, packed for corolistener's own commands."]
    tolerate: Annotated[int, "The setting `[vms] tolerate` of this node."]
    bearable: Annotated[int, "Votes, proofs and standbys are enough for the loss of any members up to this number."]
    lose: Annotated[list[int], "A loss of one member more, for which they are not. Empty if the search reached its limit."]
    gaps: Annotated[list[Gap], "What would prevent or spoil the failover after that loss."]
    local_networks: Annotated[list[LocalNetwork], "The networks of VMs that end at the host."]
    unprotected_by_node: Annotated[list[Unprotected], "The running VMs of each member that are not managed."]


class Stall(TypedDict):
    """The VMs of the other nodes that would wait for their mirrors."""

    vms: Annotated[list[str], "Their names."]
    needs_proof: Annotated[bool, "Whether they wait for a proof about the lost nodes. Otherwise they wait for seconds."]
    proof_ms: Annotated[int | None, "The time until a timeout is that proof. Null: no timeout is a proof."]


class Plan(TypedDict):
    """The answer to `plan`."""

    placements: Annotated[list[Placement], "VMs that would start on another node."]
    owed: Annotated[list[Unplaced], "VMs that no node could take."]
    frozen: Annotated[list[Frozen], "VMs about which the cluster makes no decisions."]
    quorate: Annotated[bool, "Whether the other nodes would have a quorum. Without one, nothing starts."]
    gaps: Annotated[list[Gap], "What would keep the other nodes from carrying out the plan by themselves."]
    endurance: Annotated[Endurance | None, "The figures for these nodes and their VMs. Null for a drain, or without a VM."]
    local_networks: Annotated[list[LocalNetwork], "The networks that end at the host, and that a VM would leave or enter."]
    unprotected_by_node: Annotated[list[Unprotected], "The unmanaged VMs that would be left. They change no exit status."]
    stall: NotRequired[Annotated[Stall, "For a loss: the VMs whose writes would be frozen. Missing if there are none."]]


class Forecast(Plan):
    """The daemon's whole answer. No command prints the keys of a drain as JSON."""

    resyncs: NotRequired[Annotated[list[str], "For a drain: the mirrors for which it would wait. Missing if there are none."]]
    danger: NotRequired[Annotated[str, "For a drain: why the node must stay on for the mirror of a VM elsewhere, if it must."]]


class Migration(FromNode):
    """A live migration of `balance`."""

    to: Annotated[int, "Id of the target node."]
    step: Annotated[int, "Its place in the order, from 1. The VMs of one step migrate at the same time."]
    cause: Annotated[str, "Why the VM moves.", "text.vm_text.MOVES"]


class Load(TypedDict):
    """The used memory of a node that takes VMs."""

    node: Annotated[int, "Id of the node."]
    before: Annotated[int, "Now, in percent of the memory for managed VMs."]
    after: Annotated[int, "After the moves."]


class Balance(TypedDict):
    """The answer to `balance-plan`."""

    moves: Annotated[list[Migration], "The migrations, in their order."]
    more: Annotated[bool, "Whether the limit has left migrations out."]
    by: Annotated[str, "If a balance is in progress: who asked for it. `moves` is then what is left. Else an empty string."]
    waits: Annotated[str, "Why no move can begin now, or an empty string."]
    misplaced: Annotated[list[str], "The VMs that still run against a rule after the moves."]
    loads: Annotated[list[Load], "The used memory of the nodes."]
    overcommits: Annotated[bool, "Whether the moves of a new plan together would give up the room of `[vms] tolerate`."]


class Accepted(TypedDict):
    """The answer to a request about a VM or a node."""

    node: Annotated[int | None, "Id of the VM's node, or of its target node."]
    done: NotRequired[Annotated[bool, "Only with `wait_ms`. True: the work is done. False: it continues after that time."]]
    forced: NotRequired[Annotated[bool, "Only with `done`. True: the VM's power was cut, and its guest has not shut down."]]
    warning: NotRequired[
        Annotated[str, "What the request gives up, such as `[vms] tolerate`. With `wait_ms`, the progress `accepted` has it."]
    ]


class MayStart(TypedDict):
    """The answer to `may-start`."""

    may: Annotated[bool, "Whether the VM may start on this node now."]
    why: Annotated[str, "Why the VM must not start, or an empty string."]
