"""The answer to `statistics`."""

from corolistener.answers.typed import Annotated, TypedDict


class LoopDelay(TypedDict):
    """A histogram of how late the daemon's timers were."""

    bounds_ms: Annotated[list[int], "The upper bounds of the buckets, in milliseconds."]
    counts: Annotated[list[int], "The number of timers in each bucket, and then the number above the last bound."]
    sum_ms: Annotated[float, "The sum of all delays, in milliseconds."]


class Migration(TypedDict):
    """A live migration from the node that answers."""

    vm: Annotated[str, "Name of the VM."]
    sent_bytes: Annotated[int, "Memory that was sent. This key and the next are 0 while the hypervisor has not reported them."]
    left_bytes: Annotated[int, "Memory that remains. It grows when the VM changes memory that was sent."]


class Statistics(TypedDict):
    """What a daemon has measured since it started."""

    loop_delay: Annotated[LoopDelay, "The delay of the daemon's event loop."]
    waiting_ms: Annotated[
        dict[str, int],
        "For how long this daemon has seen each VM not running although it should, by name. Only the 1000 that have waited "
        "longest. Empty if the store is off.",
    ]
    migrations: Annotated[list[Migration], "The live migrations from this node."]
