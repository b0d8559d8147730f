"""Builds the answer to the request `status`, and the events for subscribers."""

from collections.abc import Iterator

import corolistener
from corolistener.answers import status as answers
from corolistener.core.mastership.differences import Difference
from corolistener.core.model import arming
from corolistener.core.model.config import CloudAddress
from corolistener.core.model.health import Condition
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.model.rows import Panic
from corolistener.core.model.view import NO_RING
from corolistener.core.status.database import DatabaseStatus
from corolistener.core.status.health import HealthStatus
from corolistener.core.status.node import Debt, LedgerStatus, NodeStatus, RolledBack, Status
from corolistener.core.status.outlook import Outlook
from corolistener.wire.control.arguments import Frame

NAMES_MOST = 20
_HOOK = {True: "silent", False: "called", None: None}
_STATES = {True: "held", False: "none", None: "in-doubt"}


def status_frame(
    status: Status, uptime_ms: int, cloud: CloudAddress | None, unusable: str = "", silent: bool | None = None
) -> answers.Status:
    """Return the answer to the `status` request.

    - `unusable`: the reason why the current settings file cannot be used, or "".
    - `silent`: True if libvirt does not call corolistener's hook, or None if that is not known yet.
    """
    duties = dict(status.duties)
    frame: answers.Status = {
        "version": corolistener.__version__,
        "protocol": PROTOCOL,
        "level": status.level,
        "held_back_by": list(status.held_back_by),
        "uptime_ms": uptime_ms,
        "cluster": status.cluster,
        "node": _own_frame(status),
        "role": _role(status),
        "mode": status.mode,
        "phase": status.phase,
        "acting": status.acting,
        "quorate": status.quorate,
        "ring": str(status.ring) if status.ring != NO_RING else None,
        "epoch": str(status.epoch) if status.epoch.seq else None,
        "master": status.master,
        "waits_for": list(status.waits_for),
        "lease": {"valid": status.lease_ms_left > 0, "ms_left": status.lease_ms_left},
        "nodes": [_node_frame(each, status) for each in status.nodes],
        "config": {"version": status.agreed.version, "sha256": status.agreed.sha256, "rewriting": status.rewriting},
        "file": {"version": status.file.version, "sha256": status.file.sha256},
        "address": None if cloud is None else _address_frame(cloud, status),
        "service": {"state": _service_state(status)},
        "health": _health_frame(status.health),
        "database": None if status.database is None else _database_frame(status.database),
        "locks": {"service": duties["service-lock"] is True, "relocated": duties["relocated-lock"] is True},
        "bad_messages": status.bad_messages,
        "ledger": _ledger_frame(status.ledger),
        "owed": [_debt_frame(debt) for debt in status.owed],
        "proven": [{"node": node, "proof": proof} for node, proof in status.proven],
        "alone": status.alone or None,
        "foreign": status.foreign or None,
        "unusable": unusable or None,
        "hook": _HOOK[silent],
        "differences": [_difference_frame(each) for each in status.differences],
        "missing_links": [{"node": node, "other": other, "heard_by": by} for node, other, by in status.missing_links],
        "corosync_stopped": status.corosync_stopped,
        "rolled_back": None if status.rolled_back is None else _rolled_back_frame(status.rolled_back),
        "panic": None if status.panic is None else _panic_frame(status.panic),
    }
    return _with_optional(frame, status)


def _panic_frame(panic: Panic) -> answers.Panic:
    frame: answers.Panic = {"reason": panic.reason, "evidence": panic.evidence, "at": panic.at}
    if (order := arming.order_of(panic)) is not None:
        frame["disarmed_by"] = order.by
    return frame


def _with_optional(frame: answers.Status, status: Status) -> answers.Status:
    if (it := status.arbiter) is not None:
        frame["arbiter"] = {"state": it.state, "why": it.why, "holders": list(it.holders), "without": list(it.without)}
    if status.xapi is not None:
        frame["xapi"] = status.xapi.value
    return frame


def _service_state(status: Status) -> str:
    failed = status.acting and any(
        each.duty == "service" and each.condition is Condition.FAILED for each in status.health.duties
    )
    return "stopped" if failed else {True: "running", False: "stopped", None: "in-doubt"}[dict(status.duties)["service"]]


def _health_frame(health: HealthStatus) -> answers.Health:
    return {
        "duties": [
            {"duty": each.duty, "state": each.condition.value, "why": each.why or None, "failures": each.failures}
            for each in health.duties
        ],
        "paused_by": health.paused_by or None,
        "uplinks": [
            {
                "node": each.node,
                "device": each.device,
                "why": each.why,
                "count": len(each.vms),
                "vms": list(each.vms[:NAMES_MOST]),
            }
            for each in health.uplinks
        ],
        "links": [{"node": node, "other": other, "link": link} for node, other, link in health.links],
        "storages": [
            {
                "node": each.node,
                "storage": each.storage,
                "why": each.why,
                "count": len(each.vms),
                "vms": list(each.vms[:NAMES_MOST]),
                "reached_by": list(each.reached_by),
            }
            for each in health.storages
        ],
        "state_disks": [{"node": node, "why": why} for node, why in health.state_disks],
        "slow": [{"node": node, "storage": storage} for node, storage in health.slow],
        "devices": [
            {"node": each.node, "vm": each.vm, "device": each.device, "why": each.why, "restarts": each.restarts}
            for each in health.devices
        ],
    }


def _database_frame(database: DatabaseStatus) -> answers.Database:
    return {
        "system": database.system or None,
        "primary": database.primary,
        "synchronous": database.sync,
        "replicas": [
            {
                "node": server.node,
                "state": state,
                "lag_bytes": lag_bytes,
                "lag_ms": lag_ms,
                "why": server.why or None,
                "system": server.system or None,
                "empty": server.empty,
                "kept": server.kept,
            }
            for server, state, lag_bytes, lag_ms in database.replicas
        ],
        "warnings": list(database.warnings),
        "overrulable": database.overrulable,
    }


def _own_frame(status: Status) -> answers.OwnNode:
    """Return this node's id, name and address. Name and address are empty if the node is not listed."""
    own = next((n for n in status.nodes if n.id == status.me), None)
    return {"id": status.me, "name": own.name if own else "", "address": own.address if own else ""}


def _role(status: Status) -> str:
    """Return this node's role, which is "none" without quorum or without a master."""
    if not status.quorate or status.master is None:
        return "none"
    return "master" if status.master == status.me else "slave"


def _address_frame(cloud: CloudAddress, status: Status) -> answers.Address:
    return {
        "ip": cloud.ip,
        "prefix": cloud.prefix,
        "device": cloud.device,
        "state": _STATES[dict(status.duties)["address"]],
        "appeared": [{"device": name, "times": times, "ms_ago": ms} for name, times, ms in status.appeared],
    }


def _difference_frame(each: Difference) -> answers.Difference:
    return {"node": each.node, "setting": each.setting, "here": each.here, "there": each.there}


def _debt_frame(debt: Debt) -> answers.Debt:
    frame: answers.Debt = {
        "node": debt.node,
        "vms": debt.vms,
        "proof": debt.proof or None,
        "agent_waits_ms": debt.agent_waits_ms,
    }
    if debt.agent_said:
        frame["agent_said"] = debt.agent_said
    if debt.witness:
        frame["witness"], frame["witness_ms"] = debt.witness, debt.witness_ms
    if debt.proof_ms is not None:
        frame["proof_ms"] = debt.proof_ms
    return frame


def _rolled_back_frame(last: RolledBack) -> answers.RolledBack:
    return {"version": last.version, "to": last.to, "lost": list(last.lost), "ms_ago": last.ms_ago, "done": last.done}


def _ledger_frame(ledger: LedgerStatus) -> answers.Ledger:
    return {
        "version": str(ledger.version),
        "stored": str(ledger.stored),
        "open": ledger.open,
        "committed": ledger.committed,
        "stable": ledger.committed,
        "placements": ledger.placements,
        "doubt": ledger.doubt or None,
        "waits": ledger.waits or None,
        "owner": ledger.owner or None,
        "without": list(ledger.without),
    }


def _node_frame(node: NodeStatus, status: Status) -> answers.Node:
    role = "-"
    if node.joined and node.member and status.quorate:
        role = "M" if node.id == status.master else "S"
    frame: answers.Node = {
        "id": node.id,
        "name": node.name,
        "ip": node.address,
        "status": "joined" if node.joined else "left",
        "role": role,
        "priority": node.priority,
        "replication": node.replication,
        "config_version": node.config.version if node.config is not None else None,
        "member": node.member,
        "eligible": node.member and not node.obstacles,
        "why": list(node.obstacles) if node.member else ["no-daemon" if node.joined else "left"],
        "unable": node.unable or None,
        "fences": None if node.fences is None else list(node.fences),
        "watchdog_ms": node.watchdog_ms,
    }
    if node.disarmed:
        frame["disarmed"] = node.disarmed
    _add_disk(frame, node)
    return frame


def _add_disk(frame: answers.Node, node: NodeStatus) -> None:
    """Add the keys that only a cluster with a heartbeat disk has."""
    if node.disk:
        frame["disk"] = node.disk
    if node.disk_error:
        frame["disk_error"] = node.disk_error
    if node.disk_beat_ms is not None:
        frame["disk_beat_ms"] = node.disk_beat_ms


def events(old: Outlook, new: Outlook) -> Iterator[Frame]:
    """Yield the events for subscribers (docs/client.md)."""
    if (old.ring, old.quorate, old.members, old.disallowed) != (new.ring, new.quorate, new.members, new.disallowed):
        yield {
            "event": "STATECHANGE",
            "quorate": new.quorate,
            "generation": new.ring,
            "members": list(new.members),
            "joined": sorted(set(new.members) - set(old.members)),
            "left": sorted(set(old.members) - set(new.members)),
            "disallowed": list(new.disallowed),
        }
    if old.master != new.master:
        yield {"event": "MASTER", "node": new.master}
    if old.version != new.version:
        yield {"event": "CONFIG_UPDATE", "version": new.version}
