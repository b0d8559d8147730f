"""Load for the processors of this machine."""

import contextlib
import os
import subprocess
from collections.abc import Iterator

LOOP = "while :; do :; done"
LOOPS_PER_CORE = 4


@contextlib.contextmanager
def processors(limit_s: float) -> Iterator[None]:
    """Run busy loops at normal priority during the block. Each ends after `limit_s`, even if this process is killed."""
    argv = ["timeout", str(limit_s), "sh", "-c", LOOP]
    with contextlib.ExitStack() as stack:
        for _ in range(LOOPS_PER_CORE * len(os.sched_getaffinity(0))):
            loop = stack.enter_context(subprocess.Popen(argv, start_new_session=True))
            stack.callback(loop.terminate)
        yield
