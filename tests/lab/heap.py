"""Traces Python's heap inside a daemon of the lab (run_with_dog), for `scripts/bench heap`."""

import gc
import json
import os
import threading
import time
import tracemalloc
from pathlib import Path

ORDER = "/etc/corolistener/trace-the-heap"
"""If a node has this file, its daemon is traced. The file has the seconds between two samples."""
SAMPLES = "/var/log/heap"
"""Gets one line of JSON for each sample."""


def trace_if_ordered() -> None:
    """Begin to trace the allocations from now on."""
    if Path(ORDER).exists():
        tracemalloc.start()
        threading.Thread(target=_sample, args=(float(Path(ORDER).read_text()),), daemon=True).start()


def _sample(every_s: float) -> None:
    while True:
        time.sleep(every_s)
        gc.collect()
        sample = {"pid": os.getpid(), "bytes": tracemalloc.get_traced_memory()[0], "places": _largest_places()}
        with open(SAMPLES, "a") as file:
            file.write(json.dumps(sample) + "\n")
        del sample


def _largest_places() -> dict[str, int]:
    """Return the bytes that each line of code has allocated, without those of imports."""
    lines = tracemalloc.take_snapshot().statistics("lineno")
    return {str(each.traceback): each.size for each in lines if "<frozen" not in str(each.traceback) and each.size > 2048}
