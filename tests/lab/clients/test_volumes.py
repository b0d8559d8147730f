"""docs/examples/volumes.py, which does what clvmd did, survives the loss of a program at each of its steps."""

import subprocess
import sys
from collections.abc import Iterable

from corolistener import client
from lab.cluster import CHECKOUT, Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.stories import FENCING, QUICK, await_settled

STOPPING = """
import runpy, sys, time
def printed(step, name="", *more):
    print(step, name, *more, flush=True)
    if name == f"{sys.argv[2]}-{step}" and name not in sys.argv[3:]:
        time.sleep(600)
runpy.run_path(sys.argv[1], {"print": printed}, "__main__")
"""
"""Runs the example unchanged. For a new volume called NODE-STEP, the program on that node stands still after that step."""
LOSSES = (
    # the node that asks, the lost node, its last step, what all others report in the end
    (1, 1, "checked", None),
    (2, 2, "told", "unlocked"),
    (3, 3, "agreed", "unlocked"),
    (1, 1, "created", "created"),
    (3, 2, "locked", "created"),
    (2, 3, "answered", "created"),
)
POWER_LOSS = "agreed"
"""After this step the node loses its power. After the others only the program is killed, which closes its port too."""


class Program:
    """The example on one node."""

    def __init__(self, node: Node, known: Iterable[str] = ()) -> None:
        self.node, self.output = node, node.path("/var/log/volumes.log")
        argv = [sys.executable, "-c", STOPPING, str(CHECKOUT / "docs/examples/volumes.py"), node.name, *known]
        with self.output.open("w") as file:
            self.process = node.popen(argv, stdin=subprocess.PIPE, stdout=file)

    def create(self, name: str) -> None:
        print(name, file=self.process.stdin, flush=True)

    def names(self, step: str) -> set[str]:
        return {line.partition(" ")[2] for line in self.output.read_text().splitlines() if line.startswith(f"{step} ")}

    def reports(self, step: str, name: str = "") -> None:
        wait_for(lambda: name in self.names(step), f"{self.node.name} prints: {step} {name}", 90)


def test_all_nodes_have_the_same_volumes_whichever_program_is_lost_at_whichever_step(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(daemons=True, settings={**FENCING, "cluster": {"on_takeover": "keep"}}, **QUICK)
    await_settled(cluster, cluster.node(1))
    programs = {node.nodeid: Program(node) for node in cluster.nodes[:2]}
    await_listeners(cluster, [1, 2])
    programs[1].create("early")
    programs[1].reports("refused", "early (no listener on [3])")
    programs[3] = Program(cluster.node(3))
    volumes = set()
    for asker, lost, step, end in LOSSES:
        await_listeners(cluster, [1, 2, 3])
        name, node = f"n{lost}-{step}", cluster.node(lost)
        programs[asker].create(name)
        stopped = programs.pop(lost)
        stopped.reports(step, name)
        for program in programs.values() if end else ():
            program.reports("created" if step == "created" else "locked", name)  # else the message may die with the node
        if step == POWER_LOSS:
            node.power_off()
        else:
            stopped.process.kill()
            stopped.process.wait()
        for program in programs.values() if end else ():
            program.reports(end, name)
        await_listeners(cluster, sorted(programs))
        assert end == "created" or not any(name in program.names("created") for program in programs.values())
        survivor = programs[min(programs)]
        volumes.add(name)
        if not node.on:
            node.power_on()
            node.start_corosync()
            node.start_daemon()
        programs[lost] = Program(node, volumes)
        if end != "created":
            programs[lost].reports("listening")
            await_listeners(cluster, [1, 2, 3])
            survivor.create(name)  # no lock is left
        wait_for(lambda: all(each.names("created") == volumes for each in programs.values()), "all have all volumes", 90)


def await_listeners(cluster: Cluster, ids: list[int]) -> None:
    """Wait until each node that is on is quorate, has exactly these nodes as members, and sees listeners on `ids`."""
    alive = [node for node in cluster.nodes if node.on]

    def agrees(node: Node) -> bool:
        with client.connect(str(node.path("/run/corolistener")), 90) as session:
            members = [each.id for each in session.nodes() if each.state == "member"]
            return session.quorate() and members == [each.nodeid for each in alive] and session.listeners(11) == ids

    wait_for(lambda: all(map(agrees, alive)), f"programs listen on {ids}", 90)
