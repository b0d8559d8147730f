"""Starts the daemon of a lab node N times, and kills each with SIGKILL at a random point after its first log line.

The daemons are forked, so that the time goes into running and not into importing.
"""

import os
import random
import signal
import sys
import time
from pathlib import Path

from corolistener.daemon import main
from corolistener.settings import schema

if __name__ == "__main__":
    log = Path(schema.load(None).log)
    for turn in range(int(sys.argv[1])):
        if not (child := os.fork()):
            os._exit(main.run())
        end = time.monotonic() + 60
        while not (log.exists() and log.read_text().count(" started ") > turn) and time.monotonic() < end:
            time.sleep(0.005)
        time.sleep(random.uniform(0, 0.5))
        os.kill(child, signal.SIGKILL)
        assert os.WIFSIGNALED(os.waitpid(child, 0)[1]), "the daemon has ended by itself"
