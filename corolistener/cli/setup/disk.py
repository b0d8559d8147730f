"""Format the heartbeat disk, and show what the nodes write on it. These commands need no daemon."""

import argparse
import contextlib
import json
import os
import shlex
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from corolistener.cli.checks import disk as disk_checks
from corolistener.cli.common import outputs, session
from corolistener.cli.common.parser import Parser, complain, whole_number
from corolistener.cli.common.printing import print_lines
from corolistener.cli.setup import steps
from corolistener.core.model.config import Cluster
from corolistener.core.model.disk import winners_and_left_out
from corolistener.effects.disk import survey
from corolistener.effects.disk.formatting import HIDDEN, LOOK_S, Formatting, call_with_timeout, new_heartbeat_path
from corolistener.effects.disk.layout import SLOTS, SLOTS_MOST, Layout
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import storage_probe
from corolistener.host.corosync_conf import Versions
from corolistener.host.rawworker import CELL
from corolistener.settings.schema import Settings
from corolistener.settings.words import NONE
from corolistener.text import render, vm_text
from corolistener.wire.control.arguments import replace_control_characters

BEATS = 3
"""For this number of beats, a command waits for a heartbeat to move."""
"""The value of `init --disk` for a cluster without a heartbeat disk."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands format, status and dump."""
    verbs = parser.add_subparsers(dest="action", metavar="format|status|dump", required=True)
    new = verbs.add_parser("format", help="make DEVICE the heartbeat disk of this cluster; run it on one node")
    what = "a block device that all nodes reach, whose data is lost; or a directory or file on a share"
    new.add_argument("device", metavar="DEVICE", type=parse_device, help=what)
    new.add_argument(
        "--slots", type=whole_number(1, SLOTS_MOST), default=SLOTS, metavar="N", help=f"room for N nodes (default: {SLOTS})"
    )
    new.add_argument("--force", action="store_true", help="also overwrite a file system, another signature or an idle disk")
    new.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    new.set_defaults(perform=_run_format)
    for name, perform, words in (
        ("status", _run_status, "show each node's slot, and whether its heartbeat moves"),
        ("dump", _run_dump, "show every cell that is not empty"),
    ):
        verb = verbs.add_parser(name, help=words)
        verb.add_argument("device", metavar="DEVICE", nargs="?", type=parse_device, help="default: [disk] device")
        verb.add_argument("--json", action="store_true", help="print JSON; keys are stable")
        verb.set_defaults(perform=perform)


def parse_device(text: str) -> str:
    """Return the absolute path for an argument that names a device."""
    if not text or not text.isprintable():
        raise argparse.ArgumentTypeError(f"expected the path of a block device or file, found {text!r}")
    return str(Path(text).absolute())


def parse_device_or_none(text: str) -> str:
    """Return the value of `init --disk`."""
    return NONE if text.lower() == NONE else parse_device(text)


def resolve_heartbeat_path(path: str, present: str | None) -> str:
    """Return the path itself, or for a directory the heartbeat file in it. That is `present`, the setting, if it lies there."""
    if storage_probe.is_device_path(path) or not call_with_timeout(path, lambda: os.path.isdir(path)):
        return path
    return present if present is not None and Path(present).parent == Path(path, HIDDEN) else new_heartbeat_path(path)


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return the exit status. Raises RequestRefused, ConfigError, EffectError."""
    status: int = args.perform(args, session.load_settings(args.config))
    return status


def _run_format(args: argparse.Namespace, settings: Settings) -> int:
    conf = settings.cluster.corosync_conf
    if steps.read_local_cluster(Path(conf)) is None:
        raise RequestRefused("no-cluster", "this machine is in no cluster: `corolistener init --disk DEVICE` makes both")
    cluster, _ = Versions(conf).load()
    if len(cluster.nodes) > args.slots:
        raise RequestRefused("bad-request", f"--slots {args.slots} is too few for {len(cluster.nodes)} nodes")
    args.device = resolve_heartbeat_path(args.device, settings.disk.device)
    with Formatting(args.device, Layout(args.slots)) as formatting:
        try:
            formatting.require_formattable(args.force, max(LOOK_S, BEATS * settings.disk.beat_ms / 1000))
        except RequestRefused as refused:
            if refused.code == "in-use" and not args.force and _is_formatted_as_wanted(args, settings, cluster):
                why = f"{args.device} is the heartbeat disk of this cluster already, so nothing was changed"
                if not _is_configured(args.device, settings):
                    why += f"; `{_settings_command(args.device)}` makes the nodes use it"
                raise RequestRefused(refused.code, why) from None
            raise
        if not (args.yes or formatting.new):
            if not session.is_interactive():
                raise _unconfirmed_error(formatting)
            if steps.prompt(f"This will {describe_formatting(formatting)}. Continue? [y/N] ").lower() not in ("y", "yes"):
                raise RequestRefused("cancelled", "cancelled; nothing was changed")
        formatting.write_layout(cluster)
    print(f"{args.device} is the heartbeat disk of cluster {cluster.name}: {len(cluster.nodes)} of {args.slots} slots in use")
    if not _is_configured(args.device, settings):
        restart = ", and restart the daemons as it says" if settings.disk.device is None else ""
        print(f"Type this on one node{restart}:")
        print(f"  {_settings_command(args.device)}")
    if why := disk_checks.unstable_name_warning(args.device):
        complain(why)
    return 0


def _is_formatted_as_wanted(args: argparse.Namespace, settings: Settings, cluster: Cluster) -> bool:
    """Return whether the device is this cluster's heartbeat disk, with the wanted number of slots."""
    try:
        with survey.open_for_reading(args.device, settings.paths.run, settings.disk.stale_ms / 1000) as raw:
            found = survey.read_slots(raw)
    except EffectError:
        return False
    lists_a_node = any(node.address in found.table.addresses for node in cluster.nodes)  # clusters may have the same name
    return lists_a_node and found.layout.slots == args.slots and not disk_checks.why_foreign(settings, found.table)


def _is_configured(device: str, settings: Settings) -> bool:
    return settings.disk.device is not None and Path(settings.disk.device).resolve() == Path(device).resolve()


def _settings_command(device: str) -> str:
    return f"corolistener settings set {shlex.quote(f'disk.device={device}')}"


@contextlib.contextmanager
def prepare_for_init(
    args: argparse.Namespace, found: Settings, storages: Iterable[str]
) -> Iterator[tuple[Formatting | None, list[str]]]:
    """Examine and hold the heartbeat disk of a new cluster, if it gets one. Also provide the lines for the plan.

    Raises RequestRefused, EffectError.
    """
    if args.disk in (None, NONE):
        if args.force:
            raise RequestRefused("bad-request", "--force needs --disk, the device to overwrite")
        formatting, lines = _choose_heartbeat_share(storages if args.disk is None and found.disk.device is None else ())
        with formatting or contextlib.nullcontext():
            yield formatting, lines
        return
    with Formatting(resolve_heartbeat_path(args.disk, found.disk.device), Layout(SLOTS)) as formatting:
        formatting.require_formattable(args.force)
        if formatting.found and not (args.yes or args.dry_run or session.is_interactive()):
            raise _unconfirmed_error(formatting)
        yield formatting, [describe_formatting(formatting)]


def _choose_heartbeat_share(storages: Iterable[str]) -> tuple[Formatting | None, list[str]]:
    """Choose the first directory that can hold a heartbeat file. A cluster works without one, so obstacles are only named."""
    lines = []
    for directory in (each for each in storages if each.startswith("/") and not storage_probe.is_device_path(each)):
        formatting = Formatting(new_heartbeat_path(directory), Layout(SLOTS))
        try:
            formatting.require_formattable(force=False)
        except (RequestRefused, EffectError) as error:
            lines.append(f"make no heartbeat disk in {directory}: {error.why}")
        else:
            return formatting, [f"{describe_formatting(formatting)}; `--disk none` makes none"]
    return None, [*lines, "  `corolistener disk format DIRECTORY` adds one later"] if lines else []


def _unconfirmed_error(formatting: Formatting) -> RequestRefused:
    return RequestRefused(
        "unconfirmed", f"there is no terminal to confirm this: give --yes to {describe_formatting(formatting)}"
    )


def describe_formatting(formatting: Formatting) -> str:
    """Return what formatting will do, for the question to the user."""
    if formatting.new:
        return f"create the heartbeat disk {formatting.path}"
    lost = f", and destroy what it holds: {formatting.found}" if formatting.found else ""
    return f"format {formatting.path} as the heartbeat disk{lost}"


def _require_device_path(args: argparse.Namespace, settings: Settings) -> str:
    path: str | None = args.device or settings.disk.device
    if path is None:
        raise RequestRefused("not-used", "this node has no heartbeat disk: set [disk] device, or name a DEVICE")
    return path


def _run_status(args: argparse.Namespace, settings: Settings) -> int:
    session.warn_of_panic_if_running(args.config)
    path = _require_device_path(args, settings)
    with survey.open_for_reading(path, settings.paths.run, settings.disk.stale_ms / 1000) as raw:
        found, moved = survey.watch_heartbeats(raw, BEATS * settings.disk.beat_ms / 1000)
    nodes = [_slot_output(each, each.node in moved) for each in found.slots]
    table = found.table
    problem = disk_checks.why_foreign(settings, found.table)
    cells = [each.cell for each in found.slots if each.cell is not None]
    winners, without = winners_and_left_out(cells)
    if args.json:
        shown = outputs.Disk(
            device=path,
            cluster=table.name,
            cluster_id=table.cluster,
            slots=found.layout.slots,
            problem=problem,
            nodes=nodes,
            holders=list(winners),
            without=list(without),
        )
        print(json.dumps(shown, indent=2))
    else:
        names = {slot["id"]: slot["name"] for slot in nodes if slot["name"]}
        rows = [_slot_row(slot, names) for slot in nodes]
        print(
            replace_control_characters(
                f"{path}: heartbeat disk of {table.name}, {len(nodes)} of {found.layout.slots} slots in use"
            )
        )
        print_lines(render.table([("slot", "id", "name", "heartbeat", "written", "says"), *rows]))
        if any(cell.claim is not None for cell in cells):
            won, lost = (", ".join(vm_text.node_name(names, node) for node in half) for half in (winners, without))
            print(
                replace_control_characters(f"tie-breaker: held by {won}, without {lost}")
                if winners
                else "tie-breaker: no half has the vote"
            )
    if problem:
        complain(f"{path}: {problem}")
    return int(bool(problem))


def _slot_output(slot: survey.Slot, moved: bool) -> outputs.DiskSlot:
    cell = slot.cell
    record = None
    if cell is not None:
        record = outputs.DiskRecord(
            time=slot.time,
            life=cell.life,
            sequence=cell.sequence,
            boot=cell.boot,
            incarnation=cell.incarnation,
            ring=str(cell.ring),
            quorate=cell.quorate,
            leased=cell.leased,
            running=cell.running,
            watchdog_ms=cell.watchdog_ms,
            given_up=bool(cell.answered),
        )
    if cell is not None:
        heartbeat = "moves" if moved else "still"
    else:
        heartbeat = "unreadable" if slot.damaged else "unused"
    return outputs.DiskSlot(
        slot=slot.number,
        id=slot.node,
        name=slot.name,
        heartbeat=heartbeat,
        damaged=slot.damaged,
        asked_by=slot.mail.by if slot.mail is not None else None,
        record=record,
    )


def _slot_row(slot: outputs.DiskSlot, names: dict[int, str]) -> tuple[str, ...]:
    record = slot["record"]
    written = "-"
    says = []
    if record is not None:
        written = "-" if record["time"] is None else time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(record["time"]))
        running = {None: "VMs unknown", 0: "no VM runs", 1: "1 VM runs"}.get(record["running"], f"{record['running']} VMs run")
        says = ["quorate" if record["quorate"] else "no quorum", running, *["has given up its VMs"] * record["given_up"]]
    if slot["asked_by"] is not None:
        says.append(f"{vm_text.node_name(names, slot['asked_by'])} asks it to give up its VMs")
    if slot["damaged"]:
        says.append(f"damaged copies: {slot['damaged']}")
    return str(slot["slot"]), str(slot["id"]), slot["name"], slot["heartbeat"], written, ", ".join(says)


def _run_dump(args: argparse.Namespace, settings: Settings) -> int:
    with survey.open_for_reading(
        _require_device_path(args, settings), settings.paths.run, settings.disk.stale_ms / 1000
    ) as raw:
        cells = [
            outputs.DiskCell(offset=each.number * CELL, purpose=each.purpose, intact=each.intact, text=each.text)
            for each in survey.dump_cells(raw)
        ]
    if args.json:
        print(json.dumps(cells, indent=2))
    else:
        words = {None: "-", True: "ok", False: "BAD"}
        rows = [(str(each["offset"]), each["purpose"], words[each["intact"]], each["text"]) for each in cells]
        print_lines(render.table([("offset", "cell", "checksum", "content"), *rows]))
    return 0
