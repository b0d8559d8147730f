"""`mirror grow`, `remove`, `repair` and `discard`. Each returns its last line, or raises RequestRefused."""

import argparse
from collections.abc import Sequence

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.cli.common import session
from corolistener.cli.common.printing import print_lines
from corolistener.cli.mirror import losses, sizes
from corolistener.cli.mirror.following import REPEAT, STALL_S, Follower, copy_on
from corolistener.errors import RequestRefused
from corolistener.text import mirror_text

UNCHANGED = "nothing was changed"


def grow(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.existing()
    size = sizes.typed(args.size)
    follower.ask("grow", before["id"], size=args.size, dry_run=args.dry_run)
    if _has_size(before, args.size):
        return f"{args.name} has {size} already"
    if args.dry_run:
        return f"{args.name} would grow from {sizes.typed(before['size'])} to {size}"
    follower.stored(lambda found: found["size"] >= args.size)
    if not args.wait:
        return f"{args.name} will grow to {size}"
    for mirror in follower.states(before["id"]):
        if _has_size(mirror, args.size):
            break
        _check_pair(follower, mirror)
        follower.show_slowest(f"growing {args.name} to {size}", mirror)
    return f"{args.name} has {size}"


def _has_size(mirror: MirroredDisk, size: int) -> bool:
    return mirror["size"] >= size and all(each["size"] >= size for each in mirror["copies"])


def _check_pair(follower: Follower, mirror: MirroredDisk) -> None:
    """Give up on work that needs both disks and their link."""
    follower.check_hosts(mirror["copies"])
    for copy in mirror["copies"]:
        host = follower.called(copy["node"])
        if follower.lasts(f"disk {host}", copy["state"] == "failed"):
            remedy = f"see `dmesg` there, mend the disk, and run `corolistener mirror repair {follower.name}`"
            if copy["frozen"]:
                remedy += f"; if the disk works, migrate the other VMs off {host}, and reset it"
            raise RequestRefused("failed", f"the disk of {follower.name} on {host} fails: {remedy}")
    follower.check_link(mirror)
    idle = all(each["connected"] and not each["resyncing"] and each["percent"] is None for each in mirror["copies"])
    if follower.lasts("idle", idle, STALL_S):
        raise RequestRefused("failed", f"{follower.name} makes no progress; `corolistener status` shows what it waits for")


def _confirm(args: argparse.Namespace, question: str) -> None:
    if args.yes:
        return
    if not session.terminal():
        raise RequestRefused("unconfirmed", f"{UNCHANGED}: add --yes to destroy this data")
    session.vouch(question)


def remove(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.existing()
    follower.ask("remove", before["id"], dry_run=True)
    if before["stage"] != "removing":
        print(f"this destroys all data of {args.name} ({sizes.typed(before['size'])}) on {follower.hosts(before)}", flush=True)
    if args.dry_run:
        return UNCHANGED
    if before["stage"] != "removing":
        _confirm(args, f"Remove {args.name}?")
        follower.ask("remove", before["id"])
    _await_closing(follower, before)
    if not args.wait:
        return f"{args.name} is being removed"
    await_removal(follower, before)
    return f"{args.name} is removed"


def _await_closing(follower: Follower, before: MirroredDisk) -> None:
    """Wait until no host can object any more. The objection to an earlier attempt stays in the row until this one begins."""
    begun = False
    for mirror in follower.polls():
        if mirror is None or mirror["id"] != before["id"] or (mirror["stage"] == "removing" and mirror["committed"]):
            return
        begun = begun or mirror["why"] != before["why"]
        if mirror["why"] and (begun or follower.lasts("lost", True)):
            raise RequestRefused("refused", f"{follower.name} is not removed: {mirror['why']}")
        if not mirror["why"]:
            follower.check_stored(mirror["stage"] in ("closing", "removing"))


def await_removal(follower: Follower, before: MirroredDisk) -> None:
    """Wait until the row is gone. Both copies are deleted by then, whether or not that last change is committed."""
    for mirror in follower.polls():
        if mirror is None or mirror["id"] != before["id"]:
            return
        if mirror["stage"] != "removing":
            follower.check_stored(False)
        follower.check_hosts(each for each in mirror["copies"] if each["state"] != "removed")


def repair(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.existing()
    follower.ask("repair", before["id"], dry_run=True)
    failed = [each for each in before["copies"] if each["state"] == "failed"]
    if not failed and not _catches_up(follower, before):
        return _nothing_to_repair(follower, before)
    if mirror_text.has_failed_source(before):
        print(mirror_text.FAILED_SOURCE, flush=True)
    if args.dry_run:
        hosts = " and ".join(follower.called(each["node"]) for each in failed)
        return f"{args.name} would be repaired on {hosts}" if failed else f"{args.name} is catching up already"
    if failed:
        follower.ask("repair", before["id"])
        follower.stored(lambda found: _are_renewed(found, failed))
    return _await_current(args, follower, before)


def _catches_up(follower: Follower, mirror: MirroredDisk) -> bool:
    states = sorted(each["state"] for each in mirror["copies"] if follower.is_member(each["node"]))
    return states in (["behind", "current"], ["current", "missing"])


def _nothing_to_repair(follower: Follower, mirror: MirroredDisk) -> str:
    if all(each["state"] == "current" for each in mirror["copies"]):
        return f"there is nothing to repair: both copies of {follower.name} are current"
    why = f"no member reports a failed disk of {follower.name}"
    raise RequestRefused("refused", f"there is nothing to repair: {why}; `corolistener status` shows what it waits for")


def _are_renewed(mirror: MirroredDisk, copies: Sequence[MirrorCopy]) -> bool:
    return all(copy_on(mirror, each["node"])["renewals"] > each["renewals"] for each in copies)


def _await_current(args: argparse.Namespace, follower: Follower, before: MirroredDisk) -> str:
    if not args.wait:
        return f"the copies of {args.name} will be brought up to date"
    for mirror in follower.states(before["id"]):
        if mirror["committed"] and all(each["state"] == "current" for each in mirror["copies"]):
            break
        _check_pair(follower, mirror)
        follower.show_slowest(f"bringing the copies of {args.name} up to date", mirror)
    return f"both copies of {args.name} are current"


def discard(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.existing()
    hosts = {each["node"]: "" for each in before["copies"]}  # a removed host is not in the nodelist
    node = session.meant(args.on, list((hosts | follower.names).items()))
    follower.ask("discard", before["id"], node=node, dry_run=True)
    if _is_overwritten(before, node):
        print(f"the copy on {follower.called(node)} is being overwritten already", flush=True)
        return UNCHANGED if args.dry_run else _await_current(args, follower, before)
    prospect = losses.of_discard(before, node, follower.names)
    print_lines(prospect)
    if args.dry_run:
        return UNCHANGED
    _confirm(args, f"Destroy the copy of {args.name} on {follower.called(node)}?")
    follower.refresh()
    if losses.of_discard(follower.same(before["id"]), node, follower.names) != prospect:
        raise RequestRefused("refused", f"the state of {args.name} is different now, so {UNCHANGED}; {REPEAT}")
    follower.ask("discard", before["id"], node=node)
    follower.stored(lambda found: _are_renewed(found, [copy_on(before, node)]) or _is_overwritten(found, node))
    if not follower.is_member(node):
        return f"the copy of {args.name} on {follower.called(node)} no longer counts, and is overwritten if that host returns"
    return _await_current(args, follower, before)


def _is_overwritten(mirror: MirroredDisk, node: int) -> bool:
    return copy_on(mirror, node)["resyncing"] and mirror["sole"] not in (None, node)
