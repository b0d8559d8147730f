"""`mirror verify` and `offline`. Each returns its last line, or raises RequestRefused."""

import argparse

from corolistener.answers.mirrors import MirroredDisk
from corolistener.cli.common import session
from corolistener.cli.mirror.following import STALL_S, Follower, copy_on
from corolistener.core.model.sizes import format_bytes
from corolistener.diagnosis.mirrors import differs_widely
from corolistener.errors import RequestRefused
from corolistener.text import mirror_text


def verify_mirror(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.require_mirror()
    if args.cancel:
        return _cancel_scrub(args, follower, before)
    follower.send_request("verify", before["id"], dry_run=True)
    is_idle = before["scrub"]["state"] == "idle"
    if args.dry_run:
        return f"the copies of {args.name} would be compared" if is_idle else f"{args.name} is being verified already"
    number = before["scrub"]["number"]
    if is_idle:
        _confirm_fragile_kernels(args, follower, before)
        follower.send_request("verify", before["id"])
        number += 1
        follower.await_commit(lambda found: found["scrub"]["number"] >= number)
    if not args.wait:
        return f"{args.name} will be verified; `corolistener mirror list` shows the result"
    return _scrub_result_line(follower, _await_scrub(follower, before), number)


def _cancel_scrub(args: argparse.Namespace, follower: Follower, before: MirroredDisk) -> str:
    follower.send_request("cancel-verify", before["id"], dry_run=args.dry_run)
    if before["scrub"]["state"] == "idle":
        return f"{args.name} is not being verified"
    if args.dry_run:
        return f"the scrub of {args.name} would be cancelled"
    follower.await_commit(
        lambda found: found["scrub"]["state"] == "idle" or found["scrub"]["number"] > before["scrub"]["number"]
    )
    return f"the scrub of {args.name} is cancelled"


def _confirm_fragile_kernels(args: argparse.Namespace, follower: Follower, mirror: MirroredDisk) -> None:
    hosts = " and ".join(follower.node_name(each["node"]) for each in mirror["copies"] if each["fragile"])
    if not hosts or args.yes:
        return
    risk = f"a bad sector would crash the kernel of {hosts}; `corolistener check` there names a sound one"
    if not session.is_interactive():
        raise RequestRefused("unconfirmed", f"{risk}; add --yes to verify anyway")
    print(risk, flush=True)
    session.require_confirmation(f"Verify {args.name} anyway?")


def _await_scrub(follower: Follower, before: MirroredDisk) -> MirroredDisk:
    for mirror in follower.poll_mirror(before["id"]):
        scrub = mirror["scrub"]
        if scrub["state"] == "idle":
            break
        if scrub["state"] == "wanted":
            follower.show_progress(f"{follower.name} waits for the scrub of another mirror")
        else:
            follower.show_progress(f"verifying {follower.name}", scrub["percent"], scrub["left_s"])
    return follower.require_same_mirror(before["id"])


def _scrub_result_line(follower: Follower, mirror: MirroredDisk, number: int) -> str:
    scrub = mirror["scrub"]
    if (scrub["verified"] or 0) < number:
        why = f"has broken off: {scrub['broken']}; see `corolistener status`" if scrub["broken"] else "was cancelled"
        raise RequestRefused("failed", f"the scrub of {follower.name} {why}")
    if not scrub["differing"]:
        return f"the copies of {follower.name} are equal, and can be read"
    differ = f"the copies of {follower.name} differ in {format_bytes(scrub['differing'])}"
    if differs_widely(mirror):
        return f"{differ}; nothing was overwritten, and `corolistener status` says what to do"
    return f"{differ}; nothing was overwritten; {mirror_text.HARMLESS}"


def take_copy_offline(args: argparse.Namespace, follower: Follower) -> str:
    before = follower.require_mirror()
    node = session.match_node(args.on, list(follower.names.items()))
    follower.send_request("offline", before["id"], node=node, dry_run=args.dry_run)
    copy = f"the copy of {args.name} on {follower.node_name(node)}"
    back = f"there is no failover until `corolistener mirror repair {args.name}` puts it back"
    if args.dry_run:
        return f"{copy} would be offline; {back}"
    follower.await_commit(lambda found: copy_on(found, node)["apart"] == "offline")
    if not args.wait:
        return f"{copy} will be offline; {back}"
    for mirror in follower.poll_mirror(before["id"]):
        if copy_on(mirror, node)["apart"] != "offline":
            raise RequestRefused("overtaken", f"{copy} stays online: it is needed, or another command has put it back")
        if mirror["committed"] and mirror["sole"] and not copy_on(mirror, mirror["sole"])["connected"]:
            break
        if follower.has_persisted("online", True, STALL_S):
            raise RequestRefused("failed", f"{copy} is still connected; `corolistener status` shows what it waits for")
    return f"{copy} is offline; {back}"
