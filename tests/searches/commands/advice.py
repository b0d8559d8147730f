"""Lets the operator of the sequences follow the advice of a case. That happens in a forked process, so the case goes on."""

import traceback
from collections.abc import Callable
from functools import partial

from corolistener.core.model.migration import outside
from searches.sequences.play import forked
from searches.sequences.remedies import Operator

from . import judge, wishes
from .cases import TYPED, VM
from .record import RUNS
from .site import Site


def judge_refusal(site: Site) -> None:
    """Record what is wrong with the advice of the last step, if that step was refused. No node knows of a user's shutdown."""
    step = site.record.steps[-1]
    if step.refused and step.name in TYPED and not wishes.user_shuts_down(site.record, step):
        command = TYPED[step.name].format(home=site.home, other=site.cluster.other)
        _record_aside(site, partial(Operator(site.room, site.desk()).judge_refusal, command))


def judge_status(site: Site) -> None:
    """Record what is wrong with the advice of `status`, if the VM waits at the end of a case that breaks no other rule."""
    if _waiting_vms(site) and site.record.last.attended and not judge.owed(site.record):
        _record_aside(site, partial(Operator(site.room, site.desk()).judge_status, partial(_waiting_vms, site)))


def _waiting_vms(site: Site) -> list[str]:
    row = site.vms.newest().placements.get(VM)
    if row is None or site.record.last.condition() == RUNS:
        return []
    return [VM] if row.on or outside.has_left(row) else []


def _record_aside(site: Site, work: Callable[[], list[str]]) -> None:
    def caught() -> list[str]:
        try:
            return work()
        except Exception:  # noqa: BLE001 - a forked process would end without a word
            return [traceback.format_exc()]

    site.record.wrong_advice += forked(caught)
