"""Runs in dom0 as pid 1: executes the shell commands that arrive on a virtio port, one at a time."""

import contextlib
import glob
import os
import pickle
import subprocess
import tempfile
import time


def serve(port):
    number, command, given = pickle.load(port)
    with tempfile.TemporaryFile(dir="/run") as said:  # not a pipe, which a command in the background would hold open
        status = subprocess.run(["sh", "-c", command], input=given, stdout=said, stderr=said, check=False).returncode
        said.seek(0)
        answer = pickle.dumps((number, status, said.read().decode(errors="replace")))
    while answer:
        answer = answer[os.write(port.fileno(), answer) :]
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


if __name__ == "__main__":
    print("dom0: up", flush=True)
    while True:
        with contextlib.suppress(EOFError, OSError), open(os.open(glob.glob("/dev/vport*p1")[0], os.O_RDWR), "rb") as port:
            while True:
                serve(port)
        time.sleep(0.3)  # nobody is connected
