"""The liveset and the master lock are rows of the ledger, one for each host.

Safety rule 32, a dead host: A host is dead for xapi only by a committed proof about the whole host, because xapi restarts its
VMs, which the daemon can neither see nor suspend.

Safety rule 34, the master lock: At most one live host has xapi's master lock. The cluster's master grants a claim only if no
other row of the generation has the lock. Only a proof or a new start of the holder frees it.

The cluster's master writes them from the members' reports and from the proofs. It need not be xapi's master, nor be online.

While a member uses a liveset, every absent host that is not dead needs a proof. That includes a host without a row, and a host
that no daemon has seen since a cold start.

| proof | what makes it true |
|---|---|
| `farewell` | The host reports that xapi has stopped it. A daemon whose stack is started ends without `Farewell`. |
| `reboot` | The ledger has another boot id than the row. |
| `watchdog` | Safety rule 33. |
| `disk` | A bound host with fast timers stores that it never feeds again, and answers with its watchdog's timeout. |
| `suspend` | Nothing: it is never accepted. |

After the answer on the disk, the master waits for that timeout and `margin_ms`. Agents spare a disarmed host, a host that is
missing at the enabling, and all hosts while no member has a started stack. A half that has won the disk's vote needs no further
proof about a dead host. A host that finds itself dead fences itself, and is online again only by a new start.

Like xhad, this assumes that xapi starts no VM after a boot before `ha_start_daemon` has succeeded, and that a host which xapi
has stopped runs no VM that another host would restart. The run directory must last as long as the boot.

A host answers TRUE to a claim when it has stored the committed row with that claim. It withdraws a claim that it has answered
with FALSE, so that a late grant is void.
"""

import json
from dataclasses import asdict, fields, replace
from functools import lru_cache

from corolistener.core.ledger import replication
from corolistener.core.membership import presence
from corolistener.core.model.config import ProofKind
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import Rows
from corolistener.core.model.xapi import ENDED, ENGAGED, JOINED, HostRow, HostStage
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import HostReport
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import NodeId

KIND = "xapi"
REBOOT = "reboot"
"""The proof about a host that has announced another boot id."""


@lru_cache(maxsize=256)
def _parse_row(text: str) -> HostRow:
    values = json.loads(text)
    return HostRow(**{each.name: values[each.name] for each in fields(HostRow) if each.name in values})


def ledger_host_rows(s: XapiScope) -> dict[NodeId, HostRow]:
    """Return the rows of all generations in this node's ledger, committed or not."""
    return {NodeId(int(key)): _parse_row(each.text) for (kind, key), each in s.replica.ledger.extras.items() if kind == KIND}


def is_ledger_committed(s: XapiScope) -> bool:
    """Return whether all rows of this node's ledger are committed."""
    return replication.committed_index(s) == s.replica.version.index


def adopt_committed_rows(s: XapiScope) -> None:
    """Take over the rows of this host's generation when they are committed, and log the changes."""
    if s.xapi.own.pool is None or not is_ledger_committed(s):
        return
    rows = tuple(sorted((node, row) for node, row in ledger_host_rows(s).items() if row.generation == s.xapi.pool.generation))
    for node, row in rows if s.xapi.own.stage in JOINED else ():
        before = s.xapi.committed_row(node)
        if row.proof and not before.proof:
            s.out.log(NoteCode.XAPI_HOST_DEAD, node=node, proof=row.proof)
        if row.master and not before.master:
            s.out.log(NoteCode.XAPI_MASTER, node=node)
    s.xapi.change_checkpoint(rows=rows)


def protected_hosts(s: XapiScope) -> dict[NodeId, HostRow]:
    """Return the row of each node, if a member uses a liveset that was formed. Otherwise HA is off, and no host is fenced."""
    rows = ledger_host_rows(s)
    used = {each.generation for each in s.xapi.reports.values() if each.stage in ENGAGED}
    generation = min((row.generation for row in rows.values() if row.generation in used), default="")
    rows = {node: row for node, row in rows.items() if row.generation == generation}
    return {each.id: rows.get(each.id, HostRow(generation, armed=True)) for each in s.in_force.nodes if generation}


def next_host_rows(s: XapiScope) -> Rows:
    """Return the master's change of the rows."""
    if s.config.xapi is None:
        return Rows()
    old = protected_hosts(s) | ledger_host_rows(s)
    reports = {node: each for node, each in sorted(s.xapi.reports.items()) if _is_report_current(s, node, each)}
    new = {node: _with_proof(s, node, row) for node, row in old.items()}
    for node, report in reports.items():
        if (row := _row_after_report(s, new.get(node), report, reports)) is not None:
            new[node] = row
    for node, report in reports.items():
        if node in new and new[node].session == report.session:
            new[node] = _with_master_lock(new, node, report)
    changed = sorted((node, row) for node, row in new.items() if row != old.get(node))
    return Rows(extras=tuple(Extra(KIND, str(node), json.dumps(asdict(row))) for node, row in changed))


def _is_report_current(s: XapiScope, node: NodeId, report: HostReport) -> bool:
    known = s.replica.ledger.known.get(node)
    return bool(report.generation) and node in s.group.present and known is not None and known.boot == report.boot


def _with_proof(s: XapiScope, node: NodeId, row: HostRow) -> HostRow:
    """Return the row with the proof that its host runs nothing, if there is one."""
    found = row.proof or why_host_is_dead(s, node, row)
    return replace(row, armed=False, proof=found, master="") if found else row


def why_host_is_dead(s: XapiScope, node: NodeId, row: HostRow) -> str:
    """Return why the host of this row runs nothing, or ''."""
    known = s.replica.ledger.known.get(node)
    proven = s.replica.ledger.proof_about(node)
    if known is not None and row.boot not in ("", known.boot):
        return REBOOT
    counts = proven is not None and proven.kind is not ProofKind.SUSPEND and not presence.is_present(s, node)
    return str(proven.kind.value) if proven is not None and counts else ""


def _row_after_report(
    s: XapiScope, row: HostRow | None, report: HostReport, reports: dict[NodeId, HostReport]
) -> HostRow | None:
    """Return a member's row after its report. A new liveset gets all its rows in one change."""
    if row is None or row.session != report.session:
        ready = {node for node, each in reports.items() if each.ready and each.generation == report.generation}
        complete = not report.founding or all(each.id in ready for each in s.in_force.nodes)
        return HostRow(report.generation, report.boot, report.session, armed=True) if report.ready and complete else row
    if row.proof:
        return row
    if report.stage in ENDED:
        return replace(row, armed=False, proof=ProofKind.FAREWELL.value, master="")
    return replace(row, armed=report.stage not in (HostStage.DISARMED, HostStage.OFFLINE))


def _with_master_lock(rows: dict[NodeId, HostRow], node: NodeId, report: HostReport) -> HostRow:
    """Return a member's row with the master lock if it claims the lock, and no other host has it."""
    row = rows[node]
    return replace(row, master="" if row.proof or is_lock_held_by_other(rows, node) else report.claim)


def is_lock_held_by_other(rows: dict[NodeId, HostRow], node: NodeId) -> bool:
    """Return whether another host of this node's generation has the master lock."""
    return any(row.master and row.generation == rows[node].generation for other, row in rows.items() if other != node)
