"""Rules about single nodes."""

from collections.abc import Iterator

from corolistener.answers.diagnosis import Answers
from corolistener.answers.status import Debt
from corolistener.core.model.ineligibility import REMEDIES, Closed
from corolistener.core.model.levels import OLDEST_MEMBER, OLDEST_RELEASE
from corolistener.diagnosis.rule import ERROR, NOTE, WARNING, Fault, Names, rule
from corolistener.text import health_text, hold_text, node_text, render, vm_text, why_text


def _unproven_debts(answers: Answers) -> list[Debt]:
    """Return the lost nodes whose VMs wait for a proof. Without a quorum, it may be this node that is lost."""
    if not answers["quorate"]:
        return []
    held = hold_text.held_nodes(answers)
    return [debt for debt in answers["owed"] if debt["proof"] is None and debt["node"] not in held]


@rule(
    "reset-coming",
    ERROR,
    meaning="This node has stopped feeding its watchdog.",
    remedy="Bring its network back, or wait for its boot.",
    local=True,
)
def _reset_coming(answers: Answers, names: Names) -> Iterator[Fault]:
    if "reset_ms" not in answers or "xapi" in answers:
        return
    node = answers["node"]["id"]
    why = "it has no lease, and cannot confirm that its VMs and its service have stopped"
    remedy = "only the return of the quorum, or of a storage that hangs, prevents that"
    if "isolation" in answers and answers["isolation"]["state"] == "resetting":
        why = f"it is isolated, and {answers['isolation']['why']}"
        remedy = "wait for its boot"
    when = f"will be reset within {render.duration(answers['reset_ms'])}" if answers["reset_ms"] else "is overdue for its reset"
    yield Fault(f"{names(node)} {when}: {why}", remedy, node)


@rule(
    "node-isolated",
    ERROR,
    meaning="This node has halted its VMs, and blocks their storage.",
    remedy="Bring its network back; see [the switch](docs/guide/troubleshooting.md#the-switch-is-away).",
    local=True,
)
def _node_isolated(answers: Answers, names: Names) -> Iterator[Fault]:
    if "isolation" in answers and answers["isolation"]["state"] in ("isolating", "isolated"):
        node = answers["node"]["id"]
        text = f"{names(node)} is isolated: its VMs are halted, and it blocks its own traffic to their storage"
        yield Fault(text, "bring the network back, and the VMs continue; do not stop the daemon", node)


@rule(
    "node-too-old",
    ERROR,
    meaning=f"A node's daemon is from before {OLDEST_RELEASE}, and [the members ignore it](../internals/rules.md#rule-57).",
    remedy=f"Install {OLDEST_RELEASE} there, and then this release. Do not stop the old daemon: with a watchdog, it waits for "
    "the members until systemd kills it, and the host is reset.",
    local=True,
)
def _node_too_old(answers: Answers, names: Names) -> Iterator[Fault]:
    """Name each daemon that is refused.

    The package skips no release under a running daemon. An old daemon with a watchdog waits for a commit before it stops.
    """
    for node in answers["nodes"]:
        if "refused_protocol" not in node:
            continue
        level = node["refused_protocol"]
        name = names(node["id"])
        remedy = f"on {name}, install this release"
        if level < OLDEST_MEMBER:
            remedy = f"on {name}, install {OLDEST_RELEASE}, and then this release; do not stop its daemon, which can hang"
        yield Fault(f"{name} {why_text.too_old(level)}", remedy, node["id"])


def _daemonless_nodes(answers: Answers, besides: int) -> list[int]:
    """Return the nodes that are held, or are in corosync's ring without a working daemon."""
    others = (each for each in answers["nodes"] if each["id"] != besides and not each["member"])
    return [each["id"] for each in others if each.get("held") or each["status"] == "joined"]


@rule(
    "proof-missing",
    ERROR,
    meaning="VMs wait for a proof that a lost node is off.",
    remedy="Wait for the agent or the timeout, or "
    "[give the proof](docs/guide/troubleshooting.md#a-lost-node-is-not-proven-off).",
)
def _proof_missing(answers: Answers, names: Names) -> Iterator[Fault]:
    for debt in _unproven_debts(answers):
        node = debt["node"]
        details = [f"{vm_text.format_count(debt['vms'])} waiting"]
        if debt["agent_waits_ms"]:
            grace = f"{render.upper_limit(debt['grace_ms'])} more" if "grace_ms" in debt else "time"
            details.append(f"it gets {grace} to appear, after a start or an outage of the network")
        if "limit_ms" in debt:
            details.append(f"a timeout proves it in {render.upper_limit(debt['limit_ms'])}")
        if "agent_said" in debt:
            details.append(f"its fence agent failed: {debt['agent_said']}")
        details += (line for each in answers["nodes"] if each["id"] == node for line in why_text.disk_heartbeat_lines(each))
        if "witness" in debt:
            details.append(f"its fence agent waits for {render.upper_limit(debt['witness_ms'])}: {debt['witness']}")
        remedy = f"bring {names(node)} or its network back; only {why_text.fence_confirm_advice(node, names.by_id)}"
        if render.is_waiting(answers):
            remedy = render.wait_advice(answers)
        elif not answers["ledger"]["open"] and (broken := _daemonless_nodes(answers, besides=node)):
            remedy = f"bring {names(node)} back, or repair the daemon on {names.join(broken)}: too few work to store a proof"
        elif answers["verdict"]["why"] in ("outdated", "incomplete"):
            remedy = answers["verdict"]["text"]  # this half refuses a confirmation
        yield Fault(f"{names(node)} is lost, with no proof yet that it runs nothing: {'; '.join(details)}", remedy, node)


@rule(
    "drill-failed",
    ERROR,
    meaning="A node's watchdog, fence agent or locks have failed a [drill](docs/guide/fencing.md#the-drill).",
    remedy="Repair that, and repeat the drill.",
)
def _drill_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["drills"]:
        if not each["passed"]:
            text = f"{names(each['node'])} has failed the drill of its {each['means']}: {each['text']}"
            remedy = (
                f"repair that, and repeat `corolistener drill {names.as_argument(each['node'])}`; its --clear drops the result"
            )
            yield Fault(text, remedy, each["node"], each["means"])


@rule(
    "cannot-be-master",
    ERROR,
    meaning="A member lacks something that a master needs.",
    remedy="Repair what the line names; see "
    "[no master](docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run).",
)
def _cannot_be_master(answers: Answers, names: Names) -> Iterator[Fault]:
    for node in answers["nodes"]:
        if "cannot-serve" in node["why"]:
            text = f"{names(node['id'])} cannot become master: {node['unable'] or render.WHY['cannot-serve']}"
            yield Fault(text, "repair that, and it is eligible again within 30 s", node["id"])


@rule(
    "node-absent",
    WARNING,
    meaning="A node of the nodelist is no member.",
    remedy="See [the node](docs/guide/troubleshooting.md#a-node-does-not-come-back).",
)
def _node_absent(answers: Answers, names: Names) -> Iterator[Fault]:
    unproven = {debt["node"] for debt in _unproven_debts(answers)}
    for node in answers["nodes"]:
        starting = node["id"] == answers["node"]["id"] and node["status"] == "joined"
        if node["member"] or starting or node.get("held") or "refused_protocol" in node or node["id"] in unproven:
            continue
        details = [f"it {why_text.explain_absence(node).replace(': ', ', so ')}"]
        details += why_text.disk_heartbeat_lines(node)
        if answers["quorate"] and (proof := node_text.proof_kind(node, answers)):
            details = [f"it runs nothing ({render.describe(render.PROOF, proof)})"]
        text = f"{names(node['id'])} is {node_text.describe_state(node, answers)}: {'; '.join(details)}"
        remedy = "start corolistener there" if node["status"] == "joined" else "bring it back"
        yield Fault(text, f"{remedy}; see `corolistener why node {names.as_argument(node['id'])}`", node["id"])


@rule(
    "node-disallowed",
    WARNING,
    meaning="A node has returned, and is not readmitted yet.",
    remedy="See [the node](docs/guide/troubleshooting.md#a-node-does-not-come-back).",
)
def _node_disallowed(answers: Answers, names: Names) -> Iterator[Fault]:
    awaits = answers["info"]["awaits"] if "info" in answers else {}
    for node in answers["nodes"]:
        if "disallowed" in node["why"] and answers.get("hold") != "holds":
            remedy = render.describe(render.AWAITS, awaits.get(str(node["id"]), "verdict"))
            yield Fault(f"{names(node['id'])} is disallowed: {render.WHY['disallowed']}", remedy, node["id"])


@rule(
    "node-takes-no-vms",
    WARNING,
    meaning="A member's libvirt is down or hangs, or the member lacks its required watchdog or the heartbeat disk.",
    remedy="Repair what the line names.",
)
def _node_takes_no_vms(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["vms"]["nodes"] if "vms" in answers else ():
        if each["why"] in (Closed.HYPERVISOR_SILENT, Closed.NO_WATCHDOG, Closed.DISK_LOST):
            remedy = REMEDIES[each["why"]]
            if each["why"] == Closed.DISK_LOST:
                remedy = f"{health_text.RECONNECTS} {remedy}"
            text = f"{names(each['id'])} takes no VMs: {render.describe(render.CLOSED, each['why'])}"
            yield Fault(text, remedy, each["id"], kind=each["why"])


@rule("node-without-vote", WARNING, meaning="A member has no vote.", remedy="`corolistener votes 1 --node NODE`")
def _node_without_vote(answers: Answers, names: Names) -> Iterator[Fault]:
    for node in answers["info"]["voteless"] if "info" in answers else ():
        yield Fault(f"{names(node)} has no vote", f"`corolistener votes 1 --node {names.as_argument(node)}` gives it one", node)


@rule("maintenance", NOTE, meaning="A node gets no VMs.", remedy="`corolistener maintenance NODE off`")
def _node_in_maintenance(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["vms"]["nodes"] if "vms" in answers else ():
        if (maintenance := each["maintenance"]) is None:
            continue
        text = node_text.describe_maintenance(each, answers["vms"])
        remedy = f"when the work there is done, `corolistener maintenance {names.as_argument(each['id'])} off` ends it"
        kind = "voter" if each["hypervisor"] is False else "host"
        if maintenance["leaving"]:
            kind = "leaving"
            text = f"{names(each['id'])} is in maintenance: it leaves"
            remedy = "it ends when the node is back"
        elif maintenance["by"]:
            text += f"{';' if ': ' in text else ':'} requested by {maintenance['by']}"
        yield Fault(text, remedy, each["id"], kind=kind)
