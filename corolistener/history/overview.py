"""Reduces the daemon's answers to the facts that `corolistener why` needs.

The event store records the same facts, so the command can also explain past states.
"""

from corolistener.answers.status import FileVersion, Health, Node, Status
from corolistener.answers.typed import TypedDict
from corolistener.answers.vms import Carrier, Vm


class ClusterFacts(FileVersion):
    """The keys of the status that describe the whole cluster, and the corosync.conf in force."""

    quorate: bool
    master: int | None
    waits_for: list[int]
    epoch: str | None
    health: Health


class Owed(TypedDict):
    """The keys of a lost node's entry in the status that do not change with time."""

    vms: int
    agent_said: str
    witness: str


class NodeFacts(Node):
    """A node, with what the other parts of the answers report about it."""

    carrier: Carrier | None
    proof: str | None
    owed: Owed | None


def is_waiting_to_run(vm: Vm) -> bool:
    """Return whether a VM should run and is not known to. A VM that its user has suspended does not wait."""
    return vm["on"] and vm["state"] != "running" and vm["pause"] != "user"


def cluster_and_node_facts(status: Status, carriers: list[Carrier]) -> tuple[ClusterFacts, list[NodeFacts]]:
    """Return facts about the cluster and about each node. Values that change constantly, such as elapsed times, are omitted.

    - `status`: the answer to the `status` request.
    - `carriers`: the list of nodes from the answer to the `vms` request.
    """
    troubled = [each for each in status["health"]["duties"] if each["state"] in ("failed", "unwatched") or each["failures"]]
    cluster = ClusterFacts(
        quorate=status["quorate"],
        master=status["master"],
        waits_for=status["waits_for"],
        epoch=status["epoch"],
        health={**status["health"], "duties": troubled},
        version=status["config"]["version"],
        sha256=status["config"]["sha256"],
    )
    carrying = {each["id"]: each for each in carriers}
    proofs = {each["node"]: each["proof"] for each in status["proven"]}
    owed = {
        each["node"]: Owed(vms=each["vms"], agent_said=each.get("agent_said", ""), witness=each.get("witness", ""))
        for each in status["owed"]
    }
    return cluster, [
        {**node, "carrier": carrying.get(node["id"]), "proof": proofs.get(node["id"]), "owed": owed.get(node["id"])}
        for node in status["nodes"]
    ]
