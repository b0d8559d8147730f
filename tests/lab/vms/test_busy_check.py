"""`check` on a healthy cluster whose hosts are busy."""

import contextlib
import os
import subprocess

import pytest

from lab.texts import encrypted_conf
from lab.vm_stories import vms

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.usefixtures("machine_can")]
RUNS, BUSY_PER_CORE = 20, 8


def test_a_busy_host_has_the_findings_of_an_idle_one() -> None:
    with vms(conf=encrypted_conf) as made, contextlib.ExitStack() as stack:
        node = made.cluster.nodes[0]
        made.cluster.add_vm("web", made.cluster.nodes[2])
        made.cared_for("web")

        def wrong() -> list[str]:
            lines = node.cli("check", check=False, timeout=600).stdout.splitlines()
            return [each for each in lines if each.startswith("error") or "could not be checked" in each]

        assert wrong() == []
        for _ in range(BUSY_PER_CORE * len(os.sched_getaffinity(0))):
            busy = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            stack.callback(busy.kill)
        assert [wrong() for _ in range(RUNS)] == [[]] * RUNS
