"""Rules about what `check` has found on the members."""

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from corolistener.answers.diagnosis import Answers
from corolistener.core.model import findings
from corolistener.diagnosis.rule import ERROR, WARNING, Fault, Names, rule


class Kind(NamedTuple):
    """How the findings with one code are shown. `meaning` and `remedy` are those of `Rule`."""

    level: str
    headline: str
    meaning: str
    remedy: str


KINDS = {
    findings.DISK_UNUSABLE: Kind(
        ERROR,
        "cannot open a disk",
        meaning="QEMU could not open a VM's disk on a member.",
        remedy="Correct its [owner](docs/guide/storage.md#owners-of-disks), its directory or the mount.",
    ),
    findings.OTHER: Kind(
        ERROR,
        "fails its check",
        meaning="`check` has an error on a member.",
        remedy="Repair what the line names, and run `corolistener check` there.",
    ),
    findings.DISK_MISSING: Kind(
        WARNING,
        "lacks a disk",
        meaning="A member lacks the image, pool or volume of a VM.",
        remedy="Provide it, correct the definition with `virsh edit`, or exclude the node with `vm set --nodes`.",
    ),
    findings.HOOK: Kind(
        WARNING,
        "lacks a working hook",
        meaning="libvirt's hook is missing or outdated on a member.",
        remedy="Run `corolistener hooks install` there.",
    ),
    findings.LOCKS: Kind(
        WARNING,
        "cannot rely on the locks of a share",
        meaning="A member does not see the locks of others, or cannot run `release_locks`.",
        remedy="Mount the share with locks, or repair the storage hook.",
    ),
    findings.VOLUMES: Kind(
        WARNING,
        "has a problem with volumes",
        meaning="A member cannot use a volume group, or keeps a volume active.",
        remedy="See `volume-failed` in its log.",
    ),
    findings.MIRROR_FULL: Kind(
        WARNING,
        "is short of room on a mirror",
        meaning="A mirror with a qcow2 image is short of room, so its guest may pause.",
        remedy="[Grow it](docs/guide/backups.md#a-mirror-is-full), or delete a snapshot in time.",
    ),
    findings.RUN_FULL: Kind(
        WARNING,
        "is short of room for runtime files",
        meaning="`/run` on a member is full or nearly full, in blocks or inodes.",
        remedy="See [/run](docs/guide/troubleshooting.md#a-state-disk-is-full-or-read-only).",
    ),
    findings.AGENT: Kind(
        WARNING,
        "cannot use a fence agent",
        meaning="A fence agent does not answer a member, or reports a running node as off.",
        remedy="See `corolistener fence --test NODE` on that member.",
    ),
}


def _finding_faults(code: str, headline: str, answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["findings"]:
        known = each["code"] if each["code"] in KINDS else findings.OTHER
        if known == code:
            name = names(each["node"])
            remedy = f"after the repair, `corolistener check` on {name} ends this at once"
            yield Fault(f"{name} {headline}: {each['text']}", remedy, each["node"], each["subject"])


for _code, _kind in KINDS.items():
    rule(_code, _kind.level, meaning=_kind.meaning, remedy=_kind.remedy)(partial(_finding_faults, _code, _kind.headline))
