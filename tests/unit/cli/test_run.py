"""`run` refuses a corosync with which the daemon cannot work."""

import os
import subprocess
import sys


def test_corosync_2_is_refused_in_one_line(root, monkeypatch):
    (root / "corosync").write_text("#!/bin/sh\necho \"Corosync Cluster Engine, version '2.4.5'\"\n")
    (root / "corosync").chmod(0o755)
    monkeypatch.setenv("PATH", f"{root}:{os.environ['PATH']}")
    done = subprocess.run(
        [sys.executable, "-m", "corolistener", "--config", root / "corolistener.toml", "run"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stderr) == (
        78,
        f"corolistener: {root}/corosync: corosync 2.4.5 is too old: install 3.1.3 or newer\n",
    )
