"""The ledger's rows with the results of drills.

Safety rule 48, a failed drill: A watchdog or a fence agent that has failed its drill is no proof. A row of the ledger says so,
and no member accepts that kind of proof about the node.
"""

import json
from collections.abc import Iterable

from corolistener.answers.status import DrillResult
from corolistener.core.model.config import ProofKind
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import Ledger
from corolistener.core.protocol.requests import DrillRequest
from corolistener.ids import NodeId

PASSED = "drill-passed"
FAILED = "drill-failed"
AGENT = ProofKind.AGENT.value
WATCHDOG = ProofKind.WATCHDOG.value
LOCKS = "locks"
MEANS = (AGENT, WATCHDOG, LOCKS)


def _row_key(node: NodeId, means: str) -> str:
    return f"{node} {means}"


def has_failed(ledger: Ledger, node: NodeId, means: str) -> bool:
    return (FAILED, _row_key(node, means)) in ledger.extras


def trusted_proof_kinds(ledger: Ledger, node: NodeId, kinds: Iterable[ProofKind]) -> tuple[ProofKind, ...]:
    """Return those kinds of proof about the node that have not failed a drill."""
    return tuple(kind for kind in kinds if not has_failed(ledger, node, kind.value))


def rows_for_request(ledger: Ledger, request: DrillRequest) -> tuple[Extra, ...]:
    """Return the change that stores a result, or clears the node's failures."""
    if not request.means:
        return tuple(each for each in rows_to_remove_node(ledger, request.node) if each.kind == FAILED)
    key = _row_key(request.node, request.means)
    text = json.dumps({"at": request.at, "text": request.text})
    if request.passed:
        return Extra(FAILED, key), Extra(PASSED, key, text)
    return Extra(FAILED, key, text), Extra(PASSED, key)


def rows_to_remove_node(ledger: Ledger, node: NodeId) -> tuple[Extra, ...]:
    """Return the change that removes all results of a node."""
    rows = (Extra(kind, _row_key(node, means)) for kind in (FAILED, PASSED) for means in MEANS)
    return tuple(each for each in rows if (each.kind, each.key) in ledger.extras)


def nodes_with_results(ledger: Ledger) -> set[NodeId]:
    """Return the nodes that have a result."""
    return {NodeId(each["node"]) for each in last_results(ledger)}


def last_results(ledger: Ledger) -> list[DrillResult]:
    """Return the last result of each node and means."""
    found: list[DrillResult] = []
    for row in ledger.extras.values():
        if row.kind in (PASSED, FAILED):
            node, means = row.key.split()
            told = json.loads(row.text)
            found.append(DrillResult(node=int(node), means=means, passed=row.kind == PASSED, at=told["at"], text=told["text"]))
    return sorted(found, key=lambda each: (each["node"], each["means"]))
