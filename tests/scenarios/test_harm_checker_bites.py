"""Each rule against harm is broken once in the core, and the checker for harm must notice that in a short story."""

from typing import Any, NamedTuple

import pytest

from corolistener.core.fencing import agents, start_grace
from corolistener.core.ledger import resignation
from corolistener.core.membership import uplink
from corolistener.core.vms import abandonment, shutdowns, user_moves
from corolistener.core.vms.instance import Target
from corolistener.core.vms.watchdog import exposure
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.runs import script

ALL_CUT = "cut n1 | n2 | n3"
ALL_HANG = "; ".join(f"fault storage-hangs n{node} writing" for node in (1, 2, 3))


class Case(NamedTuple):
    """A cluster in which n2 runs the VM `a`, the events that it survives, and the sabotage with which it does not."""

    cluster: str
    events: str
    patch: tuple[Any, str, Any]
    finding: str


CASES = {
    "a returning quorum does not wait": Case(
        "nodes 3; vms agents watchdog=off",
        f"{ALL_CUT}; advance 15s; cut n2; advance 4s; heal; advance 3s",
        (start_grace, "track_quorum_outage", lambda s, now: None),
        "node 2 loses its power .is switched off",
    ),
    "a half without a network fences": Case(
        "nodes 2 two_node; vms agents",
        "fault port-down n1; advance 15s",
        (uplink, "remaining_doubt_ms", lambda s, now: 0),
        "node 2 loses its power .is switched off",
    ),
    "an agent runs on without a quorum": Case(
        "nodes 3; vms agents",
        "agent n2 works 4s; cut n2; advance 1s; daemon-kill n3; advance 10s",
        (agents, "cancel_needless_agents", lambda s, now: None),
        "node 2 loses its power .is switched off",
    ),
    "a timer frees locks that no node waits for": Case(
        "nodes 3; vms",
        f"{ALL_CUT}; advance 20s",
        (abandonment, "must_give_up_vm", lambda s, vm: True),
        "node 2 destroys a",
    ),
    "a node with an agent has the short timer": Case(
        "nodes 3; vms agents locks",
        f"{ALL_CUT}; advance 20s",
        (abandonment, "_can_all_others_fence_me", lambda s: False),
        "node 2 destroys a",
    ),
    "a watchdog bites although no node relies on it": Case(
        "nodes 3; vms agents proofs=farewell,agent,operator",
        f"{ALL_HANG}; {ALL_CUT}; advance 20s",
        (exposure, "may_lose_vms_by_timeout", lambda s: True),
        "node 2 loses its power .the watchdog bites",
    ),
    "the source of a user's migration gives way at once": Case(
        "nodes 3; vms progress locks",
        "fault user-migrates n3 a; advance 5s",
        (user_moves, "decide_source_target", lambda instance, target, now: Target.DESTROY if instance.move.consent else target),
        "node 2 destroys a",
    ),
    "a stop cuts the power of a slow guest": Case(
        "nodes 3; vms agents shutdown-timeout=10s",
        "guest a ends=15s; order n1 stop a; advance 20s",
        (shutdowns, "_must_keep_power", lambda s, instance, row: False),
        "node 2 cuts the power of a",
    ),
    "the last host of a shutdown loses its quorum": Case(
        "nodes 3; vms agents locks",
        "fault host-shuts-down n1; advance 3s; fault host-shuts-down n3; advance 3s; fault host-shuts-down n2; advance 70s",
        (resignation, "_must_stayers_go_on_alone", lambda s: False),
        "node 2 is shut down, and its guest a is not",
    ),
}


def _play(case: Case) -> None:
    script.Teller().play(f"{case.cluster}; boot; settle; vm create a on n2; settle; {case.events}".split("; "))


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_only_the_broken_rule_does_harm(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    _play(case)
    monkeypatch.setattr(*case.patch)
    with pytest.raises(Violated, match=case.finding):
        _play(case)
