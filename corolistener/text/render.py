"""Translates the daemon's status and reason codes into human-readable text."""

from collections.abc import Iterator, Mapping, Sequence
from math import ceil
from typing import Any

from corolistener.answers.changes import Changed
from corolistener.answers.losses import Tolerance
from corolistener.answers.status import Appeared, FileVersion, Node, Panic, RolledBack, Status
from corolistener.core.model import ineligibility
from corolistener.wire.control.arguments import replace_control_characters

WHY = {
    "left": "not a member",
    "no-daemon": "no corolistener runs there",
    "not-in-nodelist": "not in the current nodelist",
    "config-differs": "its corosync.conf differs from the cluster's",
    "disallowed": "it was cut off while the cluster continued, and is not reconciled yet",
    "cannot-serve": "it cannot perform the master's duties",
    "replication-off": "it has no database replica, but another member does",
}
MODE = {
    "adopting": "just started, taking over from the previous daemon process",
    "running": "running",
    "leaving": "releasing everything before it stops",
    "left": "stopped",
    "broken": "stopped making decisions: an invariant was violated, the journal was saved",
}
PHASE = {
    "idle": "",
    "holding-address": "putting the cloud IP on its device",
    "waiting-for-former-master": "waiting until the former master has stopped the service",
    "taking-database": "activating the database",
    "starting-service": "starting the service",
    "relocating": "relocating",
    "rewriting-config": "rewriting corosync.conf",
    "settled": "",
    "releasing": "releasing the master's duties",
}
REWRITING = {
    "idle": "",
    "preparing": "a new version is being prepared",
    "installing": "a new version is being stored here",
    "offered": "a new version is offered to the members",
    "reloading": "corosync is being asked to reload",
    "ending": "the result of the change is being announced",
}
REASON = {
    "elected": "it became master",
    "adopted": "taken over from the previous daemon process",
    "restored": "it was lost and must be restored",
    "retried": "the last attempt failed",
    "other-master": "another node is master",
    "quorum-lost": "quorum is lost",
    "ordered": "an operator asked for it",
    "in-doubt": "the result of the last start is unknown",
    "storage-failed": "its storage has failed on this node",
    "may-run-elsewhere": "the others may have started it meanwhile",
    "lease-ended": "this node's lease expired without confirmation by a quorum",
    "corosync-lost": "corosync is gone",
    "leaving": "the daemon was asked to stop",
    "disallowed": "it was cut off while the cluster continued",
    "configured": "the settings changed",
    "not-master": "it is not master",
    "invariant-broken": "an invariant was violated",
    "placed": "it belongs here",
    "placed-elsewhere": "it is now assigned to another node",
    "older-generation": "it has since been restarted on another node",
    "started-by-hand": "it was started by hand, and belongs elsewhere",
}
"""The text for each reason why the core requested an action (core/protocol/actions.Reason)."""
STATE = {"held": "held here", "none": "not held here", "in-doubt": "in doubt"}

PROOF = {
    "farewell": "it left gracefully with nothing running",
    "agent": "its fence agent switched it off",
    "watchdog": "its watchdog has reset it by now",
    "suspend": "its daemon has suspended everything by now",
    "operator": "confirmed by an operator",
    "disk": "it reported on the heartbeat disk that it runs nothing",
}
"""The text for each kind of proof that a lost node runs nothing (core/model/config.ProofKind)."""
ON_DISK = {
    "moves": "its heartbeat moves",
    "runs-vms": "its heartbeat moves, and VMs may run there",
    "released": "its heartbeat moves, and it has given its VMs up",
    "still": "its heartbeat stands still",
    "no-path": "it cannot use the disk",
    "unreadable": "its cell is unreadable",
    "unknown": "this node has not read its heartbeat",
}
"""The text for what the heartbeat disk shows about a node (core/status/disk)."""
XAPI = {
    "offline": "offline: xapi has not started HA on this host",
    "starting": "starting: this host waits to join the liveset",
    "online": "online: this host is in the liveset",
    "disarmed": "disarmed: this host is never fenced, so its VMs do not fail over",
    "fencing": "fencing: this host is about to be reset",
    "stopped": "stopped: xapi has ended HA on this host",
    "excluded": "excluded: xapi has taken this host out of the liveset",
}
"""The text for each stage of a host in xapi mode (core/model/xapi)."""
ARBITER = {
    "off": "not yet in corosync.conf",
    "ready": "the heartbeat disk is ready: if half of the nodes fail or are cut off, one half goes on",
    "not-ready": "the loss of half of the nodes might stop the other half too",
    "bidding": "this half is bidding for the vote",
    "won": "this half has the vote",
    "refused": "this half does not get the vote",
}
"""The text for each state of the arbiter on the heartbeat disk (core/status/disk)."""
CHOICE = {
    "most-memory-left": "that node has the most free memory",
    "together": "it must run on the same node as",
    "preferred": "it prefers that node",
}
"""The text for each reason why the planner chose a node for a VM (core/placement/scoring)."""
NOT_STARTED = {
    "no-quorum": "its node has no quorum",
    "storage": "its storage has failed on its node",
    "no-proof": "waiting for proof that its lost node runs no VMs",
    "no-room": "no node can take it",
    "mirror": "no member has a current copy of its mirror",
    "given-up": "its node cannot keep it running",
    "disks": "its definition has other disks than it last ran with",
    "may-have-left": "it may run on a host outside the cluster",
    "frozen": "in conflict, so the cluster does not act on it",
    "panic": "VMs are not started or moved during a panic",
    "disarmed": "VMs are not started or moved while the cluster is disarmed",
    "manager": "the manager has not chosen a node for it yet ([service] relocate): you can use "
    "`corolistener vm start NAME --on NODE`",
    "soon": "it is being placed",
}
"""The text for each reason why no node starts a VM that should run (core/status/vm_states)."""
OWED = {
    **NOT_STARTED,
    "unkept": "not protected, because its definition cannot be stored",
    "bound": "not protected, because the other nodes do not meet its requirements",
    "unplaced": "suspended because its node had no lease, and not protected yet: run `virsh resume` on that node",
}
"""The text for each reason why a VM is down or could not be restarted elsewhere (core/status/vm_states)."""
DISARMED = {
    "asked": "it is about to stand down",
    "down": "it has stood down: its VMs run without a lease, and it has no watchdog",
    "fed": "the watchdog cannot be stopped (nowayout): the node is reset unless its daemon keeps running",
    "missing": "it was absent at `corolistener arm`",
}
"""The text for each step of a node after `disarm` (core/model/arming)."""
GAPS = {
    "disarmed": "no VM would fail over, because the cluster is disarmed and protects no VM",
    "no-node-left": "no node would be left to run the VMs",
    "no-quorum": "the nodes that are left would have no quorum, and nothing would be started",
    "no-device": "the nodes that are left would have no quorum, because the quorum device does not vote on NODES",
    "no-arbiter": "the nodes that are left might not get the heartbeat disk's vote",
    "no-ledger": "the nodes that are left could not change the ledger, so no VM would start",
    "state-disk": "no VM might start, because NODES cannot write to the state directory",
    "old-release": "half of the nodes could not go on alone",
    "not-in-sync": "the ledger would not let NODES go on alone yet",
    "link-dead": "nothing would fail over, because NODES cannot tell a lost node from its own dead public link",
    "no-agent": "nothing would fail over without an operator, because no timeout is a proof with two_node",
    "no-proof": "the failover would wait for an operator, because nothing could prove that a lost node is off",
    "no-replica": "the service would stay down, because no other node has the database",
    "no-standby": "the database's commits would hang until a standby is back",
    "not-streaming": "the database would stay down, hang or lose rows, because the standby on NODES does "
    "not follow the primary",
    "image-locks": "VMs would wait until the lost node boots again, because their storage keeps its locks",
    "old-console": "a VM whose console listens on its node's address might not start",
    "no-definition": "a VM might not start, because its stored definition is missing on NODES",
    "finding": "the failover might fail, because `check` has found a fault on NODES",
    "not-known-yet": "it is not known yet whether the VMs could start on NODES",
    "panic": "no VM would fail over, because the cluster is in a panic",
    "no-master": "the service would stay down, because no node that is left (NODES) could run it as master",
    "hold-ends": "the hold of NODES would end, and a watchdog would stop the VMs there too",
    "mirror-behind": "VMs would have no disk, because a mirror has no current copy apart from that on NODES",
}
"""What each obstacle to a failover would cost (core/status/failover). NODES stands for the nodes' names."""
WITHOUT_GAP = {
    "disarmed": "after `corolistener arm`",
    "panic": "after `corolistener recover`",
    "no-quorum": "with a quorum",
    "no-device": "with a quorum",
    "no-arbiter": "with the heartbeat disk's vote",
    "no-agent": "with fencing",
    "no-proof": "with fencing",
    "image-locks": "without these locks",
    "not-known-yet": "if they can",
}
"""The condition under which a plan holds, for the usual obstacles."""
NOT_SURVIVED = {
    "no": "not all VMs would survive",
    "not-known-yet": "it is not known yet whether all VMs would survive",
    "not-proven": "it is not proven that all VMs would survive",
}
"""The start of a sentence for each `one_more` of a tolerance (text/tolerance). The loss follows."""
THIRD_NODE = "corolistener join ADDRESS --vms none"
GAP_REMEDIES = {
    "disarmed": "run `corolistener arm`",
    "no-node-left": "to survive that, add a node",
    "no-quorum": "start or add more nodes; an even number of nodes without a tie-breaker needs a quorum device "
    "(`corolistener config qdevice HOST`)",
    "no-device": "start corosync-qdevice there, and check that it reaches corosync-qnetd",
    "no-arbiter": "`corolistener status` says why",
    "no-ledger": "start or add more nodes",
    "state-disk": "free up space there, or repair the file system",
    "old-release": "upgrade corolistener on NODES",
    "not-in-sync": "wait until the master has recorded them as in sync",
    "link-dead": "repair that link",
    "no-agent": "add a fence agent for NODES (`corolistener fence agent add NODE PROGRAM`), "
    f"a third node (`{THIRD_NODE}`), or a quorum device (`corolistener config qdevice HOST`)",
    "no-proof": "add a hardware watchdog, or a fence agent (`corolistener fence agent add NODE PROGRAM`), for NODES",
    "no-replica": "run `corolistener database setup` on another node",
    "no-standby": "add a replica, or replicate asynchronously",
    "not-streaming": "`corolistener status` says why",
    "image-locks": "use NFS 4, or set [vms] release_locks",
    "old-console": "upgrade corolistener on NODES",
    "no-definition": "if that lasts, upgrade or restart corolistener on the node where the VM has last run",
    "finding": "`corolistener status` names it",
    "not-known-yet": "ask again in a few seconds",
    "panic": "run `corolistener recover`",
    "no-master": "`corolistener status` says why",
    "hold-ends": "repair the daemon on NODES first",
    "mirror-behind": "`corolistener mirror list` shows the state of the other copy",
}
CLOSED = {str(code): text for code, text in ineligibility.WORDS.items()}
"""The text for each reason why a node does not accept VMs."""
MEMBERSHIP = {
    "joining": "joining: its corosync is in the ring, its daemon is not a member yet",
    "member": "member",
    "leaving": "member, leaving",
    "disallowed": "disallowed: it was cut off while the cluster continued",
    "dead": "not a member",
}
"""The state of a node (core/status/roster)."""
GONE = {"farewell": "it left gracefully", "lost": "it was lost or killed, or its daemon stopped answering"}
AWAITS = {
    "verdict": "the master admits the node once it has released everything and has the current corosync.conf",
    "eviction": "it has outdated VMs; the master removes it from the ring if it cannot destroy them",
    "operator": "it has outdated VMs and is not removed automatically: repair its libvirt, or use `corolistener kill NODE`",
    "recover": "no node is admitted or removed in a panic: `corolistener recover`, or use `corolistener kill NODE`",
    "arm": "it has outdated VMs, and destroys them after `corolistener arm`",
    "quorum": "no node is admitted or removed without a quorum: start or reconnect more nodes",
}
"""The text for each reason why a quarantined ("disallowed") node has not been readmitted yet (core/status/roster)."""


def describe(words: dict[str, str], code: object) -> str:
    """Return the description of a code. An unknown code, such as one from a newer daemon, is returned unchanged."""
    return words.get(str(code), str(code))


def describe_unmet_tolerance(found: Tolerance, loss: str) -> str:
    """Return that the VMs do not survive `loss`, as definitely as `plan --any` says it."""
    return f"{NOT_SURVIVED[found.get('one_more', 'not-proven')]} {loss}"


def describe_master_obstacle(node: Node, code: str) -> str:
    """Return the text for `code`, a reason why a node cannot be master. `node` is the node's entry in the daemon's status."""
    unable = node["unable"] if code == "cannot-serve" else None
    return describe(WHY, code) + (f": {unable}" if unable else "")


def describe_stray_cloud_ip(where: Appeared) -> str:
    """Return a message saying that another program has added the cloud IP to a network device of this node."""
    times = "once" if where["times"] == 1 else f"{where['times']} times, last"
    return f"another program put it on {where['device']} {times} {duration(where['ms_ago'])} ago, and it was removed"


def duration(milliseconds: int) -> str:
    """Return a duration in its two largest units: `3 d 4 h`, `5 min 0 s`, `0.4 s`."""
    seconds, rest = divmod(milliseconds, 1000)
    if seconds < 10:
        return f"{seconds}.{rest // 100} s"
    minutes, seconds = divmod(seconds, 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    parts = [(days, "d"), (hours, "h"), (minutes, "min"), (seconds, "s")]
    first = next(place for place, (amount, _) in enumerate(parts) if amount)
    return " ".join(f"{amount} {unit}" for amount, unit in parts[first : first + 2])


def panic_warning(told: Panic) -> str:
    """Return the warning line that is printed at the top of all output in panic mode, and while the cluster is disarmed."""
    if "disarmed_by" in told:
        until = "no VM is protected until `corolistener arm`"
        return f"DISARMED by {told['disarmed_by']} since {told['at']}: {told['reason']}; {until}"
    evidence = f" ({told['evidence']})" if told["evidence"] else ""
    since = f" since {told['at']}" if told["at"] else ""
    return f"PANIC{since}: {told['reason']}{evidence}; no decisions are made about VMs until `corolistener recover`"


def is_disarmed(status: Status) -> bool:
    """Return whether the cluster is disarmed."""
    return status["panic"] is not None and "disarmed_by" in status["panic"]


NO_QUORUM = "this node has no quorum: what follows is what it last knew"
"""The warning at the top of the output on a node without quorum. The node's data may be stale, because the other nodes may have
continued without this node."""


def leading_warnings(status: Status) -> list[str]:
    """Return the warnings that precede any output about the cluster: panic mode, a loss of quorum, and a wait."""
    return (
        ([panic_warning(status["panic"])] if status["panic"] else [])
        + ([] if status["quorate"] else [NO_QUORUM])
        + wait_lines(status)
    )


def wait_lines(status: Status) -> list[str]:
    """Return the line of a lone node, or the line that says what a failover waits for."""
    if not status["alone"] and is_waiting(status) and status["verdict"]["why"] == "proof":
        return [f"the failover waits: {status['verdict']['text']}{_wait_end_suffix(status)}"]
    return lone_node_lines(status)


def lone_node_lines(status: Status) -> list[str]:
    """Return the line that says what a lone node waits for, if it does."""
    if not status["alone"]:
        return []
    if is_waiting(status):
        return [f"this node waits: {status['alone']}{_wait_end_suffix(status)}"]
    return [f"this node cannot go on alone: {status['alone']}"]


def is_waiting(status: Status) -> bool:
    """Return whether this node's side waits for something that needs no operator."""
    return status["verdict"]["state"] == "waits"


def format_wait_left(status: Status) -> str | None:
    """Return how long this node's side still waits, such as `at most 16 s`; None if it does not wait, or knows no limit."""
    if not is_waiting(status) or not status["verdict"].get("limited"):
        return None
    return upper_limit(status["verdict"]["wait_ms"])


def wait_advice(status: Status) -> str:
    """Return the remedy of a problem while this node's side waits."""
    left = format_wait_left(status)
    return f"that ends by itself in {left}" if left else "wait: the cluster is working on that, and cannot tell for how long"


def _wait_end_suffix(status: Status) -> str:
    left = format_wait_left(status)
    return f"; that ends by itself in {left}" if left else ""


def upper_limit(milliseconds: int) -> str:
    """Return an upper limit, rounded up to seconds: `at most 2 min 7 s`."""
    minutes, seconds = divmod(max(1, ceil(milliseconds / 1000)), 60)
    return f"at most {minutes} min {seconds} s" if minutes else f"at most {seconds} s"


def config_version(config: FileVersion) -> str:
    """Format the version number of a corosync.conf, followed by the first digits of the file's hash."""
    return f"{config['version']} ({str(config['sha256'])[:8]})" if config["sha256"] else "none"


class Progress:
    """Prints each progress report of a corosync.conf transaction as one line."""

    def __init__(self, names: Mapping[int, str]) -> None:
        self._names = names
        self._stored = 0

    def __call__(self, progress: dict[str, Any]) -> None:
        print(self.format_report(progress), flush=True)

    def format_report(self, progress: dict[str, Any]) -> str:
        """Format one progress report of the daemon as a line (see PROGRESS in wire/control)."""
        node = self._names.get(progress.get("node", 0), f"node {progress.get('node')}")
        match progress.get("code"):
            case "votes":
                return f"setting the votes of {node} to {progress.get('votes')}"
            case "leaving":
                return "stopping corolistener and corosync; with VMs, this may take minutes"
            case "offered":
                self._stored = 0
                return f"version {progress.get('version')} is offered to the members"
            case "stored":
                self._stored += 1
                return f"stored by {node} ({self._stored} of {progress.get('members')})"
            case "not-stored":
                return f"{node} cannot store it: {progress.get('why') or 'no reason given'}"
            case other:
                fields = ", ".join(f"{name} {value}" for name, value in progress.items() if name != "code")
                return f"{other}: {fields}" if fields else str(other)


def describe_config_change(answer: Changed) -> str:
    """Return the final message for a successful change of corosync.conf."""
    if "stored" not in answer:
        return f"nothing to change: version {answer['version']} is in force"
    members = f", stored by {answer['stored']} of {answer['of']} members" if answer.get("of") else ""
    return f"version {answer['version']} is in force{members}"


def quorum_margin_warning(votes: int, needed: int) -> str:
    """Return the warning for a cluster that cannot lose another vote without losing quorum."""
    return f"warning: {votes} votes are present and quorum needs {needed}: one more lost vote ends the quorum"


def tie_breaker_advice(nodes: int, device: bool) -> str:
    """Return what a cluster needs for failover after it has grown or shrunk to this number of nodes; '' if nothing special."""
    if device and nodes == 1:
        return "the last node needs the quorum device's vote: join another node, or `corolistener config qdevice --remove`"
    if device:
        return "an odd number of nodes needs no quorum device: `corolistener config qdevice --remove`" if nodes % 2 else ""
    mend = "`corolistener fence agent add NODE PROGRAM`, or see `corolistener check`"
    return f"two nodes fail over only with fence agents or a quorum device: {mend}" if nodes == 2 else ""


def probation_notice(answer: Changed) -> str:
    """Return a line that states how long a change can still be rolled back automatically (probation time).

    Return "" if the daemon's answer has no probation time. Some changes need no probation.
    """
    if not answer.get("probation_ms"):
        return ""
    return f"if a node or the quorum is lost within {answer['probation_ms'] // 1000} s, the change is rolled back"


def describe_rollback(told: RolledBack, names: Mapping[int, str]) -> str:
    """Return a text that describes the state and the reason of a rollback. `told` is the daemon's record of the rollback."""
    nodes = ", ".join(names.get(node) or f"node {node}" for node in told["lost"])
    if not nodes:
        lost = "the quorum was"
    elif len(told["lost"]) == 1:
        lost = f"{nodes} was"
    else:
        lost = f"{nodes} were"
    done = (
        f"undone, back to version {told['to']}"
        if told["done"]
        else "not undone yet (the log shows why the rollback is pending)"
    )
    return f"{done}: {lost} lost soon after the change, {duration(told['ms_ago'])} ago"


def join_command(source: str) -> str:
    """Return the `join` command for a new node. `source` is the address of the member that the new node will contact.

    The command does not include the join token, because command lines are visible to all users.
    """
    return f"corolistener join {source or 'ADDRESS-OF-THIS-NODE'}"


def describe_pull_result(result: str, local: object, chosen: object) -> str:
    """Return the result of `config pull` as text. `local` and `chosen` identify the local and the chosen file, or are None."""
    here = f"version {local}" if local else "no file"
    return {
        "installed": f"installed version {chosen}; the previous version was {here}",
        "current": f"{here} is the newest there is",
        "unanswered": f"nobody answered; {here} is here",
        "refused": f"the other nodes' file cannot be used on this node; {here} stays",
    }[result]


def table(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Format rows as left-aligned columns, separated by two blanks. Control characters are replaced."""
    from rich.cells import cell_len  # only commands that print a table pay for this import

    shown = [[replace_control_characters(field) for field in row] for row in rows]
    widths = [max(map(cell_len, column)) for column in zip(*shown, strict=True)]
    for row in shown:
        yield "  ".join(field + " " * (most - cell_len(field)) for field, most in zip(row, widths, strict=True)).rstrip()
