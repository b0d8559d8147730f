"""Builds the answer to a change of corosync.conf."""

from corolistener.answers.changes import (
    Changed,
)
from corolistener.core.model.edits import AddNode, AddNodes, Change, RemoveNode
from corolistener.daemon.node.node import Node


def answer_to_change(local: Node, change: Change, fields: dict[str, str]) -> Changed:
    """Return the answer for the client. `fields` are those of the core's answer."""
    done: Changed = {"version": int(fields["version"])}
    if "needed" in fields:
        done["votes"], done["needed"] = int(fields["votes"]), int(fields["needed"])
    if local.core.files().on_probation:
        done["probation_ms"] = local.config.timing.rollback_ms
    elif isinstance(change, RemoveNode):
        done["probation_ms"] = 0  # programs may rely on the key in this answer
    nodes = local.status()["nodes"]
    members = [node for node in nodes if node["member"]]
    done["stored"] = sum((node["config_version"] or 0) >= done["version"] for node in members)
    done["of"] = len(members)
    ids = {node["ip"]: node["id"] for node in nodes}
    if isinstance(change, AddNode):
        done["id"] = change.id or ids.get(_first(change.address), 0)
    if isinstance(change, AddNodes):
        done["ids"] = [ids.get(_first(node.address), 0) for node in change.nodes]
    return done


def _first(addresses: str) -> str:
    """Return the first of a node's ring addresses, which are separated by commas."""
    return addresses.partition(",")[0].strip()
