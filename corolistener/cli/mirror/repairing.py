"""`mirror repair` and `discard`. Each returns its last line, or raises RequestRefused."""

import argparse
from collections.abc import Sequence

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.cli.common import session
from corolistener.cli.common.printing import print_lines
from corolistener.cli.mirror import bad_sectors, losses
from corolistener.cli.mirror.consent import UNCHANGED, confirm_data_loss
from corolistener.cli.mirror.following import REPEAT, Follower, copy_on
from corolistener.errors import RequestRefused
from corolistener.text import mirror_text


def repair_mirror(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.require_mirror()
    follower.send_request("repair", before["id"], dry_run=True)
    failed = _renewable_copies(follower, before)
    held_up = any(each["apart"] or each["unreadable"] for each in before["copies"])
    if args.zero_unreadable:
        bad_sectors.overwrite_with_zeros(args, follower, before)
    if not (failed or held_up or _is_catching_up(follower, before)):
        return _nothing_to_repair(follower, before)
    if mirror_text.has_failed_source(before):
        print(f"this accepts the failed disk as it is, and {mirror_text.FAILED_SOURCE}", flush=True)
    if args.dry_run:
        return _describe_dry_run(follower, failed, held_up)
    if failed or held_up:
        follower.send_request("repair", before["id"])
        follower.await_commit(lambda found: _are_renewed(found, failed))
    if held_up:
        follower.await_commit(lambda found: not _is_still_held_up(found, before))
    return _await_current(args, follower, before)


def _renewable_copies(follower: Follower, mirror: MirroredDisk) -> list[MirrorCopy]:
    """Return the failed copies that a repair can renew. Refuse if all are still attached: they count again when they work."""
    failed = [each for each in mirror["copies"] if each["state"] == "failed"]
    detached = [each for each in failed if not each["failing"]]
    if failed and not detached:
        why = (
            f"the disk of {follower.name} on {follower.node_name(failed[0]['node'])} still fails its reads, or does not answer"
        )
        raise RequestRefused("refused", f"{why}; `corolistener status` shows the ways on")
    return detached


def _describe_dry_run(follower: Follower, failed: Sequence[MirrorCopy], held_up: bool) -> str:
    if failed:
        return f"{follower.name} would be repaired on {' and '.join(follower.node_name(each['node']) for each in failed)}"
    return f"{follower.name} would try to catch up" if held_up else f"{follower.name} is catching up already"


def _is_still_held_up(mirror: MirroredDisk, before: MirroredDisk) -> bool:
    return mirror["retries"] == before["retries"] and any(each["apart"] or each["unreadable"] for each in mirror["copies"])


def _is_catching_up(follower: Follower, mirror: MirroredDisk) -> bool:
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
    for mirror in follower.poll_mirror(before["id"]):
        if mirror["committed"] and all(each["state"] == "current" for each in mirror["copies"]):
            break
        follower.check_pair(mirror)
        if source := next((each for each in mirror["copies"] if each["read_percent"] is not None), None):
            work = f"reading the copy of {args.name} on {follower.node_name(source['node'])}"
            follower.show_progress(work, source["read_percent"], source["read_left_s"])
        else:
            follower.show_slowest(f"bringing the copies of {args.name} up to date", mirror)
    return f"both copies of {args.name} are current"


def discard_copy(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.require_mirror()
    hosts = {each["node"]: "" for each in before["copies"]}  # a removed host is not in the nodelist
    node = session.match_node(args.on, list((hosts | follower.names).items()))
    follower.send_request("discard", before["id"], node=node, dry_run=True)
    if _is_overwritten(before, node):
        print(f"the copy on {follower.node_name(node)} is being overwritten already", flush=True)
        return UNCHANGED if args.dry_run else _await_current(args, follower, before)
    prospect = losses.discard_warnings(before, node, follower.names)
    print_lines(prospect)
    if args.dry_run:
        return UNCHANGED
    confirm_data_loss(args, f"Destroy the copy of {args.name} on {follower.node_name(node)}?")
    follower.refresh_status()
    if losses.discard_warnings(follower.require_same_mirror(before["id"]), node, follower.names) != prospect:
        raise RequestRefused("refused", f"the state of {args.name} is different now, so {UNCHANGED}; {REPEAT}")
    follower.send_request("discard", before["id"], node=node)
    follower.await_commit(lambda found: _are_renewed(found, [copy_on(before, node)]) or _is_overwritten(found, node))
    if not follower.is_member(node):
        return (
            f"the copy of {args.name} on {follower.node_name(node)} no longer counts, and is overwritten if that host returns"
        )
    return _await_current(args, follower, before)


def _is_overwritten(mirror: MirroredDisk, node: int) -> bool:
    return copy_on(mirror, node)["resyncing"] and mirror["sole"] not in (None, node)
