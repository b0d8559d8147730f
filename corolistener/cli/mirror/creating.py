"""`mirror create`: makes a mirror, fills it, and waits for its link.

No command overwrites a finished disk. A lock admits one command on this host. That command opens the device, which keeps
the host primary and the minor taken. Only then does it verify that the committed row still awaits the image from this host.
"""

import argparse
import contextlib
import fcntl
import os
import secrets
import time
from collections.abc import Iterator
from functools import partial

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import complain
from corolistener.cli.mirror import changing, images, room, sizes, writers
from corolistener.cli.mirror.following import REPEAT, STALL_S, Follower, HostFails, Late, copy_on
from corolistener.core.model.mirrors import SIZE_MOST
from corolistener.effects.mirror import names
from corolistener.errors import RequestRefused


def create_mirror(args: argparse.Namespace, follower: Follower) -> str:
    """Return the last line. Raises RequestRefused."""
    own_id = secrets.token_hex(8)
    before = follower.find_mirror()
    wanted = _request_arguments(args)
    follower.send_request("create", own_id, dry_run=True, **wanted)
    finished = before is not None and before["stage"] == "ready"
    if args.source and not finished:
        _validate_source_image(args)
    if args.snapshots and not finished:
        images.require_qemu_img()
    if args.dry_run and finished:
        return f"{args.name} exists already, and nothing would be written"
    if args.dry_run:
        size = _format_size(args.size + args.snapshots, args.snapshots)
        return f"{args.name} would be made with {size}, from {args.source or 'zeros'}"
    with _lock_creation(session.run_directory(args.config), args.name) as lock:
        follower.send_request("create", own_id, **wanted)
        mirror = follower.await_commit(lambda found: found["owner"] == follower.me)
        if not args.wait:
            return f"{mirror['path']} will be ready on {follower.node_name(follower.me)}"
        return _complete_creation(args, follower, mirror, mirror["id"] == own_id, lock)


def _request_arguments(args: argparse.Namespace) -> dict[str, object]:
    """Return the arguments of the request."""
    wanted: dict[str, object] = {"size": args.size + args.snapshots, "source": args.source or ""}
    if args.peer is not None:
        wanted["peer"] = session.resolve_node(args.config, args.peer)
    if args.snapshots:
        wanted["snapshots"] = args.snapshots
    if args.degraded:
        wanted["degraded"] = True
    return wanted


def snapshots_option_error(args: argparse.Namespace) -> str:
    """Return what is wrong with `--snapshots`, or ''."""
    if not args.wait:
        return "--snapshots cannot be combined with --no-wait, because this command writes the image"
    if args.snapshots < room.minimum_bytes(args.size):
        return f"--snapshots also has the image's tables; give at least {sizes.format_exact(room.minimum_bytes(args.size))}"
    if args.size + args.snapshots > SIZE_MOST:
        return f"the size and --snapshots can be at most {sizes.format_exact(SIZE_MOST)} together"
    return ""


def _format_size(total: int, snapshots: int) -> str:
    if not snapshots:
        return sizes.format_exact(total)
    return f"{sizes.format_exact(total - snapshots)} and {sizes.format_exact(snapshots)} for snapshots"


def _validate_source_image(args: argparse.Namespace) -> None:
    warnings = set[str]()
    images.validate_image(
        args.source, args.format, args.size, lambda paths: warnings.update(writers.refuse_if_written(args.config, paths))
    )
    for warning in sorted(warnings):
        complain(warning)


@contextlib.contextmanager
def _lock_creation(directory: str, name: str) -> Iterator[int]:
    path = f"{directory}/mirror-create-{name}.lock"
    with contextlib.ExitStack() as stack:
        try:
            lock = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
            stack.callback(os.close, lock)
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise RequestRefused("busy", f"another command on this host is creating {name}; wait for it, or end it") from None
        except OSError as error:
            raise RequestRefused("failed", f"{path}: {error.strerror}") from None
        yield lock


def _complete_creation(args: argparse.Namespace, follower: Follower, mirror: MirroredDisk, begun_here: bool, lock: int) -> str:
    untouched = not begun_here and mirror["stage"] == "ready"
    try:
        _await_copies(follower, mirror["id"], args.degraded)
    except HostFails as failure:
        if not begun_here:
            raise
        raise RequestRefused("failed", f"{failure}; {_undo_creation(follower, mirror)}") from None
    mirror = _await_device(follower, mirror["id"])
    if mirror["stage"] == "filling":
        _write_image(args, follower, mirror, begun_here, lock)
        follower.send_request("filled", mirror["id"])
        follower.await_commit(lambda found: found["stage"] != "filling")
        _await_device(follower, mirror["id"])
    ready = f"{mirror['path']} is ready on {follower.node_name(follower.me)}"
    if untouched:
        line = f"{ready}: it existed already, and nothing was written"
    else:
        line = f"{ready}: {_format_size(mirror['size'], mirror['snapshots'])}, with {_describe_copies(follower, mirror)}"
    if not mirror["snapshots"]:
        return line
    follower.progress.show(waiting.Seen(line, 0))
    follower.progress.finish()
    install = f"virt-install --disk {mirror['path']},cache=none,driver.type=qcow2,bus=virtio"
    return f"name it as qcow2: `{install}`, or `virsh attach-disk --subdriver qcow2`"


def _describe_copies(follower: Follower, mirror: MirroredDisk) -> str:
    if mirror["sole"] != follower.me:
        return f"copies on {follower.host_names(mirror)}"
    (other,) = (each["node"] for each in mirror["copies"] if each["node"] != follower.me)
    return f"ONE current copy; that on {follower.node_name(other)} follows by itself"


def _poll_while_owned(follower: Follower, mirror_id: str) -> Iterator[MirroredDisk]:
    for mirror in follower.poll_mirror(mirror_id):
        if mirror["owner"] != follower.me:
            raise RequestRefused(
                "overtaken", f"a command on {follower.node_name(mirror['owner'])} has taken {follower.name} over"
            )
        yield mirror


def _await_copies(follower: Follower, mirror_id: str, degraded: bool) -> None:
    for mirror in _poll_while_owned(follower, mirror_id):
        if mirror["stage"] != "creating":
            return
        follower.check_hosts(_needed_copies(mirror, degraded))
        if not (degraded and mirror["sole"]):
            follower.check_link(mirror)
        follower.show_slowest(f"making {follower.name} on {follower.host_names(mirror)}", mirror)


def _needed_copies(mirror: MirroredDisk, degraded: bool) -> list[MirrorCopy]:
    """Return the copies whose hosts must work."""
    return [each for each in mirror["copies"] if not degraded or mirror["sole"] in (None, each["node"])]


def _undo_creation(follower: Follower, mirror: MirroredDisk) -> str:
    try:
        follower.send_request("remove", mirror["id"])
        changing.await_removal(follower, mirror)
    except (RequestRefused, Late):
        return f"`corolistener mirror remove {follower.name}` removes what is left"
    return "nothing was changed"


def _await_device(follower: Follower, mirror_id: str) -> MirroredDisk:
    """Wait until this host can write the image or, if the mirror is finished, has the link."""
    for mirror in _poll_while_owned(follower, mirror_id):
        mine = copy_on(mirror, follower.me)
        usable = mine["primary"] if mirror["stage"] == "filling" else mine["published"]
        if usable and mirror["committed"]:
            break
        follower.check_hosts(each for each in _needed_copies(mirror, degraded=True) if follower.is_member(each["node"]))
        if follower.has_persisted("secondary", not mine["resyncing"], STALL_S):
            raise RequestRefused("failed", f"this host cannot use {follower.name}; see `corolistener status`, then {REPEAT}")
        if mine["resyncing"]:
            follower.show_slowest(f"this host's copy of {follower.name} is catching up", mirror)
    return follower.require_same_mirror(mirror_id)


def _write_image(args: argparse.Namespace, follower: Follower, mirror: MirroredDisk, zeroed: bool, lock: int) -> None:
    """Write and flush the image. It is examined again, because the zeroing may have taken hours."""
    path = names.device(mirror["slot"])
    remedy = f"{follower.name} is unfinished: {REPEAT}, or run `corolistener mirror remove {follower.name}`"
    size = mirror["size"] - mirror["snapshots"]
    image = None
    try:
        if mirror["source"]:
            image = images.validate_image(mirror["source"], args.format, size, partial(writers.refuse_if_written, args.config))
        with open(path, "r+b", buffering=0) as device:
            states = _poll_while_filling(follower, mirror["id"])
            next(each for each in states if each["committed"])
            held = (lock, device.fileno())
            target = "raw"
            if mirror["snapshots"]:
                with images.start_qcow2_format(path, size, held) as writing:
                    _await_writing(follower, states, writing)
                target = "qcow2"
                zeroed = True
            if image is not None:
                with images.start_writing(image, path, zeroed, held, target) as writing:
                    _await_writing(follower, states, writing)
            os.fsync(device)  # qemu-img does not report a failure of its last flush
        if image is not None:
            writers.refuse_if_written(args.config, [image.path])  # a VM may have started meanwhile
    except OSError as error:
        raise RequestRefused("failed", f"{error.filename or path}: {error.strerror}; {remedy}") from None
    except images.Unusable as error:
        raise RequestRefused("failed", f"{error}; {remedy}") from None


def _poll_while_filling(follower: Follower, mirror_id: str) -> Iterator[MirroredDisk]:
    for mirror in _poll_while_owned(follower, mirror_id):
        if mirror["stage"] != "filling":
            raise RequestRefused("overtaken", f"another command has finished {follower.name}")
        yield mirror


def _await_writing(follower: Follower, states: Iterator[MirroredDisk], writing: images.Writing) -> None:
    began = time.monotonic()
    for mirror in states:
        left_s = None
        if writing.percent:
            left_s = round((time.monotonic() - began) * (100 - writing.percent) / writing.percent)
        if copy_on(mirror, follower.me)["frozen"]:
            follower.show_progress(f"writes to {follower.name} wait; `corolistener status` shows why")
        else:
            follower.show_progress(f"writing {mirror['source'] or 'an empty image'}", int(writing.percent) or None, left_s)
        if writing.is_done():
            return
