"""Both hosts of a real pair tell the same history, in plain words."""

import os
import signal

import pytest

from lab.node import Node, daemon_argv
from lab.pages.pair import pair, whole
from lab.vms.test_one_list import define_on_local_disk
from lab.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def as_alice(node: Node, *words: str) -> None:
    node.run(["env", "SUDO_USER=alice", *daemon_argv(*words)], timeout=120)


def sentences(node: Node, *options: str) -> list[str]:
    return [line.split("  ", 1)[-1] for line in node.cli("events", *options).stdout.splitlines()]


def last_incident(node: Node, *parts: str) -> str:
    """Wait until `incident last` has these parts, and return it."""

    def report() -> str:
        text = node.cli("incident", "last", check=False).stdout
        return text if all(each in text for each in parts) else ""

    text = wait_for(report, f"the last incident on {node.name} has {parts}", limit=120, every=2)
    print(f"{node.name}# corolistener incident last\n{text}")
    return text


def test_a_day_of_a_pair() -> None:
    with pair(returning=False) as made:
        n1, n2 = made.cluster.nodes
        as_alice(n1, "vm", "migrate", "web", "--to", "n1")
        as_alice(n2, "vm", "stop", "web")
        n1.hypervisor.virsh("start", "web")
        whole(made)
        as_alice(n2, "drain", "n1")
        n2.cli("maintenance", "n1", "off")
        good_day = sentences(n1, "--vm", "web")
        print(n1.cli("events").stdout)

        define_on_local_disk(n2, "scratch")
        n2.hypervisor.virsh("start", "scratch")
        wait_for(lambda: "scratch" in n1.cli("vm", "list", check=False).stdout, "scratch is listed")
        os.kill(n2.hypervisor.processes()["scratch"], signal.SIGKILL)
        last_incident(n1, "crash of scratch on n2", "still down")
        n2.hypervisor.virsh("start", "scratch")
        last_incident(n1, "crash of scratch on n2", "runs on n2")

        n2.power_off()
        made.runs_on("web", n1)
        night = last_incident(n1, "loss of n2 (with the unprotected VM scratch)", "but scratch is still down", "runs on n1")
        alone = n1.cli("events", "--last", "12")
        print(alone.stdout, alone.stderr)
        n2.power_on(start=True)
        whole(made)
        morning = last_incident(n2, "loss of n2", "but scratch is still down")

        image = made.cluster.storage.image("web")
        image.rename(image.with_suffix(".away"))
        os.kill(n1.hypervisor.processes()["web"], signal.SIGKILL)
        last_incident(n2, "crash of web on n1", "still down")
        image.with_suffix(".away").rename(image)
        n2.cli("vm", "start", "web", check=False, timeout=120)
        last_incident(n2, "crash of web on n1", "runs on")
        print(n2.cli("events").stdout, n1.cli("incident", "list").stdout)

        assert good_day[-7:] == [
            "alice at n1 asked to migrate web to n1",
            "web moved from n2 to n1",
            "alice at n2 asked to stop web",
            "web was asked to shut down on n1",
            "web stopped on n1: its guest shut down",
            "web started on n1",
            "web moved from n1 to n2",
        ]
        assert "the records of n2 are out of reach" in night
        assert "the records of n2 are out of reach" in alone.stderr
        assert "no record of its own" not in night
        assert "out of reach" not in morning
        assert not [each for each in sentences(n1) if "paused" in each]
        assert sum("scratch went down with n2" in each for each in sentences(n1)) == 1
        assert sorted(sentences(n1)) == sorted(sentences(n2))
