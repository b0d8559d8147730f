"""Random calls of xapi among random faults. sim/checkers/xapi judges, and in the end all hosts must be online again."""

import os
from random import Random

import pytest
from gate import first_in_gate

from corolistener.sim.runs.script import Teller

SEEDS = range(*map(int, os.environ.get("XAPI_SEEDS", "0 4").split()))
STEPS = (
    *("xapi start {}", "xapi start {}", "xapi propose {}", "xapi propose {}", "xapi disarm {}", "xapi stop {}"),
    *("cut {}", "heal", "heal", "kill {}", "power {}", "power {}", "daemon-stop {}", "daemon-start {}"),
    *("daemon-kill {0}; advance 300ms; daemon-start {0}", "sigstop {0}; advance 4s; sigcont {0}"),
    *("state-file lost {}", "state-file back", "xapi-health {} fails-once", "corosync-stop {0} killed; corosync-start {0}"),
)


def commands(seed):
    dice = Random(seed)
    hosts, words = dice.choice(((2, "two_node disk arbiter"), (3, "disk"), (3, ""), (4, "disk arbiter"), (2, "two_node")))
    yield f"nodes {hosts} {'xapi=20s' if seed % 2 else 'xapi'} no-cloud keep {words} seed={seed}"
    yield "vms watchdog=10s boots=20s" + " agents" * (words == "two_node" or dice.random() < 0.3)
    yield from ("boot", "settle", "xapi init", "xapi start", "advance 15s")
    for _ in range(20):
        yield from dice.choice(STEPS).format(f"n{dice.randint(1, hosts)}").split("; ")
        yield f"advance {dice.choice((1, 20, 300, 2000, 8000))}ms"
    yield from ("heal", "state-file back", "advance 45s", "boot", *(f"daemon-start n{n + 1}" for n in range(hosts)))
    yield from ("advance 15s", "xapi stop", "advance 16s", "xapi start", "advance 20s")


@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_random_calls_and_faults(seed):
    teller = Teller()
    teller.play(list(commands(seed)))
    livesets = teller.w.xapi.livesets
    assert {node: [each.live for each in liveset.hosts] for node, liveset in livesets.items()} == {
        node: [True] * len(teller.w.machines) for node in teller.w.machines
    }
