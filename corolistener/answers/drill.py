"""The answers for `corolistener drill`, and its output."""

from corolistener.answers.typed import Annotated, TypedDict
from corolistener.answers.vms import Endurance, Gap


class Echo(TypedDict):
    """The last sign of life of the drilled node."""

    step: Annotated[str, "The step that it has heard."]
    ms_ago: Annotated[int, "Its age, in milliseconds."]
    why: Annotated[str, "Why the node does not obey, or an empty string."]
    watchdog_ms: Annotated[int, "The timeout that the node announces for its watchdog."]
    starved_ms: Annotated[int, "For how long it has not fed the watchdog; 0 unless it starves it."]
    locked: Annotated[list[str], "The directories in which it holds a lock."]


class Prospect(TypedDict):
    """The answer to `drill`."""

    refusal: Annotated[str, "What forbids a drill of the node, or an empty string."]
    gaps: Annotated[list[Gap], "Why the cluster could not bear its loss."]
    boot: Annotated[str, "The node's boot id. Empty if it is no member."]
    watchdog_ms: Annotated[int, "The timeout of its watchdog; 0 if the cluster would not rely on it."]
    margin_ms: Annotated[int, "How much later the watchdog may reset it."]
    endurance: Annotated[Endurance | None, "The promised figures. Null for a node that the ledger does not know."]
    token: Annotated[str, "The token of the drill in progress, or an empty string."]
    echo: Annotated[Echo | None, "Null until the node has answered the last order."]


class Trial(TypedDict):
    """The trial of one means."""

    means: Annotated[str, "agent, watchdog or locks."]
    passed: Annotated[bool, "Whether the means has kept its promise."]
    measured_ms: Annotated[int | None, "The time until the node was silent, or its locks were free. Null if that did not come."]
    promised_ms: Annotated[int | None, "The announced time. Null for an agent."]
    text: Annotated[str, "The result as a sentence."]


class Drilled(TypedDict):
    """The result of a drill."""

    node: Annotated[int, "Id of the node."]
    steps: Annotated[list[str], "What the drill does, as sentences."]
    trials: Annotated[list[Trial], "The trials in their order. Empty with --dry-run."]
    remarks: Annotated[list[str], "What could not be measured, as sentences."]
    failover_ms: Annotated[int | None, "The longest time from its silence until proof and free locks. Null if not measured."]
    promised_ms: Annotated[int | None, "The same, as promised by timeouts. Null if no timeout gives that."]
