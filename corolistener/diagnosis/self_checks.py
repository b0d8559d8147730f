"""Rules about what `check` has found on the members."""

from collections.abc import Iterator
from functools import partial

from corolistener.answers.diagnosis import Answers
from corolistener.core.model import findings
from corolistener.diagnosis.rule import ERROR, WARNING, Fault, Names, rule

KINDS = {
    findings.DISK_UNUSABLE: (ERROR, "cannot open a disk"),
    findings.OTHER: (ERROR, "fails its check"),
    findings.DISK_MISSING: (WARNING, "lacks a disk"),
    findings.HOOK: (WARNING, "lacks a working hook"),
    findings.LOCKS: (WARNING, "cannot rely on the locks of a share"),
    findings.VOLUMES: (WARNING, "has a problem with volumes"),
    findings.MIRROR_FULL: (WARNING, "is short of room on a mirror"),
    findings.RUN_FULL: (WARNING, "is short of room for runtime files"),
    findings.AGENT: (WARNING, "cannot use a fence agent"),
}
"""The level and the headline of each code."""


def _finding_faults(code: str, headline: str, answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["findings"]:
        known = each["code"] if each["code"] in KINDS else findings.OTHER
        if known == code:
            name = names(each["node"])
            remedy = f"after the repair, `corolistener check` on {name} ends this at once"
            yield Fault(f"{name} {headline}: {each['text']}", remedy, each["node"], each["subject"])


for _code, (_level, _headline) in KINDS.items():
    rule(_code, _level)(partial(_finding_faults, _code, _headline))
