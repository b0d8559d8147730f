"""Causes a trouble on a pair, asks all views, and has the answers judged.

The troubles of mirrors need DRBD, so they are left to the simulator.
"""

import contextlib
import re
from collections.abc import Iterator

from lab.machine import poll
from lab.pages.pair import empty_pair
from lab.views.asking import Views, inspect_machines
from lab.views.judge import find_contradictions
from lab.views.troubles import HOMES, TROUBLES, await_health
from lab.vm_stories import Vms

PATIENT = {"storage_timeout_s": 600}
"""No VM leaves a hanging share while the views are asked. `check` alone waits for minutes on a busy machine."""
NOTICE_S = 30
"""How long the cluster may take to notice a trouble."""
ROUNDS = 3
"""The views are not asked at one instant, so they may differ while the cluster still reacts."""
VIEWS = Views()


@contextlib.contextmanager
def busy_pair() -> Iterator[Vms]:
    """Provide the README's pair, with a VM on each host."""
    with empty_pair(vms=PATIENT) as made:
        for vm, home in HOMES.items():
            made.start(vm, made.node(home))
        made.cluster.storage.create_image("shop")  # once, because the witness takes a new counter for a second writer
        yield made


def play(made: Vms, trouble: str) -> list[str]:
    """Cause a trouble, print every answer, and repair the trouble. Return the contradictions."""
    story, truth = TROUBLES[trouble]
    await_health(made)
    with story(made, *made.cluster.nodes):
        poll(lambda: re.search(truth.cause, made.node(1).cli("status").stdout), NOTICE_S, 1)
        for _ in range(ROUNDS):
            machines = inspect_machines(made.cluster.nodes)
            answers = VIEWS.ask_all(made.on, truth.vm)
            found = find_contradictions(trouble, machines, answers)
            print(f"=== {trouble}: {machines}", *sorted(answers), *found, sep="\n")
            if not found:
                break
    return found
