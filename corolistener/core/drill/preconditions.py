"""Whether a node may be drilled, and what the command sees of it. The node itself asks the same before it obeys."""

from corolistener.answers.drill import Echo, Prospect
from corolistener.answers.vms import Gap
from corolistener.core.fencing import drill_results, proofs
from corolistener.core.fencing.drill_results import AGENT, WATCHDOG
from corolistener.core.mastership import database_hosts
from corolistener.core.membership import presence, waiver
from corolistener.core.model.config import ProofKind
from corolistener.core.placement import eligibility
from corolistener.core.status import failover, outages, unprotected
from corolistener.core.status.failover import Lack
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant, NodeId


def why_drill_is_refused(s: StatusScope, node: NodeId) -> str:
    """Return what forbids a drill, apart from `failover_gaps` and the VMs that a drain would move; '' if nothing does."""
    name = presence.node_name(s, node)
    if s.config.xapi is not None:
        return "in xapi mode, corolistener does not know the VMs of a host"
    if why := failover.why_ledger_is_unusable(s):
        return why
    if node not in s.group.present:
        return f"{name} is no member"
    left = unprotected.describe_node(s, node)
    if left["unknown"]:
        return f"the VMs of {name} are unknown: {eligibility.describe_silent_libvirt(s, node) or 'ask again in a moment'}"
    if left["count"]:
        which = ", ".join(each["name"] for each in left["vms"])
        if left["count"] > len(left["vms"]):
            which = "`corolistener vm list` there names them"
        return f"VMs that are not protected would be left on {name}: shut them down ({which})"
    if s.elected.master == node and (not s.config.serving.absent or database_hosts.has_cluster_a_database(s)):
        return f"{name} is master, and would take the service with it: `corolistener why master` shows how to move that"
    return ""


def failover_gaps(s: StatusScope, node: NodeId) -> list[Gap]:
    """Return why the cluster could not bear the node's loss. A means that has failed may be tried again without a proof."""
    found = failover.gaps_after_loss(s, frozenset({node}), any_time=True)
    if any(drill_results.has_failed(s.replica.ledger, node, means) for means in (AGENT, WATCHDOG)):
        return [each for each in found if each["why"] not in (Lack.PROOF.value, Lack.AGENT.value)]
    return found


def build_prospect(s: StatusScope, node: NodeId, now: Instant) -> Prospect:
    why = why_drill_is_refused(s, node)
    order = s.drill.order
    return {
        "refusal": why,
        "gaps": [] if why else failover_gaps(s, node),
        "boot": s.group.peers[node].boot if node in s.group.present else "",
        "watchdog_ms": _testable_watchdog_ms(s, node),
        "margin_ms": s.config.timing.margin_ms,
        "endurance": outages.node_endurance(s, node),
        "token": order.token if order is not None and s.drill.live else "",
        "echo": _latest_echo(s, now),
    }


def _testable_watchdog_ms(s: StatusScope, node: NodeId) -> int:
    known = proofs.announcement_of(s, node)
    if drill_results.has_failed(s.replica.ledger, node, WATCHDOG):
        return waiver.watchdog_timeout_ms(known)
    return known.watchdog_ms if s.quorum.exclusive and ProofKind.WATCHDOG in proofs.accepted_kinds(s, node) else 0


def _latest_echo(s: StatusScope, now: Instant) -> Echo | None:
    echo = s.drill.echo
    if echo is None or echo.order != s.drill.order:
        return None
    return {
        "step": echo.order.step.value,
        "ms_ago": now - s.drill.echo_at,
        "why": echo.why,
        "watchdog_ms": echo.watchdog_ms,
        "starved_ms": echo.starved_ms,
        "locked": list(echo.locked),
    }
