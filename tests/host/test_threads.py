"""Tests how the program exits while a detached thread is still running."""

import subprocess
import sys

PROGRAM = """
import os, runpy, threading
import corolistener.cli
from corolistener.host.threads import started

class Freed:
    def __del__(self, write=os.write):
        write(2, b"the interpreter was torn down under a running thread")

def main():
    started(threading.Event().wait)
    print("said")
    return 3

witness, corolistener.cli.main = Freed(), main
runpy.run_module("corolistener")
"""


def test_the_program_ends_with_its_output_and_status_and_frees_nothing() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (3, "said\n", "")
