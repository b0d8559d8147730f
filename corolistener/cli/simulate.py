"""Simulate a cluster in virtual time, and show what its nodes log and do. The run follows a scenario file or a random seed.

The simulation runs the daemon's real engine and decision code. corosync, disks and programs are simulated, so the command needs
neither root nor corosync, and changes nothing on this machine. The exit status is 1 if the output differs from what the
scenario expects, or if a safety rule is violated.
"""

import argparse
import json
from collections import deque
from collections.abc import Callable, Iterator
from itertools import groupby

from corolistener.cli.common.outputs import Simulated
from corolistener.cli.common.parser import (
    EX_USAGE,
    Parser,
    add_redact_options,
    complain,
    forbid_combination,
    parse_seconds,
    whole_number,
)
from corolistener.core.protocol.actions import Answer, TicketedAction
from corolistener.core.protocol.log_codes import Note
from corolistener.errors import ConfigError
from corolistener.host import text_files
from corolistener.sim.faults.vms import VMS_MOST
from corolistener.sim.heap import collect_garbage_less_often
from corolistener.sim.runs import seeds
from corolistener.sim.runs.script import Block, Teller, parse, shown
from corolistener.sim.world.world import World
from corolistener.text.render import REASON
from corolistener.wire import redact

NODES_LEAST = 2
NODES_MOST = 30
HOURS_MOST = 24.0
BYTES_MOST = 1 << 20
LINES_MOST = 20_000
LINE_MOST = 10_000
WORDS = {
    "HoldAddress": "puts the cloud IP on its device",
    "DropAddress": "takes the cloud IP off its device",
    "TakeLock": "takes the lock file",
    "ReleaseLock": "removes the lock file",
    "TakeDatabase": "activates the database",
    "RelocateVms": "asks the manager to relocate the VMs of lost nodes",
    "TellPlacements": "tells the manager where the VMs are",
    "FollowDatabase": "makes its database follow the master's",
    "StartService": "starts the service",
    "StopService": "stops the service",
    "KillService": "kills the service",
    "PrepareConfig": "prepares a new corosync.conf",
    "InstallConfig": "puts corosync.conf in place",
    "WithdrawConfig": "withdraws its new corosync.conf",
    "ReloadConfig": "asks corosync to reload",
    "KillNode": "terminates corosync on a member",
    "StopCorosync": "stops corosync here",
    "StartCorosync": "starts corosync here",
    "CancelWaitForAll": "tells votequorum not to wait for the other node",
    "TellExpected": "tells votequorum how many votes to expect",
}
"""The description of each action type in the timeline. Log entries need no description: they are printed as in the log."""


def add_arguments(parser: Parser) -> None:
    """Add the arguments: a scenario FILE or --seed (with --nodes, --vms and --hours), and --redact, --no-redact and --json."""
    file = parser.add_argument(
        "file", metavar="FILE", nargs="?", help="scenario file: description, commands and expected output"
    )
    parser.add_argument(
        "--seed", type=whole_number(), metavar="N", help="generate a random cluster and its faults from this number"
    )
    nodes = parser.add_argument(
        "--nodes",
        type=whole_number(NODES_LEAST, NODES_MOST),
        metavar="N",
        help=f"with --seed: number of nodes, {NODES_LEAST} to {NODES_MOST}",
    )
    vms = parser.add_argument(
        "--vms",
        type=whole_number(1, VMS_MOST),
        metavar="N",
        help=f"with --seed: maximum number of VMs, 1 to {VMS_MOST} (default: no VMs)",
    )
    hours = parser.add_argument(
        "--hours", type=_parse_hours, metavar="H", help="with --seed: how long the faults last; one minute by default"
    )
    forbid_combination(parser, file, nodes, vms, hours)
    add_redact_options(parser)
    parser.add_argument("--json", action="store_true", help="print one JSON object per line; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Run the simulation. Return 0 if all expectations and safety rules hold, else 1. Raises ConfigError
    for an invalid scenario."""
    if (args.file is None) == (args.seed is None):
        complain("simulate needs either a scenario FILE or --seed N")
        return EX_USAGE
    teller = (_Json if args.json else _Text)(redact.mask_text if args.redact else str)
    if args.file is not None:
        return _play_scenario(args.file, teller)
    nodes = (args.nodes, args.nodes) if args.nodes else (seeds.NODES_LEAST, 5)
    return _play_seed(args.seed, nodes, round((args.hours or 1 / 60) * 3_600_000), args.vms or 0, teller)


def _parse_hours(text: str) -> float:
    hours = parse_seconds(text, "h")
    if not 0 < hours <= HOURS_MOST:
        raise argparse.ArgumentTypeError(f"expected hours, more than 0 and at most {HOURS_MOST:g}, found {text!r}")
    return hours


class _Text:
    """Prints a human-readable timeline. Each line shows the virtual time in seconds, the node, and a log entry or action."""

    def __init__(self, shown: Callable[[str], str]) -> None:
        self.shown = shown

    def print_line(self, line: str) -> None:
        print(self.shown(line))

    def print_entry(self, now: int, node: int, what: Note | Answer | TicketedAction | str) -> None:
        if (text := describe_entry(what)) is not None:
            print(f"{now / 1000:10.3f}  {f'n{node}' if node else '':4} {self.shown(text)}")

    def print_fault(self, now: int, text: str) -> None:
        print(f"{now / 1000:10.3f}  ***  {self.shown(text)}")

    def print_verdict(self, holds: bool, text: str) -> None:
        print(("holds: " if holds else "DOES NOT HOLD: ") + self.shown(text))


class _Json(_Text):
    """Prints the timeline as JSON, one object per line."""

    def print_line(self, line: str) -> None:
        print(json.dumps(Simulated(told=self.shown(line))))

    def print_entry(self, now: int, node: int, what: Note | Answer | TicketedAction | str) -> None:
        if (text := shown(what)) is not None:
            print(json.dumps(Simulated(now_ms=now, node=node, what=self.shown(text))))

    def print_fault(self, now: int, text: str) -> None:
        print(json.dumps(Simulated(now_ms=now, fault=self.shown(text))))

    def print_verdict(self, holds: bool, text: str) -> None:
        print(json.dumps(Simulated(holds=holds, why=self.shown(text))))


def describe_entry(what: Note | Answer | TicketedAction | str) -> str | None:
    """Format a log entry, answer or action as one human-readable line. Return None if the timeline omits the item."""
    text = shown(what)
    name = type(what).__name__
    if text is None or name not in WORDS:
        return text
    reason = getattr(what, "reason", None)
    lock = f" {what.lock.value}" if hasattr(what, "lock") else ""
    version = f", version {what.config.version}" if hasattr(what, "config") else ""
    why = f": {REASON.get(reason.value, reason.value)}" if reason is not None else ""
    return f"{WORDS[name]}{lock}{version}{why}"


def _read_scenario(path: str) -> str:
    """Return the text of a scenario without trailing blanks. Raises ConfigError."""
    lines = text_files.decode(text_files.read(path, BYTES_MOST, "a scenario"), path).splitlines()
    if len(lines) > LINES_MOST:
        raise ConfigError(path, 0, f"more than {LINES_MOST} lines: too large for a scenario")
    for number, line in enumerate(lines, 1):
        if len(line) > LINE_MOST:
            raise ConfigError(path, number, f"longer than {LINE_MOST} characters: too long for a line of a scenario")
    return "\n".join(line.rstrip() for line in lines)


def _play_scenario(path: str, teller: _Text) -> int:
    story = parse(_read_scenario(path), path)
    player = Teller(path)
    failed = 0
    seen = _Seen(teller)
    for line in story.reason:
        teller.print_line(line.removeprefix("#").strip())
    for block in story.blocks:
        for command in block.commands:
            teller.print_line(f"> {command}")
        failed += not _play_block(path, player, block, seen)
    if failed:
        teller.print_verdict(False, f"{failed} of {len(story.blocks)} blocks")
    elif any(block.expects for block in story.blocks):
        teller.print_verdict(True, f"the output matches {path}")
    else:
        teller.print_verdict(True, "the scenario has no expected output; no invariant was violated")
    return 1 if failed else 0


def _play_block(path: str, player: Teller, block: Block, seen: "_Seen") -> bool:
    """Run one block of the scenario and print what happens. Return whether the output is as expected."""
    broken = ""
    lines = block.output
    teller = seen.teller
    try:
        lines = player.play(block.commands, block.line)
    except AssertionError as error:
        broken = str(error)
    if player.world is not None:
        seen.print_new_entries(player.world)
    for line in player.extra:
        teller.print_line(f"  {line}")
    if broken:
        teller.print_verdict(False, f"{path}:{block.line}: {broken}")
    elif block.expects and _normalize_output(lines) != _normalize_output(block.output):
        teller.print_verdict(False, f"{path}:{block.line}: the output differs from the scenario")
        for line in _diff_lines(block.output, lines):
            teller.print_line(line)
        return False
    return not broken


def _normalize_output(lines: list[str]) -> list[str]:
    """Sort adjacent placements, because chance decides their order."""
    runs = groupby(lines, lambda line: " vm-placed " in line)
    return [line for placed, run in runs for line in (sorted(run) if placed else run)]


def _diff_lines(written: list[str], now: list[str]) -> Iterator[str]:
    yield from (f"  - {line}" for line in written if line not in now)
    yield from (f"  + {line}" for line in now if line not in written)
    if sorted(written) == sorted(now):
        yield "  the same lines in another order"


def _play_seed(seed: int, nodes: tuple[int, int], faults_ms: int, vms: int, teller: _Text) -> int:
    plan = seeds.draw_plan(seed, nodes, faults_ms, vms)
    for line in plan.summary_lines():
        teller.print_line(line)
    collect_garbage_less_often()
    played = seeds.play_plan(plan)
    _Seen(teller).print_new_entries(played.world)
    if played.violation is not None:
        teller.print_verdict(False, played.violation)
        return 1
    teller.print_verdict(True, f"no invariant was violated, and the cluster settled by {played.world.heap.now / 1000:.1f} s")
    return 0


class _Seen:
    """Prints the log entries, actions and faults of a simulation. Remembers what it has printed, to avoid duplicates."""

    def __init__(self, teller: _Text) -> None:
        self.teller = teller
        self.world: World | None = None
        self.told = self.struck = 0

    def print_new_entries(self, world: World) -> None:
        """Print the log entries, actions and faults that occurred since the last call, in chronological order."""
        if world is not self.world:
            self.world = world
            self.told = 0
            self.struck = 0
        faults = deque(world.struck[self.struck :])
        for now, node, what in world.told[self.told :]:
            while faults and faults[0][0] <= now:
                self.teller.print_fault(*faults.popleft())
            self.teller.print_entry(now, node, what)
        for fault in faults:
            self.teller.print_fault(*fault)
        self.told = len(world.told)
        self.struck = len(world.struck)
