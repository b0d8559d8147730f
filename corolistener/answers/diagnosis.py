"""The input and the output of the diagnosis. A client collects the input from several answers."""

from corolistener.answers.losses import Tolerance
from corolistener.answers.members import Info
from corolistener.answers.status import Status
from corolistener.answers.typed import Annotated, NotRequired, TypedDict
from corolistener.answers.vms import Failover, VmCounts


class Answers(Status):
    """The status with the other answers about the whole cluster, if the daemon knows their verbs."""

    info: NotRequired[Annotated[Info, "Membership and votes."]]
    vms: NotRequired[Annotated[VmCounts, "VM statistics for the cluster."]]
    tolerance: NotRequired[Annotated[Tolerance, "How many nodes can be lost. Missing without a quorum or without VMs."]]
    failover: NotRequired[Annotated[Failover, "What would prevent a failover, and how long it takes."]]


class Problem(TypedDict):
    """Something that is wrong, or worth knowing."""

    code: Annotated[str, "What is wrong. docs/reference/problems.md explains each code."]
    level: Annotated[str, "error, warning or note. It follows from the code."]
    subject: Annotated[str, "The name of the node, VM, storage, duty or setting; `cluster` for the whole cluster."]
    node: Annotated[int | None, "Id of the node that has the problem. Null if it is not about one node."]
    text: Annotated[str, "The problem as a sentence."]
    remedy: Annotated[str, "What to do."]
    cause: Annotated[int | None, "Index in `problems`, from 0, of the problem from which this one follows. Null if none."]


class Diagnosed(Answers):
    """The answers with their diagnosis."""

    problems: Annotated[list[Problem], "What is wrong, the most urgent first."]
