"""Plays cases. Those with the same beginning share its simulation, because each branch is played in a forked process."""

import traceback
from collections import defaultdict
from collections.abc import Callable, Collection
from functools import partial

from searches.sequences.play import forked

from . import advice, judge
from .cases import CHORES, CLUSTERS, ENDERS, NOTHING, Case
from .record import RUNS, Record
from .site import Impossible, Site

LOOK_MS = 1000
QUIET_MS = 6000
"""Longer than a node waits for the cause of a VM's end."""
UNREPAIRED_MS = 6000
"""How long a host's state lasts after the last step."""
FAILOVER_MS = 45_000
PATIENCE_MS = 100_000
"""How long a wish may stay unfulfilled: longer than a guest's shutdown and a failover."""
Records = dict[Case, Record]
Verdicts = dict[Case, list[judge.Finding]]


def records(cases: Collection[Case]) -> Records:
    """Play these cases. The impossible ones are left out."""
    found = {}
    for cluster in sorted({each.cluster for each in cases}):
        found |= _go_on(Site(CLUSTERS[cluster]), [each for each in cases if each.cluster == cluster], 0)
    return found


def verdicts(cases: Collection[Case], play: Callable[[Collection[Case]], Records] = records) -> Verdicts:
    """Play and judge these cases, and the same cases without their refused commands."""
    played = play(cases)
    controls = {case: _control(case, record) for case, record in played.items()}
    played |= play(sorted(set(controls.values()) - played.keys()))
    found = {}
    for case, record in played.items():
        control = controls.get(case, case)
        if control == case:
            found[case] = judge.findings(record)
        elif control in played:
            found[case] = judge.compared(record, played[control])
        else:
            found[case] = [judge.Finding(judge.REFUSAL, "a step is possible only after the refused command")]
    return found


def _control(case: Case, record: Record) -> Case:
    if record.errors or case.steps == CHORES:
        return case
    steps = [NOTHING if each.refused else each.name for each in record.steps[-len(case.steps) :]]
    if tuple(steps) == case.steps:
        return case
    return case._replace(steps=(NOTHING,) if set(steps) == {NOTHING} else tuple(steps))


def reach(case: Case) -> Site:
    """Take the steps of one case in this process. Raises Impossible."""
    site = Site(CLUSTERS[case.cluster])
    for name in case.path:
        site.take(name)
    return site


def _go_on(site: Site, cases: list[Case], taken: int) -> Records:
    by_next = defaultdict(list)
    for case in cases:
        by_next[case.path[taken : taken + 1]].append(case)
    *branches, last = (partial(_branch, site, same, taken) for same in by_next.values())
    found = {}
    for branch in branches:
        found |= forked(branch)
    return found | last()


def _branch(site: Site, cases: list[Case], taken: int) -> Records:
    try:
        if taken < len(cases[0].path):
            site.take(cases[0].path[taken])
            advice.judge_refusal(site)
            return _go_on(site, cases, taken + 1)
        finish(site)
        advice.judge_status(site)
    except Impossible:
        return {}
    except Exception:  # noqa: BLE001 - a forked process would end without a word
        site.record.errors.add(traceback.format_exc())
    return dict.fromkeys(cases, site.record)


def finish(site: Site) -> None:
    """Let the state last, repair all but a dead host, and wait until nothing more can happen."""
    room = site.room
    if site.repairs:
        room.advance(FAILOVER_MS if site.record.named("fence") else UNREPAIRED_MS)
        room.world.tell(0, "REPAIRS")
    for repair in site.repairs:
        repair()
    since = room.now
    while room.now < since + PATIENCE_MS:
        room.advance(LOOK_MS)
        quiet = room.now >= max(since, site.busy_until, site.record.history[-1][0]) + QUIET_MS
        if quiet and not room.busy and not _may_change(site.record, room.now) and not judge.owed(site.record):
            return


def _may_change(record: Record, now: int) -> bool:
    """Return whether the guest shuts down, or has outlived a stop whose timeout may still strike, even a refused one."""
    guest = record.last.guest()
    if guest is None:
        return False
    stops = [each.at for each in record.steps if each.name in ENDERS and each.at >= guest.booted_at]
    return (guest.shuts_down and guest.condition == RUNS) or any(now < at + record.shutdown_ms + QUIET_MS for at in stops)
