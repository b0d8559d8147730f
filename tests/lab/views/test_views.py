"""In each everyday trouble, no view contradicts another view or the machines.

    pytest -m long tests/lab/views -s -k libvirtd    # also prints every answer

The troubles of mirrors need DRBD, so they are left to the simulator (tests/unit/cli/mirror, tests/unit/diagnosis).
"""

import re
from collections.abc import Iterator

import pytest

from lab.machine import poll
from lab.pages.pair import empty_pair
from lab.views.asking import Views, inspect_machines
from lab.views.judge import find_contradictions
from lab.views.troubles import HOMES, TROUBLES, await_health
from lab.vm_stories import Vms

pytestmark = pytest.mark.long
PATIENT = {"storage_timeout_s": 600}
"""No VM leaves a hanging share while the views are asked. `check` alone waits for minutes on a busy machine."""
NOTICE_S = 30
"""How long the cluster may take to notice a trouble."""
ROUNDS = 3
"""The views are not asked at one instant, so they may differ while the cluster still reacts."""
VIEWS = Views()


@pytest.fixture(scope="module")
def made(machine_can: None) -> Iterator[Vms]:
    with empty_pair(vms=PATIENT) as made:
        for vm, home in HOMES.items():
            made.start(vm, made.node(home))
        made.cluster.storage.create_image("shop")  # once, because the witness takes a new counter for a second writer
        yield made


@pytest.fixture(params=TROUBLES)
def trouble(request: pytest.FixtureRequest, made: Vms) -> Iterator[str]:
    """Cause a trouble, and repair it also if the test fails."""
    await_health(made)
    with TROUBLES[request.param].story(made, *made.cluster.nodes):
        yield request.param


def test_the_views_agree_with_each_other_and_with_the_machines(made: Vms, trouble: str) -> None:
    truth = TROUBLES[trouble].truth
    poll(lambda: re.search(truth.cause, made.node(1).cli("status").stdout), NOTICE_S, 1)
    for _ in range(ROUNDS):
        machines = inspect_machines(made.cluster.nodes)
        answers = VIEWS.ask_all(made.on, truth.vm)
        found = find_contradictions(trouble, machines, answers)
        print(f"=== {trouble}: {machines}", *sorted(answers), *found, sep="\n")
        if not found:
            break
    assert not found, "\n".join(found)
