"""Create, list, grow, remove, verify and repair disks that two hosts mirror with DRBD."""

import argparse
import json
import os
from typing import Any

from corolistener.answers.mirrors import MirroredDisk
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import EX_USAGE, Parser, complain
from corolistener.cli.common.printing import print_lines
from corolistener.cli.mirror import changing, creating, images, repairing, room, sizes, upkeep
from corolistener.cli.mirror.following import REPEAT, Follower, Late
from corolistener.client import ClientError
from corolistener.core.model.mirrors import DIRECTORY, NAME
from corolistener.text import mirror_text, render
from corolistener.wire.control.arguments import format_for_error
from corolistener.wire.control.mirrors import NAME_RULE

CHANGES = {
    "create": creating.create_mirror,
    "grow": changing.grow_mirror,
    "remove": changing.remove_mirror,
    "repair": repairing.repair_mirror,
    "discard": repairing.discard_copy,
    "verify": upkeep.verify_mirror,
    "offline": upkeep.take_copy_offline,
}
HEADINGS = ("mirror", "size", "stage", "vm", "primary", "copies", "verified")
LIMIT_S = 7 * 86400.0
"""A large disk takes days. A command notices by itself that its work cannot go on."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `mirror`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(("list", *CHANGES)), required=True)
    listed = verbs.add_parser("list", help="list the mirrors with the state of each copy")
    listed.add_argument("name", metavar="MIRROR", type=_parse_mirror_name, nargs="?", help="list only this one")
    shape = listed.add_mutually_exclusive_group()
    shape.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    shape.add_argument("--names", action="store_true", help="print only the names, one per line")
    create = _add_change_parser(verbs, "create", f"make a disk with a copy on this host and on another, in {DIRECTORY}")
    create.add_argument("size", metavar="SIZE", type=sizes.parse_size, help="such as 512M, 20G or 1.5T")
    create.add_argument("--from", dest="source", metavar="FILE", type=os.path.abspath, help="write this image to the disk")
    create.add_argument("--format", choices=images.FORMATS, help="the image's format (default: detect it, if that is safe)")
    create.add_argument(
        "--snapshots", metavar="ROOM", type=sizes.parse_size, help="hold a qcow2 image, with this much more room"
    )
    create.add_argument("--with", dest="peer", metavar="NODE", help="the other host (default: the only one that can)")
    create.add_argument("--degraded", action="store_true", help="begin with one copy if the other host is down")
    grow = _add_change_parser(verbs, "grow", "enlarge a mirror, also while its VM runs")
    grow.add_argument("size", metavar="SIZE", type=sizes.parse_size, help="the new total size, such as 30G")
    remove = _add_change_parser(verbs, "remove", "destroy a mirror that no VM names, on both hosts")
    repair = _add_change_parser(verbs, "repair", "bring a copy back that has failed, or is kept apart")
    repair.add_argument("--zero-unreadable", action="store_true", help="overwrite this host's unreadable sectors with zeros")
    discard = _add_change_parser(verbs, "discard", "destroy one copy, and replace it by the other; this can lose writes")
    discard.add_argument("--on", metavar="NODE", required=True, help="the host whose copy is destroyed")
    verify = _add_change_parser(verbs, "verify", "scrub a mirror: read both copies, and compare them")
    verify.add_argument("--cancel", action="store_true", help="end the scrub instead")
    offline = _add_change_parser(verbs, "offline", "disconnect one copy until `mirror repair`, such as that on a slow disk")
    offline.add_argument("--on", metavar="NODE", required=True, help="the host whose copy falls behind")
    for each in (remove, repair, discard, verify):
        each.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def _add_change_parser(verbs: Any, action: str, text: str) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = verbs.add_parser(action, help=text, description=text)
    parser.add_argument("name", metavar="MIRROR", type=_parse_mirror_name, help="the name of the mirror")
    dry = parser.add_argument("--dry-run", action="store_true", help="only show what would be done")
    waiting.add_wait_options(parser, dry, default_s=LIMIT_S)
    parser.set_defaults(source=None, format=None, snapshots=0)
    return parser


def _parse_mirror_name(text: str) -> str:
    name = text.removeprefix(f"{DIRECTORY}/")
    if not NAME.fullmatch(name):
        raise argparse.ArgumentTypeError(f"expected {NAME_RULE}, found {format_for_error(text)}")
    return name


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    if args.action == "list":
        return _run_list(args)
    if args.format and not args.source:
        complain("--format needs --from")
        return EX_USAGE
    if args.source and not args.wait:
        complain("--from cannot be combined with --no-wait, because this command writes the image")
        return EX_USAGE
    if args.snapshots and (why := creating.snapshots_option_error(args)):
        complain(why)
        return EX_USAGE
    with session.open_admin(args.config) as daemon:
        follower = Follower(daemon, args.name, args.timeout)
        session.warn_of_panic(follower.status)
        return _run_change(args, follower)


def _run_change(args: argparse.Namespace, follower: Follower) -> int:
    rest = f"{REPEAT} to write the image" if args.source or args.snapshots else f"the work continues: {REPEAT} to follow it"
    try:
        try:
            follower.progress.show(waiting.Seen(CHANGES[args.action](args, follower), 0))
        finally:
            follower.progress.finish()
    except Late:
        complain(f"not done after {args.timeout:g} s: {follower.doing}; {rest}")
        return waiting.EX_NOT_YET
    except ClientError as error:
        complain(f"{error}; when the daemon is back, {REPEAT}")
        return 1
    except KeyboardInterrupt:
        if follower.has_waited:
            complain(f"interrupted: {follower.doing}; {rest}")
        raise
    return 0


def _run_list(args: argparse.Namespace) -> int:
    with session.open_reader(args.config) as daemon:
        follower = Follower(daemon, args.name or "")
    session.warn_of_state(follower.status, args.json or args.names)
    mirrors = [follower.require_mirror()] if args.name else follower.status.get("mirrors", [])
    if args.json:
        print(json.dumps(mirrors, indent=2))
    elif args.names:
        print("".join(f"{each['name']}\n" for each in mirrors), end="")
    elif not mirrors:
        print("there are no mirrors; `corolistener mirror create NAME 20G` makes one")
    else:
        rows = [_mirror_row(follower, each) for each in mirrors]
        print_lines(
            [
                *render.table([HEADINGS, *rows]),
                *_failure_lines(follower, mirrors),
                *room.usage_lines(args.config, mirrors, follower.me),
            ]
        )
    return 0


def _mirror_row(follower: Follower, mirror: MirroredDisk) -> tuple[str, ...]:
    primaries = ",".join(follower.node_name(each["node"]) for each in mirror["copies"] if each["primary"])
    copies = "; ".join(
        f"{follower.node_name(each['node'])} {mirror_text.format_copy_state(mirror, each)}" for each in mirror["copies"]
    )
    vms = ",".join(mirror["vms"])
    size = sizes.format_exact(mirror["size"])
    return mirror["name"], size, mirror["stage"], vms or "-", primaries or "-", copies, mirror_text.describe_scrub(mirror)


def _failure_lines(follower: Follower, mirrors: list[MirroredDisk]) -> list[str]:
    lines = []
    for mirror in mirrors:
        for copy in mirror["copies"]:
            if copy["step"]:
                lines.append(follower.describe_failed_step(mirror["name"], copy))
            if copy["unreadable"]:
                lines.append(follower.describe_unreadable(mirror["name"], copy))
    return lines
