"""Rules about mirrored disks. Each yields one problem for a host, however many of its mirrors have it."""

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import NamedTuple

from corolistener.answers.diagnosis import Answers
from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.core.model.mirrors import WHOLE
from corolistener.core.model.sizes import format_bytes
from corolistener.diagnosis.rule import ERROR, NOTE, WARNING, Fault, Names, rule
from corolistener.text import hold_text, mirror_text, render

LIST = "`corolistener mirror list`"
WITH_DATA = ("filling", "ready", "closing")
"""The stages in which both copies should be current."""
MEETING = ("current", "behind", "unconfirmed")
"""The states in which the daemons connect two copies."""
HARMLESS_PERCENT = 1
"""Up to this share of a mirror, the differences of a scrub are only a note. DRBD cannot tell their cause."""
ROOM_LEAST = 256 << 20
"""A volume group with less room counts as full. An installer that takes the whole disk leaves some extents."""


class Seen(NamedTuple):
    """A mirror from the side of one host."""

    mirror: MirroredDisk
    copy: MirrorCopy
    other: MirrorCopy


def _host_views(answers: Answers, stages: tuple[str, ...] = WITH_DATA) -> Iterator[Seen]:
    for mirror in answers.get("mirrors", ()):
        if mirror["stage"] in stages:
            first, second = mirror["copies"]
            yield Seen(mirror, first, second)
            yield Seen(mirror, second, first)


def _matching_by_host(
    answers: Answers, has: Callable[[Seen], bool], stages: tuple[str, ...] = WITH_DATA
) -> list[tuple[int, list[Seen]]]:
    found = defaultdict[int, list[Seen]](list)
    for each in filter(has, _host_views(answers, stages)):
        found[each.copy["node"]].append(each)
    return sorted(found.items())


def _join_mirror_names(found: list[Seen]) -> str:
    return mirror_text.join_names([each.mirror["name"] for each in found])


def _copies_are_phrase(found: list[Seen], names: Names) -> str:
    host = names(found[0].copy["node"])
    return (
        f"{host}'s copy of {_join_mirror_names(found)} is"
        if len(found) == 1
        else f"{host}'s copies of {_join_mirror_names(found)} are"
    )


def _other_mirrors_hint(found: list[Seen]) -> str:
    return f"; {LIST} shows the others" if len(found) > 1 else ""


def _discard_command(seen: Seen, names: Names) -> str:
    return f"`corolistener mirror discard {seen.mirror['name']} --on {names.as_argument(seen.copy['node'])}`"


def _member_ids(answers: Answers) -> set[int]:
    return {each["id"] for each in answers["nodes"] if each["member"]}


def are_reports_awaited(answers: Answers) -> bool:
    """Return whether a host is about to report its copies. Until then, a forecast knows no place for their VMs."""
    return any(each.copy["awaited"] for each in _host_views(answers))


@rule(
    "mirror-frozen",
    ERROR,
    meaning="Guests wait, because DRBD holds their writes back.",
    remedy="See [mirrors](docs/guide/troubleshooting.md#a-mirror-has-a-problem).",
    local=True,
)
def _mirror_frozen(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: it.copy["frozen"]):
        why, remedy = _freeze_cause_and_remedy(answers, found[0], names)
        text = f"writes to {_join_mirror_names(found)} on {names(node)} are frozen: they wait {why}"
        yield Fault(text, remedy, node, hosts=(found[0].other["node"],))


def _freeze_cause_and_remedy(answers: Answers, seen: Seen, names: Names) -> tuple[str, str]:
    """Return what frozen writes wait for, and the remedy."""
    peer = names(seen.other["node"])
    back = f"bring {peer} or the mirror's link back"
    if _is_deposed(seen.copy):
        return f"in vain, because only the copy on {peer} counts", _host_reset_advice(seen.copy, names)
    if seen.copy["state"] != "current":
        remedy = _no_current_copy_advice(seen, names, back)
        return f"for a current copy, which {names(seen.copy['node'])} neither has nor reaches", remedy
    if seen.other["node"] in hold_text.held_nodes(answers):
        return f"for the mirror's link, or for the daemon of {peer}", f"bring that link back; on {peer}, {hold_text.REPAIR}"
    if not answers["quorate"]:
        return f"for {peer}, or for a quorum", back
    if seen.other["node"] not in _member_ids(answers) and not (answers["ledger"]["open"] and answers["ledger"]["committed"]):
        return f"for {peer}, or for a proof that it is off", render.wait_advice(answers) if render.is_waiting(answers) else back
    return "until the cluster has recorded which copy counts", f"that takes seconds; if it lasts, {back}"


def _no_current_copy_advice(seen: Seen, names: Names, back: str) -> str:
    is_needed = seen.mirror["sole"] == seen.copy["node"] or seen.other["state"] == "unconfirmed"
    if seen.copy["state"] == "failed" and is_needed:
        return _disk_repair_advice(seen.mirror, seen.copy, names)
    if seen.other["state"] == "failed":
        return _disk_repair_advice(seen.mirror, seen.other, names)
    if seen.other["state"] != "current":
        return back
    if seen.copy["failing"]:
        return f"{back}; {_host_reset_advice(seen.copy, names)}"
    return f"{back}; if the writes freeze again and again, {mirror_text.link_test_advice(seen.mirror, names.by_id)}"


def _disk_repair_advice(mirror: MirroredDisk, copy: MirrorCopy, names: Names) -> str:
    host = names(copy["node"])
    remedy = f"mend the disk of {host}, then run `corolistener mirror repair {mirror['name']}`"
    if mirror_text.has_failed_source(mirror):
        remedy += f", but {mirror_text.FAILED_SOURCE}"
    if not copy["failing"]:
        remedy += f"; if only some sectors are bad, add --zero-unreadable, on {host}"
    if frozen := [each["node"] for each in mirror["copies"] if each["frozen"]]:
        remedy += f"; if the writes stay frozen, migrate the other VMs off {names.join(frozen)}, and reset it"
    return remedy


def _is_deposed(copy: MirrorCopy) -> bool:
    """Return whether a guest is frozen on an excluded copy. The daemons then keep the copies apart (safety rule 52)."""
    return copy["frozen"] and copy["state"] == "behind" and copy["disk"] == "up-to-date"


def _host_reset_advice(copy: MirrorCopy, names: Names) -> str:
    return f"if that lasts, migrate the other VMs off {names(copy['node'])}, and reset it; no acknowledged write is lost"


@rule(
    "mirror-unusable",
    ERROR,
    meaning="No member has a copy on which a VM could start.",
    remedy="Bring back the host that the line names. See [mirrors](docs/guide/troubleshooting.md#a-mirror-has-a-problem).",
)
def _mirror_unusable(answers: Answers, names: Names) -> Iterator[Fault]:
    """The problem belongs to the host that has, or may have, the newest data. A host without a daemon may be using it."""
    daemonless = {each["id"] for each in answers["nodes"] if each["status"] == "joined" and not each["member"]}
    daemonless.update(hold_text.held_nodes(answers))
    for node, found in _matching_by_host(answers, _is_the_missing_copy) if answers["quorate"] else ():
        if node in daemonless:
            continue
        first = found[0]
        states = "; ".join(mirror_text.describe_copy(first.mirror, each, names.by_id) for each in (first.copy, first.other))
        yield Fault(
            f"no member has a current copy of {_join_mirror_names(found)}: {states}",
            _unusable_mirror_advice(answers, first, names),
            node,
        )


def _is_the_missing_copy(seen: Seen) -> bool:
    copies = seen.mirror["copies"]
    if _are_copies_disconnected(seen) or any(each["state"] == "current" or each["awaited"] for each in copies):
        return False
    if _is_needed_to_confirm(seen.copy, seen.other):
        return True
    if _is_needed_to_confirm(seen.other, seen.copy):
        return False
    if seen.mirror["sole"] is not None:
        return seen.mirror["sole"] == seen.copy["node"]
    return seen.copy is min(copies, key=lambda each: (each["reported"], _is_whole(each)))


def _is_needed_to_confirm(copy: MirrorCopy, other: MirrorCopy) -> bool:
    """Return whether the other copy only waits for a comparison with this one."""
    is_lacking = copy["state"] in ("failed", "missing") or not copy["reported"]
    return is_lacking and other["state"] == "unconfirmed" and _is_whole(other)


def _is_whole(copy: MirrorCopy) -> bool:
    return any(copy["disk"] == each.value for each in WHOLE) and copy["state"] not in ("missing", "failed")


def _unusable_mirror_advice(answers: Answers, seen: Seen, names: Names) -> str:
    if _is_deposed(seen.other) and seen.copy["state"] == "unconfirmed":
        return _host_reset_advice(seen.other, names)
    host = names(seen.copy["node"])
    remedy = f"bring {host} back"
    if seen.copy["state"] == "failed":
        remedy = _disk_repair_advice(seen.mirror, seen.copy, names)
    elif seen.copy["node"] in _member_ids(answers):
        remedy = f"see `corolistener check` and `journalctl -k` on {host}"
    if seen.other["disk"] == "inconsistent":
        return f"{remedy}; if its data is gone for good, only a backup helps, because the other copy is incomplete"
    if _needs_recovery(answers, seen):
        recover = f"`corolistener recover --without {names.as_argument(seen.copy['node'])}`"
        return f"{remedy}; if it is off and stays off, {recover} goes on with the other copy, which MAY LACK the last writes"
    is_off = seen.copy["state"] == "removed" or any(each["node"] == seen.copy["node"] for each in answers["proven"])
    if not _is_whole(seen.other) or not (seen.copy["reported"] or is_off):
        return remedy  # the master would refuse a discard
    cost = f"goes on with the other copy, and LOSES every write that only {host} has"
    if seen.copy["frozen"]:
        cost += f"; reset {host} before that, to end the waiting guest"
    return f"{remedy}; only if its data is gone for good, {_discard_command(seen, names)} {cost}"


def _needs_recovery(answers: Answers, seen: Seen) -> bool:
    """Return whether the other copy is whole, and only waits for a comparison with that of an absent host."""
    is_absent = seen.copy["state"] != "removed" and seen.copy["node"] not in _member_ids(answers)
    return is_absent and seen.other["state"] == "unconfirmed" and _is_whole(seen.other)


@rule(
    "mirror-disk-failed",
    ERROR,
    meaning="DRBD has detached a host's disk of a mirror, or the disk of a disconnected copy cannot be read.",
    remedy="Mend the disk, then `corolistener mirror repair NAME`.",
)
def _mirror_disk_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: it.copy["state"] == "failed"):
        how = "it fails its reads, or does not answer" if found[0].copy["failing"] else "DRBD has detached it"
        text = f"the disk of {_join_mirror_names(found)} on {names(node)} has FAILED: {how}"
        repair = f"`corolistener mirror repair {found[0].mirror['name']}`"
        condition = "if the disk works again"
        if (peer := found[0].other["node"]) not in _member_ids(answers) and found[0].mirror["sole"] == peer:
            condition += f", and once {names(peer)} is back"  # a repair copies from that host
        remedy = f"see `journalctl -k` there; {condition}, run {repair}{_other_mirrors_hint(found)}"
        remedy += "; docs/guide/mirrors.md shows how to replace it"
        if frozen := [each for each in found if each.copy["frozen"] and each.other["state"] == "current"]:
            _, thaw = _freeze_cause_and_remedy(answers, frozen[0], names)  # the views show no remedy of a consequence
            remedy = f"{thaw}; also {remedy}"
        yield Fault(text, remedy, node)


@rule(
    "mirror-unreadable",
    ERROR,
    meaning="A copy is not rebuilt, because its source has bad sectors.",
    remedy="See [bad sectors](docs/guide/mirrors.md#the-only-current-copy-has-a-bad-sector).",
)
def _mirror_unreadable(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: bool(it.copy["unreadable"])):
        first = found[0]
        name = first.mirror["name"]
        text = f"{names(node)}'s copy of {name} has unreadable sectors, so {names(first.other['node'])}'s is not rebuilt"
        remedy = mirror_text.unreadable_advice(name, names(node)) + _other_mirrors_hint(found)
        yield Fault(f"{text}: {mirror_text.format_sectors(mirror_text.unreadable_runs(first.copy))}", remedy, node)


@rule(
    "mirror-disk-slow",
    WARNING,
    meaning="The writes to a copy take half a second or more.",
    remedy="Replace the disk. Meanwhile, [take the copy offline](docs/guide/mirrors.md#a-disk-is-slow).",
)
def _mirror_disk_slow(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: bool(it.copy["write_ms"])):
        slowest = max(found, key=lambda each: each.copy["write_ms"])
        takes = f"a write takes {slowest.copy['write_ms'] / 1000:g} s, and the guests wait for it"
        remedy = f"see `smartctl -a` and `iostat -x` there{_slow_copy_advice(slowest, names)}{_other_mirrors_hint(found)}"
        yield Fault(f"the disk of {_join_mirror_names(found)} on {names(node)} is slow: {takes}", remedy, node)


def _slow_copy_advice(seen: Seen, names: Names) -> str:
    """Return how to go on without a slow copy, if the other is better."""
    if seen.other["state"] != "current" or seen.other["write_ms"]:
        return ""
    offline = f"`corolistener mirror offline {seen.mirror['name']} --on {names.as_argument(seen.copy['node'])}`"
    if seen.copy["primary"]:
        offline = f"migrate its VM to {names(seen.other['node'])}; then {offline}"
    return f"; meanwhile, {offline} goes on with one copy"


def differs_widely(mirror: MirroredDisk) -> bool:
    """Return whether the last scrub has found more differences than a healthy guest usually leaves."""
    return 100 * mirror["scrub"]["differing"] > HARMLESS_PERCENT * mirror["size"]


def _has_differing_blocks(seen: Seen) -> bool:
    """Return whether a resync would overwrite blocks of this copy that a scrub has found."""
    return seen.mirror["scrub"]["differs"] and seen.copy["node"] != seen.mirror["owner"]


def _differences_text(found: list[Seen]) -> str:
    amount = format_bytes(sum(each.mirror["scrub"]["differing"] for each in found))
    return f"a scrub has found that the copies of {_join_mirror_names(found)} differ in {amount}"


def _equalising_advice(found: list[Seen], names: Names) -> str:
    name = found[0].mirror["name"]
    node = found[0].copy["node"]
    resync = f"`corolistener mirror offline {name} --on {names.as_argument(node)}` and `corolistener mirror repair {name}`"
    examine = "see `smartctl -a` on both hosts, and check the guest's data"
    return f"{examine}; if it is sound, {resync} overwrite the differences on {names(node)}{_other_mirrors_hint(found)}"


@rule(
    "mirror-differs-widely",
    WARNING,
    meaning="A scrub has found that the copies differ in over 1 % of a mirror.",
    remedy="Check the disks and the guest's data; see [Scrub](docs/guide/mirrors.md#scrub).",
)
def _mirror_differs_widely(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: _has_differing_blocks(it) and differs_widely(it.mirror)):
        text = f"{_differences_text(found)}, which is over {HARMLESS_PERCENT} %: a disk may have changed data"
        yield Fault(f"{text}; `journalctl -k` has the sectors", _equalising_advice(found, names), node)


@rule(
    "mirror-differs",
    NOTE,
    meaning="A scrub has found blocks in which the copies differ, as a guest's swap leaves them.",
    remedy="Nothing, unless the guest finds [damaged data](docs/guide/mirrors.md#scrub).",
)
def _mirror_differs(answers: Answers, names: Names) -> Iterator[Fault]:
    """This code also appears beside `mirror-differs-widely`, because programs know it for any difference."""
    for node, found in _matching_by_host(answers, _has_differing_blocks):
        remedy = f"{mirror_text.HARMLESS}; only if the guest finds damaged data, see docs/guide/mirrors.md#scrub"
        if wide := [each for each in found if differs_widely(each.mirror)]:
            remedy = _equalising_advice(wide, names)
        yield Fault(_differences_text(found), remedy, node)


@rule(
    "mirror-apart",
    WARNING,
    meaning="Both hosts are members, but their copies are not connected.",
    remedy="See [mirrors](docs/guide/troubleshooting.md#a-mirror-has-a-problem).",
)
def _mirror_apart(answers: Answers, names: Names) -> Iterator[Fault]:
    pairs = defaultdict[tuple[int, ...], list[Seen]](list)
    for each in filter(_are_copies_disconnected, _host_views(answers)):
        if each.copy["node"] < each.other["node"]:
            pairs[each.copy["node"], each.other["node"]].append(each)
    for hosts, found in pairs.items():
        first = found[0]
        ends = " and ".join(f"{names(each['node'])} ({each['address']})" for each in (first.copy, first.other))
        text = f"the copies of {_join_mirror_names(found)} are not connected: DRBD has no link between {ends}"
        ports = sorted(each.mirror["port"] for each in found)
        which = f"port {ports[0]}" if len(ports) == 1 else f"ports {ports[0]} to {ports[-1]}"
        remedy = f"repair that network, and open TCP {which} in both firewalls{_split_brain_advice(first, names)}"
        yield Fault(text, remedy, subject=names.join(hosts), hosts=hosts)


def _are_copies_disconnected(seen: Seen) -> bool:
    if _is_deposed(seen.copy) or _is_deposed(seen.other) or _is_kept_apart(seen) or _is_kept_apart(_from_other_side(seen)):
        return False
    if _must_grow(seen) or _must_grow(_from_other_side(seen)):
        return False
    return all(each["reported"] and each["state"] in MEETING and not each["connected"] for each in seen.mirror["copies"])


def _must_grow(seen: Seen) -> bool:
    """Return whether the other copy has grown alone, and this host still extends its volume, or fails to."""
    extends = seen.copy["percent"] is not None or seen.copy["step"] == "extend"
    return extends and seen.copy["size"] < seen.other["size"] and not seen.copy["connected"]


def _from_other_side(seen: Seen) -> Seen:
    return Seen(seen.mirror, seen.other, seen.copy)


def _is_kept_apart(seen: Seen) -> bool:
    """Return whether this copy stays disconnected on purpose. Without a current copy beside it, the daemons connect the copies
    in spite of an order."""
    if seen.copy["apart"] == "breaking" and not seen.copy["reported"]:
        return False  # its host is the cause now, and not the link
    return bool(seen.copy["apart"]) and seen.copy["state"] == "behind" and seen.other["state"] == "current"


def _split_brain_advice(seen: Seen, names: Names) -> str:
    """Return the end of the remedy for disconnected copies. Only the kernel's log tells a split brain from a cut link."""
    if seen.mirror["sole"] is None:
        return "; `journalctl -k` has DRBD's reason"
    if seen.mirror["sole"] == seen.copy["node"]:
        seen = _from_other_side(seen)
    cost = f"ends it, and LOSES every write that only {names(seen.copy['node'])} has"
    split = f"; only if `journalctl -k` reports a split brain, {_discard_command(seen, names)} {cost}"
    if seen.copy["disk"] == "up-to-date" and seen.other["disk"] == "consistent":  # a secondary may still be frozen
        return f"; if `drbdsetup status` on {names(seen.copy['node'])} says suspended, reboot that host{split}"
    return split


@rule(
    "mirror-kept-apart",
    WARNING,
    meaning="A copy is offline, or its resyncs keep breaking.",
    remedy="Mend the [link](docs/guide/mirrors.md#the-resyncs-keep-breaking) or the disk, then "
    "`corolistener mirror repair NAME`.",
)
def _mirror_kept_apart(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, _is_kept_apart):
        first = max(found, key=lambda each: each.copy["apart"] == "breaking")
        alike = [each for each in found if each.copy["apart"] == first.copy["apart"]]
        repair = f"`corolistener mirror repair {first.mirror['name']}`"
        why = "an operator has taken it offline"
        remedy = f"{repair} puts it back"
        if first.copy["apart"] == "breaking":
            why = f"the resyncs keep breaking, and pause for {render.duration(1000 * first.copy['pause_s'])}"
            disk = f"if it does, see `journalctl -k` for a hanging disk on {names(node)}"
            remedy = f"{mirror_text.link_test_advice(first.mirror, names.by_id)}; {disk}; then {repair} ends the pause"
        hosts = tuple(sorted({each.other["node"] for each in found}))
        yield Fault(
            f"{_copies_are_phrase(alike, names)} kept apart: {why}", remedy + _other_mirrors_hint(found), node, hosts=hosts
        )


@rule(
    "mirror-behind",
    WARNING,
    meaning="A copy lacks writes, so its VM cannot fail over.",
    remedy="Bring its host back, and wait for the resync.",
)
def _mirror_behind(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: it.copy["state"] == "behind" and not _is_kept_apart(it)):
        text = f"{_copies_are_phrase(found, names)} behind"
        remedy = f"if no resync begins, see {LIST} and `journalctl -k`"
        sources = sorted({each.other["node"] for each in found})
        if progress := mirror_text.format_slowest_progress([each.copy for each in found]):
            text += f": {progress}"
            remedy = f"wait, and keep {names.join(sources)} running until the resync has ended"
        elif node not in _member_ids(answers):
            remedy = f"bring {names(node)} back, and it catches up by itself"
        elif small := [each for each in found if _must_grow(each)]:
            text += f": {_join_mirror_names(small)} has grown, and the volume there cannot follow"
            remedy = f"remove this cause on {names(node)}, and it catches up by itself: {small[0].copy['why']}"
        kind = "apart" if all(map(_are_copies_disconnected, found)) else ""
        yield Fault(text, remedy, node, kind=kind, hosts=tuple(sources))


@rule(
    "mirror-missing",
    WARNING,
    meaning="A member lacks its volume, or reports no mirrors.",
    remedy="If no resync begins, run `corolistener check` there.",
)
def _mirror_missing(answers: Answers, names: Names) -> Iterator[Fault]:
    members = _member_ids(answers)

    def lacks_copy(seen: Seen) -> bool:
        is_silent = seen.copy["node"] in members and not (seen.copy["reported"] or seen.copy["awaited"])
        return is_silent or seen.copy["state"] == "missing"

    for node, found in _matching_by_host(answers, lacks_copy):
        why = "the volume is not there"
        remedy = "the daemon makes a new one from a current copy; if that does not begin, run `corolistener check` there"
        if not found[0].copy["reported"]:
            why = "its daemon reports no mirrors"
            remedy = "run `corolistener check` there: it needs [vms] mirror_group, and LVM must answer"
        elif sources := [each.other for each in found if each.other["read_percent"] is not None]:
            furthest = max(sources, key=lambda each: each["read_percent"] or 0)
            why = f"{names(furthest['node'])} first reads the source: {mirror_text.format_read_progress(furthest)}"
            remedy = f"wait, and keep {names(furthest['node'])} running until the resync has ended"
        yield Fault(f"{_copies_are_phrase(found, names)} missing: {why}", remedy, node)


@rule(
    "mirror-kept",
    WARNING,
    meaning="A copy from before `recover --without` may have newer data.",
    remedy="See [mirrors](docs/guide/troubleshooting.md#a-mirror-has-a-problem).",
)
def _mirror_kept(answers: Answers, names: Names) -> Iterator[Fault]:
    for node, found in _matching_by_host(answers, lambda it: it.copy["state"] == "kept"):
        text = f"{_copies_are_phrase(found, names)} kept from before a recovery: that data may be newer, so nothing is mirrored"
        cost = f"resumes the mirroring, and LOSES every write that only {names(node)} has"
        yield Fault(
            text,
            f"save what you need from it; then {_discard_command(found[0], names)} {cost}{_other_mirrors_hint(found)}",
            node,
        )


@rule(
    "mirror-host-removed",
    WARNING,
    meaning="A host of a mirror was removed, and has no successor.",
    remedy="Join a host that has room in its `mirror_group`.",
)
def _mirror_host_removed(answers: Answers, names: Names) -> Iterator[Fault]:
    """A successor needs the other copy. Without it, `mirror-unusable` has the remedy."""
    if found := [each for each in _host_views(answers) if each.copy["state"] == "removed" and each.other["state"] != "behind"]:
        room = format_bytes(sum(each.mirror["size"] for each in found))
        text = f"there is no second copy of {_join_mirror_names(found)}: its host was removed, and no member can succeed it"
        needed = f"more than {room} free and the same sector size"
        yield Fault(text, f"join a host whose [vms] mirror_group has {needed}, and it gets the data by itself")


@rule(
    "mirror-step-failed",
    WARNING,
    meaning="DRBD or LVM refuses a step.",
    remedy="Remove the cause that the line names. The daemon tries again.",
)
def _mirror_step_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    """A failure of `close` only refuses a removal."""
    for node, found in _matching_by_host(
        answers, lambda it: it.copy["step"] not in ("", "close"), (*WITH_DATA, "creating", "removing")
    ):
        copy = found[0].copy
        alike = [each for each in found if each.copy["step"] == copy["step"]]
        text = f"the step {copy['step']!r} fails for {_join_mirror_names(alike)} on {names(node)}: {copy['why']}"
        yield Fault(text, "remove that cause, and the daemon tries again; `journalctl -k` there has DRBD's reasons", node)


def creation_obstacles(answers: Answers, names: Names) -> Iterator[Fault]:
    """Yield what in the members' volume groups would make `mirror create` refuse."""
    groups = answers.get("mirror_groups", [])
    for group in groups:
        host = names(group["node"])
        headline = f"no new mirror can be made on {host}"
        if group["why"]:
            yield Fault(f"{headline}: {group['why']}", f"remove that cause on {host}", group["node"])
        elif group["free"] < ROOM_LEAST:
            text = f"{headline}: its volume group {group['name']} is full, with room for {group['free'] >> 20} MiB"
            remedy = f"on {host}, `vgextend {group['name']} DEVICE` adds a disk, and overwrites it"
            yield Fault(text, remedy, group["node"])
    working = [each for each in groups if not each["why"]]
    if len({each["sector"] for each in working}) > 1:
        sizes = ", ".join(f"{each['sector']} bytes on {names(each['node'])}" for each in working)
        text = f"no mirror can be made between hosts that differ in sector size: {sizes}"
        yield Fault(text, "give the volume groups disks with the same LOG-SEC in `lsblk -t`")


@rule(
    "mirror-group-unfit",
    WARNING,
    meaning="The first mirror could not be made: a volume group is full or unusable, or the hosts differ in sector size.",
    remedy="Add a disk with `vgextend`, or use disks with the same `LOG-SEC` in `lsblk -t`.",
)
def _mirror_group_unfit(answers: Answers, names: Names) -> Iterator[Fault]:
    """Report only before the first mirror. Later, a full group may be intended, and other rules report the copies."""
    if not answers.get("mirrors"):
        yield from creation_obstacles(answers, names)


@rule(
    "mirror-unfinished",
    NOTE,
    meaning="`mirror create` still runs, or was interrupted.",
    remedy="Wait, repeat it, or run `corolistener mirror remove NAME`.",
)
def _mirror_unfinished(answers: Answers, names: Names) -> Iterator[Fault]:
    """The daemons do not know whether the command still runs."""
    for node, found in _matching_by_host(answers, lambda it: it.copy["node"] == it.mirror["owner"], ("creating", "filling")):
        mirror = found[0].mirror
        text = f"the creation of {_join_mirror_names(found)} is not finished"
        if progress := mirror_text.format_slowest_progress([copy for each in found for copy in each.mirror["copies"]]):
            text += f": {progress}"
        words = ["corolistener", "mirror", "create", mirror["name"], f"{(mirror['size'] - mirror['snapshots']) >> 20}M"]
        if mirror["snapshots"]:
            words += ["--snapshots", f"{mirror['snapshots'] >> 20}M"]
        if mirror["source"]:
            words += ["--from", mirror["source"]]
        again = f"if its command has ended, `{shlex.join(words)}` on {names(node)} continues"
        yield Fault(
            text, f"{again}, and `corolistener mirror remove {mirror['name']}` gives it up{_other_mirrors_hint(found)}", node
        )
