"""Reduces the daemon's answers to the facts that `corolistener why` needs.

The event store records the same facts, so the command can also explain past states.
"""

from typing import Any

Frame = dict[str, Any]


def overview(status: Frame, carriers: list[Frame]) -> tuple[Frame, list[Frame]]:
    """Return facts about the cluster and about each node. Values that change constantly, such as elapsed times, are omitted.

    - `status`: the answer to the `status` request.
    - `carriers`: the list of nodes from the answer to the `vms` request.
    """
    cluster = {key: status[key] for key in ("quorate", "master", "waits_for", "epoch")}
    cluster |= {key: status["config"][key] for key in ("version", "sha256")}
    carrying = {each["id"]: each for each in carriers}
    proofs = {each["node"]: each["proof"] for each in status["proven"]}
    owed = {each["node"]: {"vms": each["vms"], "agent_said": each.get("agent_said", "")} for each in status["owed"]}
    return cluster, [
        {**node, "carrier": carrying.get(node["id"]), "proof": proofs.get(node["id"]), "owed": owed.get(node["id"])}
        for node in status["nodes"]
    ]
