"""`mirror grow` and `remove`. Each returns its last line, or raises RequestRefused."""

import argparse

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.cli.mirror import sizes
from corolistener.cli.mirror.consent import UNCHANGED, confirm_data_loss
from corolistener.cli.mirror.following import Follower
from corolistener.errors import RequestRefused


def grow_mirror(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.require_mirror()
    size = sizes.format_exact(args.size)
    follower.send_request("grow", before["id"], size=args.size, dry_run=args.dry_run)
    if _has_size(before, args.size):
        return f"{args.name} has {size} already{_smaller_copy_note(follower, before)}"
    if args.dry_run:
        return f"{args.name} would grow from {sizes.format_exact(before['size'])} to {size}"
    follower.await_commit(lambda found: found["size"] >= args.size)
    if not args.wait:
        return f"{args.name} will grow to {size}"
    for mirror in follower.poll_mirror(before["id"]):
        if _has_size(mirror, args.size):
            break
        if len(_copies_that_count(mirror)) == 1:
            follower.check_alone(*_copies_that_count(mirror))
        else:
            follower.check_pair(mirror)
        follower.show_slowest(f"growing {args.name} to {size}", mirror)
    return f"{args.name} has {size}{_smaller_copy_note(follower, follower.require_same_mirror(before['id']))}"


def _copies_that_count(mirror: MirroredDisk) -> list[MirrorCopy]:
    return [each for each in mirror["copies"] if mirror["sole"] in (None, each["node"])]


def _has_size(mirror: MirroredDisk, size: int) -> bool:
    return mirror["size"] >= size and all(each["size"] >= size for each in _copies_that_count(mirror))


def _smaller_copy_note(follower: Follower, mirror: MirroredDisk) -> str:
    for copy in mirror["copies"]:
        if copy not in _copies_that_count(mirror) and copy["size"] < mirror["size"]:
            return f", with ONE current copy; that on {follower.node_name(copy['node'])} follows by itself, if it has the room"
    return ""


def remove_mirror(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.require_mirror()
    follower.send_request("remove", before["id"], dry_run=True)
    if before["stage"] != "removing":
        print(
            f"this destroys all data of {args.name} ({sizes.format_exact(before['size'])}) on {follower.host_names(before)}",
            flush=True,
        )
    if args.dry_run:
        return UNCHANGED
    if before["stage"] != "removing":
        confirm_data_loss(args, f"Remove {args.name}?")
        follower.send_request("remove", before["id"])
    _await_closing(follower, before)
    if not args.wait:
        return f"{args.name} is being removed"
    await_removal(follower, before)
    return f"{args.name} is removed"


def _await_closing(follower: Follower, before: MirroredDisk) -> None:
    """Wait until no host can object any more. The objection to an earlier attempt stays in the row until this one begins."""
    begun = False
    for mirror in follower.poll_by_name():
        if mirror is None or mirror["id"] != before["id"] or (mirror["stage"] == "removing" and mirror["committed"]):
            return
        begun = begun or mirror["why"] != before["why"]
        if mirror["why"] and (begun or follower.has_persisted("lost", True)):
            raise RequestRefused("refused", f"{follower.name} is not removed: {mirror['why']}")
        if not mirror["why"]:
            follower.check_stored(mirror["stage"] in ("closing", "removing"))


def await_removal(follower: Follower, before: MirroredDisk) -> None:
    """Wait until the row is gone. Both copies are deleted by then, whether or not that last change is committed."""
    for mirror in follower.poll_by_name():
        if mirror is None or mirror["id"] != before["id"]:
            return
        if mirror["stage"] != "removing":
            follower.check_stored(False)
        follower.check_hosts(each for each in mirror["copies"] if each["state"] != "removed")
