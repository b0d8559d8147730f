"""What an owner waits for with 3 and with 300 VMs: commands, the client library, and the web pages.

Three real daemons have VMs of libvirt's test driver (lab/many_vms), so a start or a stop shows only the cluster's share. The
command line has the layout of an installation. A request or a page is timed in a process that is already running.
"""

import json
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from lab.cluster import CHECKOUT
from lab.many_vms import many_vms
from lab.node import Node, daemon_argv
from lab.waiting import wait_for

from bench.commands import install_tree
from bench.figures import Figure
from bench.peers import Progress

ROUNDS = 5
FEW = 3
MANY = 300
VERDICTS = ("check", "plan --lose n2", "drain n2 --dry-run")
COMMANDS = ("status", *VERDICTS, "vm list", "vm show vm1", "events", "vm stop vm1 --force", "vm start vm1")
REQUESTS = ("status", "vms", "events")
PORT = "8800"
ADDRESS = f"127.0.0.1:{PORT}"
PAGES = ("/", "/vms", "/vm?name=vm1", "/plan?lose=2", "/events")
SHOWN = (
    "`status`",
    "`check`",
    "`plan --lose n2`",
    "`vm list`",
    "`events`",
    "`vm start vm1`",
    "the request `vms`",
    "the page /",
    "the page /vms",
    "the page /vm?name=vm1",
    "the page /plan?lose=2",
    "the page /events",
)
"""The rows of performance.md."""
TIMED = """
import json, sys, time, urllib.request
from corolistener import client

def timed(call, *words):
    began = time.perf_counter()
    call(*words)
    return (time.perf_counter() - began) * 1000

address, requests, pages = json.loads(sys.argv[1])
with client.connect() as cluster:
    taken = {f"the request `{verb}`": timed(cluster.request, verb, {}) for verb in requests}
for page in pages:
    taken[f"the page {page}"] = timed(lambda: urllib.request.urlopen(f"http://{address}{page}").read())
print(json.dumps(taken))
"""


def time_command_ms(node: Node, program: str, command: str) -> float:
    """A verdict exits with 1, because these nodes have no watchdog, and their VMs cannot migrate."""
    began = time.perf_counter()
    node.run([program, *daemon_argv(*command.split())[1:]], check=command not in VERDICTS)
    return (time.perf_counter() - began) * 1000


def time_round_ms(node: Node, program: str) -> dict[str, float]:
    taken = {f"`{command}`": time_command_ms(node, program, command) for command in COMMANDS}
    return taken | json.loads(node.run([sys.executable, "-c", TIMED, json.dumps([ADDRESS, REQUESTS, PAGES])]).stdout)


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure both sizes. The first round does not count, because it reads from the disk."""
    with tempfile.TemporaryDirectory(dir=CHECKOUT / ".venv") as place:
        program = install_tree(CHECKOUT, Path(place, "ours"))
        for count in (FEW, MANY):
            progress(f"{count} VMs")
            with many_vms(count) as vms:
                vms.adopt()
                node = vms.cluster.nodes[0]
                node.start("web", daemon_argv("web", "--port", PORT))
                wait_for(lambda node=node: ADDRESS in node.run(["ss", "-Hltn"]).stdout, "the pages are served")
                taken = [time_round_ms(node, program) for _ in range(1 + rounds)][1:]
            for name in taken[0]:
                yield Figure(f"{name}: {count} VMs", "ms", tuple(each[name] for each in taken))
