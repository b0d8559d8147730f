"""Rules about the quorum, the master, the ledger and the orders of operators."""

from collections.abc import Iterator

from corolistener.answers.diagnosis import Answers
from corolistener.diagnosis.rule import ERROR, NOTE, WARNING, Fault, Names, rule
from corolistener.text import arming_text, health_text, hold_text, render

NOT_THE_NETWORK = ("corosync", "removed")
"""The verdicts that the return of the other nodes does not end."""


@rule(
    "daemon-broken",
    ERROR,
    meaning="The daemon has found a bug, and decides nothing.",
    remedy="Restart it, and [report that](docs/guide/troubleshooting.md#report-a-bug).",
    local=True,
)
def _daemon_broken(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["mode"] == "broken":
        text = "this daemon has stopped making decisions: an invariant was violated"
        yield Fault(text, "restart it, and report the journal that it has saved", answers["node"]["id"])


@rule(
    "node-held",
    ERROR,
    meaning="A node has no working daemon. Its VMs run on unattended.",
    remedy="[Repair the daemon](docs/guide/troubleshooting.md#the-daemon-is-dead-hangs-or-cannot-start), do not reboot.",
    local=True,
)
def _node_held(answers: Answers, names: Names) -> Iterator[Fault]:
    """The keeper hears a held node, so this is current without a lease too."""
    for node in hold_text.held_nodes(answers):
        state = hold_text.MAY_BE_HELD if answers.get("hold") in ("waits", "unconfirmed") else hold_text.HELD
        yield Fault(
            f"{names(node)} {state}", hold_text.held_node_advice(names.as_argument(node), answers["lease"]["valid"]), node
        )


@rule(
    "on-hold",
    ERROR,
    meaning="Too few daemons work for a lease. This node's VMs run on.",
    remedy="[Repair the other daemons](docs/guide/troubleshooting.md#the-daemon-is-dead-hangs-or-cannot-start), do not reboot.",
    local=True,
)
def _on_hold(answers: Answers, names: Names) -> Iterator[Fault]:
    if _is_on_hold(answers):
        text = "this node has no lease, because too few daemons work: its VMs run on, but none is started or fails over"
        yield Fault(text, f"on {names.join(hold_text.held_nodes(answers))}, {hold_text.REPAIR}", answers["node"]["id"])


def _is_on_hold(answers: Answers) -> bool:
    """Return whether this node's VMs run on its hold while a node is held. A daemon that restarts uses its hold for a moment
    too."""
    return answers.get("hold") == "holds" and bool(hold_text.held_nodes(answers))


@rule(
    "hold-unconfirmed",
    WARNING,
    meaning="For a minute, the keepers have not confirmed this node's hold. Its VMs would not outlive the daemon.",
    remedy="See `systemctl status corolistener-keeper` on every node. If a keeper is too old, reboot its host.",
    local=True,
)
def _hold_unconfirmed(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers.get("hold") == "unconfirmed":
        node = answers["node"]["id"]
        text = f"the VMs of {names(node)} would not outlive its daemon: the keepers do not confirm its hold"
        yield Fault(text, "see `systemctl status corolistener-keeper` on every node", node)


@rule("panic", ERROR, meaning="An operator has stopped all decisions about VMs.", remedy="`corolistener recover`")
def _cluster_in_panic(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["panic"] and not render.is_disarmed(answers):
        yield Fault(render.panic_warning(answers["panic"]), "remove the cause, then run that command")


@rule("disarmed", ERROR, meaning="No VM is protected.", remedy="`corolistener arm`")
def _cluster_disarmed(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["panic"] and render.is_disarmed(answers):
        yield Fault(render.panic_warning(answers["panic"]), "`corolistener arm --dry-run` shows what has changed meanwhile")


@rule(
    "node-cut-off",
    ERROR,
    meaning="This node reaches no other node, and has also lost its storage or its uplink.",
    remedy="Bring the network back: look at the switch, and at this node's cable.",
    local=True,
)
def _node_cut_off(answers: Answers, names: Names) -> Iterator[Fault]:
    """Silent nodes may be off. If something else is out of reach too, the network is the likelier cause."""
    me = answers["node"]["id"]
    others = [each for each in answers["nodes"] if each["id"] != me]
    if not others or any(each["status"] == "joined" for each in others) or answers["verdict"]["why"] in NOT_THE_NETWORK:
        return
    if answers["quorate"] and answers["verdict"]["why"] not in ("ballot", "link-dead"):
        return
    if sign := next(_signs_of_a_cut(answers, me), ""):
        text = f"{names(me)} is cut off from the network: it reaches no other node, and {sign}"
        remedy = f"bring the network back: look at the switch, and at the cable of {names(me)}"
        yield Fault(text, f"{remedy}; if both work, start the storage and the other nodes", me)


def _signs_of_a_cut(answers: Answers, me: int) -> Iterator[str]:
    health = answers["health"]
    yield from (f"it has lost {each['storage']}" for each in health["storages"] if each["node"] == me)
    yield from (f"{each['device']} has no uplink" for each in health["uplinks"] if each["node"] == me and each["count"])
    if any("disk_error" in each for each in answers["nodes"]):
        yield "it has lost the heartbeat disk"
    if answers["verdict"]["why"] in ("link-dead", "no-network"):
        yield "its public link is dead"


@rule(
    "no-quorum",
    ERROR,
    meaning="This node reaches too few others.",
    remedy="See [no quorum](docs/guide/troubleshooting.md#there-is-no-quorum).",
    local=True,
)
def _no_quorum(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["quorate"] or _is_on_hold(answers):
        return
    text = "this node has no quorum: it can neither be master nor run VMs"
    info = answers.get("info")
    if info and info["votes"] < info["quorum"]:
        text += f" (votes present: {info['votes']}, needed: {info['quorum']})"
    remedy = "bring the network back, or start the other nodes"
    if answers["verdict"]["why"] in NOT_THE_NETWORK:
        remedy = answers["verdict"]["text"]
    elif render.is_waiting(answers) and answers["verdict"]["why"] != "ballot":  # a ballot can be lost
        remedy = render.wait_advice(answers)
    yield Fault(text, remedy)


@rule(
    "cannot-go-on-alone",
    ERROR,
    meaning="One of two halves cannot take over without an operator.",
    remedy="See [two nodes](docs/guide/fencing.md#a-node-that-is-alone).",
    local=True,
)
def _cannot_go_on_alone(answers: Answers, names: Names) -> Iterator[Fault]:
    if not render.is_waiting(answers) and not hold_text.held_nodes(answers):
        for line in render.lone_node_lines(answers):
            yield Fault(line, "bring the other nodes back if you can")


@rule(
    "needs-operator",
    ERROR,
    meaning="The members have a quorum, but cannot take over without you.",
    remedy="Do what the line says. See [no quorum](docs/guide/troubleshooting.md#there-is-no-quorum).",
    local=True,
)
def _needs_operator(answers: Answers, names: Names) -> Iterator[Fault]:
    """A verdict that the rules about the quorum, a half and a lost node's VMs do not show."""
    verdict = answers["verdict"]
    if verdict["state"] != "needs-operator" or not answers["quorate"] or answers["alone"]:
        return
    if verdict["why"] == "held" or _is_on_hold(answers):
        return
    if verdict["why"] != "no-proof" or not answers["owed"]:
        yield Fault(f"the members cannot take over: {verdict['text']}", "waiting does not end that", kind=str(verdict["why"]))


@rule(
    "waits-to-go-on",
    WARNING,
    meaning="One of two halves waits for a vote or a proof, for the time that it shows.",
    remedy="Nothing.",
    local=True,
)
def _waits_to_go_on(answers: Answers, names: Names) -> Iterator[Fault]:
    if render.is_waiting(answers) and answers["alone"]:
        yield Fault(f"this node waits: {answers['alone']}", render.wait_advice(answers))


@rule(
    "corosync-foreign",
    ERROR,
    meaning="corosync runs with another file, such as Debian's sample.",
    remedy="`systemctl restart corosync`",
    local=True,
)
def _corosync_foreign(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["foreign"]:
        text = f"corosync runs with another file: {answers['foreign']}"
        yield Fault(text, "`corolistener check` compares both", answers["node"]["id"])


@rule("link-missing", ERROR, meaning="Two nodes cannot reach each other.", remedy="Repair that network.", local=True)
def _link_missing(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["missing_links"]:
        pair = names.join((each["node"], each["other"]))
        text = f"{pair} do not hear each other: {names(each['heard_by'])} hears both, so the three cannot form a stable ring"
        yield Fault(text, "repair the network between these two", subject=pair)


@rule(
    "corosync-stopped",
    ERROR,
    meaning="This node has left the ring, so that the others can form one.",
    remedy="Repair the network.",
    local=True,
)
def _corosync_stopped(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["corosync_stopped"]:
        text = "corosync is stopped on this node: the other nodes could not form a ring with it"
        yield Fault(text, "repair the network, and corosync starts again by itself", answers["node"]["id"])


@rule(
    "arbiter-refused",
    ERROR,
    meaning="This half does not get the heartbeat disk's vote.",
    remedy="Repair its path to the [disk](docs/guide/storage.md#the-heartbeat-disk), or bring the other half back.",
    local=True,
)
def _arbiter_refused(answers: Answers, names: Names) -> Iterator[Fault]:
    if "arbiter" in answers and answers["arbiter"]["state"] == "refused":
        yield Fault(health_text.describe_arbiter(answers["arbiter"]), "`corolistener disk status` shows who has the vote")


@rule(
    "no-master",
    ERROR,
    meaning="No member can be master.",
    remedy="See [no master](docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run).",
)
def _no_master(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["quorate"] and answers["master"] is None and any(each["member"] for each in answers["nodes"]):
        yield Fault("there is no master: no member can be master", "`corolistener why master` has the reason of each")


@rule(
    "ledger-closed",
    ERROR,
    meaning="Too few members have an intact ledger.",
    remedy="See [the ledger](docs/guide/troubleshooting.md#the-ledger-does-not-open).",
)
def _ledger_closed(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["ledger"]["waits"] and not hold_text.held_nodes(answers):  # to force it open could run the held VMs twice
        remedy = "start the absent nodes; only if their disks are gone for good, `corolistener recover --ledger` forces it open"
        yield Fault(f"the ledger is not open: {answers['ledger']['waits']}", remedy)


@rule(
    "xapi-fencing",
    ERROR,
    meaning="This host of xapi is about to be reset.",
    remedy="Afterwards, see `corolistener incident last`.",
    local=True,
)
def _xapi_fencing(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers.get("xapi") == "fencing":
        yield Fault(render.XAPI["fencing"], "after the reset, see `corolistener incident last`", answers["node"]["id"])


@rule(
    "xapi-not-restarted",
    ERROR,
    meaning="xapi has failed, and the daemon cannot run its restart.",
    remedy="Restart xapi, and repair the program of `[xapi] restart`.",
    local=True,
)
def _xapi_not_restarted(answers: Answers, names: Names) -> Iterator[Fault]:
    if why := answers.get("xapi_not_restarted"):
        text = f"xapi has failed, and corolistener cannot run its restart: {why}"
        yield Fault(text, "restart xapi, and repair the program of [xapi] restart", answers["node"]["id"])


@rule(
    "xapi-unchecked",
    WARNING,
    meaning="The daemon cannot run the health check of xapi.",
    remedy="Repair the program of `[xapi] health_check`, or free what the host lacks.",
    local=True,
)
def _xapi_unchecked(answers: Answers, names: Names) -> Iterator[Fault]:
    if why := answers.get("xapi_unchecked"):
        text = f"corolistener cannot run the health check, so a failed xapi goes unnoticed: {why}"
        yield Fault(text, "repair the program of [xapi] health_check, or free what the host lacks", answers["node"]["id"])


@rule(
    "xapi-disarmed",
    WARNING,
    meaning="This host of xapi is never fenced.",
    remedy="Disable and enable HA in the pool.",
    local=True,
)
def _xapi_disarmed(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers.get("xapi") == "disarmed":
        yield Fault(render.XAPI["disarmed"], "disable and enable HA in the pool", answers["node"]["id"])


@rule(
    "no-lease",
    WARNING,
    meaning="No quorum has confirmed this node lately.",
    remedy="See [slow daemons](docs/guide/troubleshooting.md#the-daemon-is-slow).",
    local=True,
)
def _no_lease(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["quorate"] and not answers["lease"]["valid"] and not _is_on_hold(answers):
        text = "this node has no lease: no quorum has confirmed it lately, so what it shows may be outdated"
        yield Fault(text, "if that lasts, look for an overloaded host or network", answers["node"]["id"])


@rule(
    "arming-incomplete",
    WARNING,
    meaning="A node has not followed `disarm` or `arm`.",
    remedy="Repeat the command when the node is a member.",
)
def _arming_incomplete(answers: Answers, names: Names) -> Iterator[Fault]:
    for line in arming_text.straggler_lines(answers):
        yield Fault(line, f"repeat `corolistener {'disarm' if render.is_disarmed(answers) else 'arm'}` when they are members")


@rule(
    "arbiter-not-ready",
    WARNING,
    meaning="The tie-breaker is not ready: the loss of half of the nodes might stop the other half too.",
    remedy="See `corolistener disk status` on each node.",
)
def _arbiter_not_ready(answers: Answers, names: Names) -> Iterator[Fault]:
    if "arbiter" in answers and answers["arbiter"]["state"] in ("off", "not-ready", "bidding"):
        text = f"the tie-breaker is not ready: {health_text.describe_arbiter(answers['arbiter'])}"
        yield Fault(text, "if that lasts, see `corolistener disk status` on each node")


@rule(
    "xapi-no-disk",
    NOTE,
    meaning="xapi's [state file](docs/coming-from/vmmanager-cman-xen.md#the-state-file) has no room for a heartbeat disk.",
    remedy="Use a heartbeat SR on LVM, or set `[disk] device`.",
    local=True,
)
def _xapi_no_disk(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers.get("xapi_diskless"):
        text = "there is no heartbeat disk: the state file has no room for it, so a lost host cannot give the proof `disk`"
        if len(answers["nodes"]) % 2 == 0:
            text += ", and the disk is no tie-breaker between equal halves"
        yield Fault(text, "to get one, enable HA with a heartbeat SR on LVM, or set [disk] device")


@rule("ledger-opening", NOTE, meaning="The members have not agreed on the ledger yet.", remedy="Wait.")
def _ledger_opening(answers: Answers, names: Names) -> Iterator[Fault]:
    ledger = answers["ledger"]
    if answers["quorate"] and not (ledger["open"] or ledger["waits"] or answers["alone"]):
        yield Fault("the ledger is not open: no quorum has agreed on it yet", "wait a few seconds")


@rule("ledger-doubted", NOTE, meaning="This node's ledger may lack changes.", remedy="Wait until it has caught up.", local=True)
def _ledger_doubted(answers: Answers, names: Names) -> Iterator[Fault]:
    if doubt := answers["ledger"]["doubt"]:
        yield Fault(f"this node is no witness of the ledger: {doubt}", "it catches up by itself", answers["node"]["id"])


@rule("daemon-changing", NOTE, meaning="This daemon starts or stops.", remedy="Wait.", local=True)
def _daemon_changing(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["mode"] not in ("running", "broken"):
        yield Fault(f"this daemon is {render.describe(render.MODE, answers['mode'])}", "wait for it", answers["node"]["id"])
