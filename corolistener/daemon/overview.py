"""Selects the facts that `why` needs from the daemon's answers. The store keeps the same facts, so `why` can explain the
past."""

from typing import Any

Frame = dict[str, Any]


def overview(status: Frame, carriers: list[Frame]) -> tuple[Frame, list[Frame]]:
    """Return the facts about the cluster, and those about each node. None of them changes only because time passes.

    `status`: the answer to `status`. `carriers`: the nodes in the answer to `vms`.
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
