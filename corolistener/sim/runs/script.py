"""The language of stories (scenario files): commands for a simulated cluster, and the expected output of its nodes.

A story is a text file. It begins with comment lines that explain its purpose, followed by blocks. A block has commands, a line
`----`, and the nodes' log entries and actions since the previous block, one per line. A block without `----`, such as the boot,
has no expected output. Identical output of several nodes within 100 ms is merged into one line. An action's result is shown
only if the action failed. The command `show` prints the current state.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from difflib import get_close_matches
from inspect import signature

from corolistener.core.configuration.transaction import Cause
from corolistener.core.model.config import CloudAddress, DiskConfig, OnTakeover, Serving, Timing
from corolistener.core.model.edits import AddNode, AddNodes, Change, EditNode, PushText, RemoveNode, RevertTo
from corolistener.core.protocol.actions import Answer, TicketedAction
from corolistener.core.protocol.events import AddressConflict, AddressGone, Departure, DeviceCame
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.protocol.reasons import Reason
from corolistener.errors import ConfigError
from corolistener.ids import NodeId
from corolistener.settings.words import means_no_value, parse_list, parse_milliseconds
from corolistener.sim.checkers import checker
from corolistener.sim.checkers.twins import forecast
from corolistener.sim.corosync.votequorum import parse_quorum_options
from corolistener.sim.faults import registry
from corolistener.sim.faults.votes import remove_nodes_from_conf
from corolistener.sim.runs import cluster, seeds
from corolistener.sim.runs.script_faults import FaultVerbs
from corolistener.sim.runs.script_mirrors import MirrorVerbs
from corolistener.sim.runs.script_settings import SettingsVerbs
from corolistener.sim.runs.script_vms import HIDDEN_OF_VMS, format_vm_action
from corolistener.sim.runs.script_xapi import XapiVerbs
from corolistener.sim.world import corosync_lane, vocabulary
from corolistener.sim.world.options import Options
from corolistener.sim.world.world import World

HIDDEN = {
    NoteCode.ADDRESS_DROPPED,
    NoteCode.ADDRESS_HELD,
    NoteCode.DATABASE_TAKEN,
    NoteCode.LEASE_GAINED,
    NoteCode.LEDGER,
    NoteCode.LOCK_RELEASED,
    NoteCode.LOCK_TAKEN,
    NoteCode.PHASE,
    NoteCode.RING,
    NoteCode.SERVICE_STARTED,
    NoteCode.SERVICE_STOPPED,
    NoteCode.STORED,
    *HIDDEN_OF_VMS,
}
SILENT = {"ReadConfig", "AnnounceAddress", "Record", "FeedWatchdog", "SwitchWatchdog"}
TOGETHER_MS = 100
SETTLE_MS = 60_000


@dataclass(slots=True)
class Block:
    """Commands and their expected output.

    - `line`: the line number at which the block begins.
    - `expects`: True if the block has a `----` line, which introduces the expected output.
    """

    commands: list[str] = field(default_factory=list)
    output: list[str] = field(default_factory=list)
    line: int = 0
    expects: bool = True


@dataclass(slots=True)
class Story:
    """A parsed story file: the opening comment that explains its purpose (`reason`), and the blocks of commands."""

    reason: list[str]
    blocks: list[Block]


def parse_cluster_options(count: str, words: Sequence[str], named: Mapping[str, str]) -> Options:
    """Return the options for `count` nodes. `named` holds the arguments of the form name=value. Raises ValueError."""
    timing = {name: parse_milliseconds(value, bare="ms") for name, value in named.items() if name.endswith("_ms")}
    if unknown := sorted(timing.keys() - {each.name for each in fields(Timing)}):
        raise ValueError(f"no timing value named {unknown[0]!r}")
    options = Options(
        timing=Timing(**timing),
        on_takeover=OnTakeover.KEEP if "keep" in words else OnTakeover.SWAP,
        database="database" in words,
        commits=int(named["commits"]) if "commits" in named else None,
        two_node="two_node" in words,
        xapi="xapi" in words or "xapi" in named,
        xapi_timeout_ms=parse_milliseconds(named.get("xapi", "0s")),
        repeats=int(named.get("repeats", 0)),
        quorum=parse_quorum_options(words),
        disk=DiskConfig(arbiter="arbiter" in words, prefer=named.get("prefer", "master")) if "disk" in words else None,
        serving=Serving(promotes="postgresql" in words, relocates="manager" in words, told="told" in words),
    )
    if options.quorum.votes and len(options.quorum.votes) != int(count):
        raise ValueError(f"{count} nodes need as many votes: votes=1,1,...")
    if "no-cloud" in words:
        options.cloud = None
    return options


def parse(text: str, path: str = "story") -> Story:
    """Parse a story. Raises ConfigError with path and line if the opening comment or the commands are missing."""
    lines = text.splitlines()
    start = next((number for number, line in enumerate(lines) if line.strip()), 0)
    first = next((number for number, line in enumerate(lines[start:], start) if not line.startswith("#")), len(lines))
    if first == start:
        raise ConfigError(path, start + 1, "a story begins with its reason: lines with #", lines[start][:60] if lines else "")
    blocks: list[Block] = []
    fresh = True
    for number, line in enumerate(lines[first:], first + 1):
        if not line.strip():
            fresh = True
        elif line == "----":
            if fresh or blocks[-1].expects:
                raise ConfigError(path, number, "---- stands behind commands, once")
            blocks[-1].expects = True
        else:
            if fresh:
                blocks.append(Block(line=number, expects=False))
            fresh = False
            (blocks[-1].output if blocks[-1].expects else blocks[-1].commands).append(line)
    if not blocks:
        raise ConfigError(path, len(lines), "nothing happens in this story: no commands follow its reason")
    return Story(lines[start:first], blocks)


def play_and_format_story(story: Story) -> str:
    """Run the story, and return its text with the expected output replaced by the actual output."""
    teller = Teller()
    parts = ["\n".join(story.reason)]
    for block in story.blocks:
        output = teller.play(block.commands)
        shown_lines = ["----", *output] if block.expects else []
        parts.append("\n".join([*block.commands, *shown_lines]))
    return "\n\n".join(parts) + "\n"


class Teller(MirrorVerbs, FaultVerbs, XapiVerbs, SettingsVerbs):
    """Executes the commands of a story (scenario file). `play` returns the nodes' log entries and actions. `path` is the file
    name for error messages."""

    def __init__(self, path: str = "story") -> None:
        self.path = path
        self.world: World | None = None
        self.heard = 0
        self.extra: list[str] = []

    @property
    def w(self) -> World:
        if self.world is None:
            raise ValueError("a story begins with `nodes`")
        return self.world

    def play(self, commands: list[str], line: int = 0) -> list[str]:
        """Run commands; `line` is the line number of the first one. Raises ConfigError for an invalid command, and
        AssertionError (for example checkers.Violated) for a violated rule."""
        self.extra = []
        for number, command in enumerate(commands, line):
            words = command.split("#")[0].split()
            if words:
                self._run_command(number, words)
        lines = self._take_new_output_lines() + self.extra
        return lines or ["(nothing)"]

    def _run_command(self, number: int, words: list[str]) -> None:
        known = {name.removeprefix("do_").replace("_", "-"): name for name in dir(self) if name.startswith("do_")}
        verb, *rest = words
        if verb not in known:
            near = get_close_matches(verb, known, 1)
            raise ConfigError(
                self.path, number, f"no command named {verb!r}" + (f"; did you mean {near[0]!r}?" if near else "")
            )
        do = getattr(self, known[verb])
        try:
            signature(do).bind(*rest)
        except TypeError:
            parameters = signature(do).parameters.values()
            usage = " ".join("WORD ..." if each.kind is each.VAR_POSITIONAL else each.name.upper() for each in parameters)
            raise ConfigError(self.path, number, f"the command reads: {verb} {usage}".rstrip()) from None
        try:
            vocabulary.check_words(rest, vocabulary.COMMANDS.get(verb, "ANY"))
            do(*rest)
        except (ValueError, IndexError) as error:
            raise ConfigError(self.path, number, f"{verb}: {error}") from error
        except KeyError as error:
            raise ConfigError(self.path, number, f"{verb}: there is nothing named {error} (any more)") from error

    def _take_new_output_lines(self) -> list[str]:
        found: list[tuple[int, list[NodeId], str]] = []
        for when, node, what in self.w.told[self.heard :]:
            text = shown(what)
            if text is None:
                continue
            same = next((row for row in found if row[2] == text and when - row[0] <= TOGETHER_MS and node not in row[1]), None)
            if same is not None:
                same[1].append(node)
            else:
                found.append((when, [node], text))
        self.heard = len(self.w.told)
        return [f"{' '.join(f'n{node}' for node in sorted(nodes))} {text}" for _, nodes, text in found]

    # Cluster setup and simulated time

    def do_nodes(self, count: str, *words: str) -> None:
        named = dict(word.split("=", 1) for word in words if "=" in word)
        priorities = [int(text) if text != "-" else None for text in parse_list(named.get("priority", "50,40,30,20,10"))]
        if not 1 <= int(count) <= len(priorities):
            raise ValueError(f"{count} nodes need as many priorities, and there are {len(priorities)}: priority=50,40,...")
        options = parse_cluster_options(count, words, named)
        replication = named["replication"].split(",") if "replication" in named else ()
        seed = int(named["seed"]) if "seed" in named else None
        later = [NodeId(int(each.removeprefix("n"))) for each in parse_list(named.get("later", ""))]
        self.world = cluster.build_world(priorities[: int(count)], options, replication, seed, later)
        self.heard = 0

    def do_boot(self, *names: str) -> None:
        for node in self._parse_nodes(names) or list(self.w.machines):
            self.w.power_on(node)

    def do_settle(self) -> None:
        """Wait until all nodes of the quorate ring have reached a stable state."""
        why: str | None = ""
        self.w.pass_time(1000)
        for _ in range(SETTLE_MS // 100):
            self.w.pass_time(100)
            why = checker.why_unsettled(self.w, partly=True)
            if why is None:
                self.w.pass_time(1000)
                return
        raise checker.Violated(f"did not settle: {why}")

    def do_advance(self, duration: str) -> None:
        self.w.pass_time(parse_milliseconds(duration))

    def do_power_at(self, duration: str, name: str) -> None:
        """Switch the node on at this simulated time."""
        node = self._parse_node(name)
        self.w.heap.at(parse_milliseconds(duration), lambda: self.w.power_on(node))

    def do_at(self, *words: str) -> None:
        """Inject a fault at a given time, or when a condition holds. See sim/faults/registry for the syntax."""
        registry.schedule_fault(self.w, registry.parse_fault_entry(" ".join(["at", *words])))

    def do_until(self, duration: str) -> None:
        """Run the simulation until the given simulated time."""
        self.w.heap.run_until(parse_milliseconds(duration))

    def do_heal_everything(self, *absent: str) -> None:
        """Clear all network, disk, device, machine and daemon faults."""
        seeds.clear_all_faults(self.w, self._parse_nodes(absent))

    def do_settle_for_good(self, *absent: str) -> None:
        """Wait until the cluster has settled and stays stable. Raises Violated if the cluster does not settle."""
        seeds.run_until_settled(self.w, self._parse_nodes(absent))

    def do_outage(self, fault: str) -> None:
        """Hit the master with a fault that never ends, and wait until the other nodes have done what they can."""
        seeds.play_final_outage(self.w, fault)

    def do_lose_as_planned(self, seed: str) -> None:
        """Lose nodes whose loss `plan` says is tolerated. The seed chooses them. Raises Violated if the failover differs."""
        forecast.check_tolerated_loss(self.w, int(seed))

    # Faults

    def do_kill(self, *names: str) -> None:
        for node in self._parse_nodes(names):
            self.w.power_off(node)

    def do_power(self, name: str, *words: str) -> None:
        self.w.power_on(self._parse_node(name), pull="no-pull" not in words, daemon="no-daemon" not in words)

    def do_cut(self, *names: str) -> None:
        """Isolate these nodes from the others. Use `|` between groups of nodes to create more than two partitions."""
        self.w.totem.cut([self._parse_nodes(side.split()) for side in " ".join(names).split("|")])

    def do_heal(self) -> None:
        self.w.totem.cut([])

    def do_deaf(self, name: str, *others: str) -> None:
        """Block traffic between the node `name` and each node in `others`. All other links keep working."""
        corosync_lane.set_blocked_links(self.w, ((self._parse_node(name), other) for other in self._parse_nodes(others)))

    def do_hear(self) -> None:
        corosync_lane.set_blocked_links(self.w, [])

    def do_freeze(self, name: str) -> None:
        self.w.set_machine_frozen(self._parse_node(name), True)

    def do_thaw(self, name: str) -> None:
        self.w.set_machine_frozen(self._parse_node(name), False)

    def do_corosync_hang(self, name: str) -> None:
        """Make corosync hang while the machine keeps running."""
        self.w.totem.set_frozen(self._parse_node(name), True)

    def do_corosync_works(self, name: str) -> None:
        self.w.totem.set_frozen(self._parse_node(name), False)

    def do_quorum_first(self) -> None:
        self.w.totem.quorum_first = True

    def do_corosync_stop(self, name: str, *words: str) -> None:
        self.w.stop_corosync(self._parse_node(name), clean="killed" not in words)

    def do_corosync_start(self, name: str, *words: str) -> None:
        self.w.start_corosync(self._parse_node(name), pull="no-pull" not in words)

    def do_daemon_kill(self, *names: str) -> None:
        for node in self._parse_nodes(names):
            self.w.daemon_ends(node, Departure.PROCDOWN)

    def do_daemon_exits_to_restart(self, *names: str) -> None:
        for node in self._parse_nodes(names):
            self.w.daemon_ends(node, Departure.LEAVE)

    def do_daemon_start(self, *names: str) -> None:
        for node in self._parse_nodes(names):
            self.w.start_daemon(node)

    def do_daemon_stop(self, name: str) -> None:
        self.w.ask_to_leave(self._parse_node(name))

    def do_sigstop(self, name: str) -> None:
        self.w.pause(self._parse_node(name))

    def do_sigcont(self, name: str) -> None:
        self.w.go_on(self._parse_node(name))

    def do_crash(self, name: str, after: str) -> None:
        """Make the daemon crash after the given number of further actions."""
        self.w.daemons[self._parse_node(name)].crash_after = int(after)

    def do_device(self, name: str, state: str) -> None:
        machine = self.w.machines[self._parse_node(name)]
        machine.device = state == "present"
        if machine.device:
            self.w.post_event(machine.id, DeviceCame())
        elif machine.address:
            machine.address = False
            self.w.post_event(machine.id, AddressGone())

    def do_address_gone(self, name: str) -> None:
        self.w.machines[self._parse_node(name)].address = False
        self.w.post_event(self._parse_node(name), AddressGone())

    def do_conflict(self, name: str, mac: str) -> None:
        self.w.post_event(self._parse_node(name), AddressConflict(mac))

    def do_disk(self, name: str, state: str) -> None:
        self.w.machines[self._parse_node(name)].disk.full = state == "full"

    def do_hang(self, name: str, what: str) -> None:
        self.w.machines[self._parse_node(name)].hung.add(what)

    def do_works(self, name: str, what: str) -> None:
        self.w.machines[self._parse_node(name)].hung.discard(what)
        if self.w.vm_world is not None:
            self.w.vm_world.resume_hypervisor_jobs(self._parse_node(name))

    def do_reload(self, name: str, state: str) -> None:
        self.w.machines[self._parse_node(name)].reload_refused = state == "refused"

    def do_say(self, name: str, *words: str) -> None:
        """Send bytes that are not a valid message to the CPG group."""
        self.w.totem.multicast_message(self._parse_node(name), " ".join(words).encode())

    def do_hand_edit(self, name: str, version: str = "+0") -> None:
        """Simulate an administrator who edits corosync.conf and sends SIGHUP to the daemon."""
        machine = self.w.machines[self._parse_node(name)]
        old = machine.disk.load()[0].id.version
        line = b"config_version: %d\n"
        machine.disk.old[old] = machine.disk.text
        machine.disk.text = machine.disk.text.replace(line % old, line % (old + int(version))) + b"# edited by hand\n"
        self.w.edited = True
        if machine.id in self.w.daemons:
            self.w.reconfigure_daemon(machine.id)

    def do_hand_remove(self, name: str, other: str, version: str) -> None:
        """Remove the node `other` by hand from the corosync.conf of the powered-off node `name`."""
        machine = self.w.machines[self._parse_node(name)]
        old = machine.disk.load()[0].id.version
        line = b"config_version: %d\n"
        text = machine.disk.text.replace(line % old, line % (old + int(version)))
        machine.disk.text = EDITS["without"](text, other)

    def do_settings(self, name: str, *words: str) -> None:
        """Send SIGHUP after a change of settings."""
        changes: dict[str, object] = {}
        for word in words:
            key, _, value = word.partition("=")
            if key == "lease":
                timing = self.w.daemons[self._parse_node(name)].config.timing
                changes["timing"] = replace(timing, lease_ms=parse_milliseconds(value))
            else:
                changes[key] = _parse_cloud_address(value) if key == "cloud" else value == "on"
        self.w.reconfigure_daemon(self._parse_node(name), **changes)

    # Operators

    def do_push(self, name: str, *words: str) -> None:
        node = self._parse_node(name)
        text = self.w.machines[node].disk.text
        for word in words:
            text = EDITS[word.split("=")[0]](text, word.partition("=")[2])
        self._request_change(node, PushText(text))

    def do_revert(self, name: str, version: str) -> None:
        self._request_change(self._parse_node(name), RevertTo(int(version)))

    def do_edit(self, name: str, other: str, priority: str) -> None:
        self._request_change(
            self._parse_node(name), EditNode(self._parse_node(other), priority=int(priority.removeprefix("priority=")))
        )

    def do_edits(self, name: str, count: str) -> None:
        """Send `count` priority change requests to this node at once."""
        for number in range(int(count)):
            self._request_change(self._parse_node(name), EditNode(NodeId(1), priority=100 + number))

    def do_add(self, name: str, address: str, *more: str) -> None:
        change = AddNodes(tuple(map(AddNode, (address, *more)))) if more else AddNode(address)
        self._request_change(self._parse_node(name), change)

    def do_remove(self, name: str, other: str) -> None:
        self._request_change(self._parse_node(name), RemoveNode(self._parse_node(other)))

    def _request_change(self, node: NodeId, change: Change) -> None:
        self.w.ask(node, change)

    # Output

    def do_show(self, what: str = "") -> None:
        """Show which nodes have the cloud IP, locks and service. With the argument `vms`, show the state of each VM instead."""
        if what == "vms":
            self.show_vms()
            return
        for node, machine in self.w.machines.items():
            self.extra.append(f"n{node}: {self._describe_node(node)}; version {machine.disk.load()[0].id.version}")

    def _describe_node(self, node: NodeId) -> str:
        machine = self.w.machines[node]
        if not machine.powered:
            return "off"
        has = ["address"] * machine.address + ["service"] * machine.service + ["primary"] * machine.primary
        has += [f"lock-{lock.value}" for lock in sorted(machine.locks, key=lambda lock: lock.value)]
        daemon = self.w.daemons.get(node)
        state = daemon.pump.core.state if daemon is not None else None
        if state is None:
            return ", ".join(["no daemon", *has])
        return ", ".join([*["acting"] * state.role.acting, state.role.phase.value, *has])

    def do_priorities(self, name: str) -> None:
        """Show the node priorities in this node's corosync.conf."""
        cluster_facts, _ = self.w.machines[self._parse_node(name)].disk.load()
        self.extra.append("priorities " + " ".join(f"n{entry.id}={entry.priority}" for entry in cluster_facts.nodes))

    def _parse_node(self, name: str) -> NodeId:
        if not name.removeprefix("n").isdigit():
            raise ValueError(f"{name!r} is no node: they are n1, n2 ...")
        return NodeId(int(name.removeprefix("n")))

    def _parse_nodes(self, names: tuple[str, ...] | list[str]) -> list[NodeId]:
        return [self._parse_node(name) for name in parse_list(" ".join(names))]


def _parse_cloud_address(text: str) -> CloudAddress | None:
    return None if means_no_value(text) else CloudAddress(text, 32, "vmbr0")


EDITS: dict[str, Callable[[bytes, str], bytes]] = {
    "token": lambda text, value: text.replace(b"totem {\n", b"totem {\n\ttoken: %s\n" % value.encode(), 1),
    "expected": lambda text, value: text.replace(b"quorum {\n", b"quorum {\n\texpected_votes: %s\n" % value.encode(), 1),
    "two_node": lambda text, value: text.replace(b"quorum {\n", b"quorum {\n\ttwo_node: %s\n" % value.encode(), 1),
    "garbage": lambda text, value: b"totem {%s\n" % bytes.fromhex(value),
    "without": lambda text, value: remove_nodes_from_conf(text, [NodeId(int(value.removeprefix("n")))]),
    "version": lambda text, value: text.replace(b"config_version: ", b"config_version: %s\n#" % value.encode(), 1),
    "long": lambda text, value: text + b"#" * 600_000,
    "latin": lambda text, value: text.replace(
        b"nodeid: %s\n" % value.encode(), b"nodeid: %s\n\t\tname: \xe4\n" % value.encode(), 1
    ),
    "heavy": lambda text, value: text.replace(b"name: %s\n" % value.encode(), b"name: %s\nquorum_votes: 5\n" % value.encode()),
    "unchanged": lambda text, value: text,
}


def shown(what: Note | Answer | TicketedAction | str) -> str | None:
    """Format a log entry, a reply or an action for a story's output. Returns None if stories omit the item."""
    match what:
        case str():
            return what
        case Note(code=code):
            if code in HIDDEN:
                return None
            hidden = ("was", "live") if code is NoteCode.VM_MOVED else ("sha",)  # `vm-moves` has shown them
            return " ".join(
                [code.value, *(f"{name}={value}" for name, value in what.fields if name not in hidden and value != "")]
            )
        case Answer():
            fields = " ".join(f"{name}={value}" for name, value in what.fields if value != "")
            return f"answers {'at last' if what.done else 'meanwhile'}: {what.code} {fields}".rstrip()
        case _:
            pass
    text = format_vm_action(what)
    if text != "":
        return text
    name = type(what).__name__
    if name in SILENT:
        return None
    words = []
    for field_name in ("lock", "config", "version", "change", "former", "reason"):
        value = getattr(what, field_name, None)
        if value is not None:
            words.append(_format_action_field(field_name, value))
    return f"{name}({', '.join(words)})"


def _format_action_field(name: str, value: object) -> str:
    if isinstance(value, Reason | Cause):
        return str(value.value)
    if isinstance(value, PushText):
        return f"{len(value.text)} bytes"
    if name == "config":
        return f"version={getattr(value, 'version', 0)}"
    if name == "former":
        return f"former=n{value}"
    return str(getattr(value, "value", value)) if name in ("lock", "change") else f"{name}={value}"
