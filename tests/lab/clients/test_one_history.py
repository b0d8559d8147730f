"""All hosts of a real cluster tell the same history, in plain words."""

import os
import signal

from lab.node import Node, daemon_argv
from lab.stories import CALM, PATIENT
from lab.vm_stories import vms
from lab.waiting import wait_for

GOOD_DAY = [
    "alice at n1 asked to migrate web to n1",
    "web moved from n2 to n1",
    "alice at n2 asked to stop web",
    "web was asked to shut down on n1",
    "web stopped on n1: its guest shut down",
    "web started on n1",
]


def as_alice(node: Node, *words: str) -> None:
    node.run(["env", "SUDO_USER=alice", *daemon_argv(*words)], timeout=120)


def sentences(node: Node, *options: str) -> list[str]:
    return [line.split("  ", 1)[-1] for line in node.cli("events", *options).stdout.splitlines()]


def await_incident(node: Node, *parts: str) -> None:
    """Wait until `incident last` has these parts."""

    def has_all() -> bool:
        text = node.cli("incident", "last", check=False).stdout
        return all(each in text for each in parts)

    wait_for(has_all, f"the last incident on {node.name} has {parts}", every=0.5)


def test_commands_and_a_crash_read_the_same_on_every_host(machine_can: None) -> None:
    with vms(2, timers=CALM, fencing=PATIENT) as made:
        n1, n2 = made.cluster.nodes
        made.start("web", n2)
        as_alice(n1, "vm", "migrate", "web", "--to", "n1")
        as_alice(n2, "vm", "stop", "web")
        n1.hypervisor.virsh("start", "web")
        wait_for(lambda: sentences(n2, "--vm", "web")[-len(GOOD_DAY) :] == GOOD_DAY, "n2 tells the day", every=0.5)
        assert not [each for each in sentences(n1) if "paused" in each]

        image = made.cluster.storage.image("web")
        image.rename(image.with_suffix(".away"))
        os.kill(n1.hypervisor.processes()["web"], signal.SIGKILL)
        await_incident(n2, "crash of web on n1", "still down")
        image.with_suffix(".away").rename(image)
        n2.cli("vm", "start", "web", check=False, timeout=120)
        await_incident(n2, "crash of web on n1", "runs on")
        wait_for(lambda: sorted(sentences(n1)) == sorted(sentences(n2)), "both tell the same", every=0.5)
