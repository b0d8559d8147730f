"""The types of the outputs match the keys and types of real output, and the generated manual page is up to date."""

import argparse
import ast
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from generators import json_page
from generators.json_page import Entries, Entry

import corolistener
from corolistener.cli.common import outputs
from corolistener.cli.common.parser import Parser
from corolistener.cli.verbs import AGENT, VERBS, module_of
from corolistener.client import connect
from corolistener.core.model.findings import NodeFinding
from corolistener.core.model.health import StorageFailure
from corolistener.core.model.vm import BridgeBlock, Network
from corolistener.core.protocol.events import RequestMade, SelfChecked, StoragesChanged
from corolistener.core.protocol.requests import DrillRequest
from corolistener.ids import NodeId, VmName
from corolistener.sim.runs.cluster import build_world
from unit.cli.conftest import Type
from unit.cli.history.test_events import store as store
from unit.cli.setup.test_config import CONF
from unit.cli.setup.test_convert import EXAMPLE
from unit.daemon.chronicled import Chronicled
from unit.daemon.simulated import simulated, unable

OBJECTS = {name: json_page.entries(kind) for name, kind in outputs.OBJECTS.items()}
ELSEWHERE = ("disk", "drill", "xapi choose", "settings", "fence agent")
"""The commands whose keys test_disk, the lab's test_drill, test_xapi_choose and test_settings check."""
OUTPUTS = {name: json_page.described(kind) for name, (kind, _) in outputs.OUTPUTS.items()}
TYPES = {str: "string", int: "number", float: "number", bool: "boolean", dict: "object", list: "array", type(None): "null"}
CLUSTER = (
    *("nodes 3", "vms boots=never watchdog=off agents memory=16G", "boot", "settle", "lacks n2 bridge:a"),
    *("vm create web needs=bridge:a on n1", "vm create db big memory=7G on n3", "vm create odd nodes=n2 on n2", "settle"),
)
FAULTS = (
    *("at 0ms address-taken n2", "at 0ms other-settings n1 vms.manage=tagged", "advance 5s"),
    *("identity vm-twin n2 web", "hang n2 vm-start-fails", "vm crash odd on n2", "order n2 maintenance n1", "advance 5s"),
    *("fault uplink-lost n1 a", "fault ring-link-down n3", "advance 1s"),
)
LINK = ("deaf n2 n1", "advance 8s")
REPAIR = ("hear", "advance 15s")
LOSS = ("push n2 token=5000", "advance 3s", "agent n3 fails", "kill n3", "advance 8s")
PROOF = ("fence --confirm n3 at n2", "advance 10s", "panic n2 smoke", "advance 2s")
WITNESS = ("nodes 3", "vms agents lvm witness=30s", "boot", "vm create a on n3", "settle", "echo a", "kill n3", "advance 6s")
UNREADABLE = ("fault mirror-disk-fails n2", "fault mirror-bad-sector n1", "advance 4s", "mirror n1 repair web", "advance 4s")
MIRRORED = ("mirror n1 create web", "settle", "vm create a on n1 mirrors=web", "settle")
COUNTDOWN = ("nodes 3", "vms watchdog=600s", "boot", "vm create a on n3", "settle", "kill n3", "advance 6s")
STORY = "# Two nodes.\n\nnodes 2\nboot\nsettle\nat 0ms power-off n2\nadvance 1s\n"


def keys_in(place: str, keys: Entries, value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield (output or object, path) for each key in a real output. Fails if a type is not the documented one."""
    for one in value if isinstance(value, list) else [value]:
        for name, each in one.items():
            here = f"{path}{name}"
            yield place, here
            if here in keys:
                inner = content_type(keys[here], each, f"{place}: {here} is {each!r}")
                if inner in OBJECTS:
                    yield from keys_in(inner, OBJECTS[inner], each)
                elif inner == "object":
                    yield from keys_in(place, keys, each, f"{here}[]." if isinstance(each, list) else f"{here}.")


def content_type(key: Entry, value: Any, problem: str) -> str:
    """Check the type of a value. Returns "object" or a name in OBJECTS if it contains objects with fixed keys."""
    base, _, null = key.type.partition(" or ")
    outer, _, inner = base.partition(" of ")
    assert TYPES[type(value)] in {outer, null}, problem
    if not isinstance(value, list | dict) or inner == "value":
        return ""
    if inner in {"number", "string"}:
        assert {TYPES[type(each)] for each in (value.values() if isinstance(value, dict) else value)} <= {inner}, problem
        return ""
    return inner or "object"


def keys_found(command: str, value: Any) -> set[tuple[str, str]]:
    """Return the keys found in a command's output. Keys of a shared object are attributed to that object, not the command."""
    like, own = OUTPUTS[command]
    shared = OBJECTS.get(like, {})
    found = keys_in(command, {**shared, **own}, value)
    return {(like if place == command and path in shared else place, path) for place, path in found}


def asked(typed: Type, commands: Iterable[str]) -> set[tuple[str, str]]:
    found = set[tuple[str, str]]()
    for command in commands:
        done = typed(*command.split(), "--json")
        name = max((each for each in OUTPUTS if command.startswith(each)), key=len)
        found |= keys_found(name, json.loads(done.out))
    return found


def of_xapi(typed: Type, root: Path) -> set[tuple[str, str]]:
    """Return the keys of a host without a heartbeat disk that cannot run the restart of xapi, and then its check."""
    found = set[tuple[str, str]]()
    with simulated(str(root / "run"), "nodes 1 xapi no-cloud keep", "vms watchdog=10s", "boot", "settle", "xapi init") as scene:
        xapi: Any = scene.teller.w.xapi
        xapi.file = replace(xapi.file, diskless=True)
        scene.play("xapi start", "advance 8s")
        for restart in (True, False):
            with unable(xapi, restart):
                scene.play("xapi-health n1 fails-once", "advance 6s")
                found |= asked(typed, ("status",))
                scene.play("xapi-health n1 works", "advance 1s")
    return found


def of_networks(typed: Type, root: Path) -> set[tuple[str, str]]:
    """Return the keys about a VM on a network that ends at the host."""
    with simulated(str(root / "run"), "nodes 3", "vms", "boot", "vm create a on n1 needs=network:default", "settle") as scene:
        vms = scene.teller.w.daemons[NodeId(1)].config.vms
        capacity = replace(vms.capacity, networks=(Network("network default", local="nat"),))
        capacity = replace(capacity, firewall=(BridgeBlock("br0", "iptables -I FORWARD -j ACCEPT", True),))
        scene.call(lambda: scene.teller.w.reconfigure_daemon(NodeId(1), vms=replace(vms, capacity=capacity)))
        scene.play("advance 1s")
        return asked(typed, ("vm show a", "plan --lose n1", "plan --any 1", "status"))


def of_unmanaged_vms(typed: Type, root: Path) -> set[tuple[str, str]]:
    """Return the keys about a running VM that is not managed."""
    excluded = ("vm create a on n1", "settle", "identity vm-let-go n1 a", "advance 3s")
    with simulated(str(root / "run"), "nodes 3", "vms", "boot", *excluded):
        return asked(typed, ("status", "vm list", "plan --lose n1", "plan --any 1", "drain n1 --dry-run"))


def of_absent_nodes(typed: Type, root: Path) -> set[tuple[str, str]]:
    """Return the keys about a node that was shut down, and about one that is late after a power cut."""
    with simulated(str(root / "run"), "nodes 3", "vms agents boots=never", "boot", "vm create a on n3", "settle") as scene:
        scene.play("fault host-shuts-down n2", "advance 10s")
        found = asked(typed, ("status",))
    power_cut = ("vm create a on n3", "settle", "kill n1", "kill n2", "kill n3", "power n1", "power n2", "advance 5s")
    with simulated(str(root / "run"), "nodes 3", "vms agents boots=never", "boot", *power_cut):
        return found | asked(typed, ("status",))


@pytest.fixture
def journal(root: Path) -> Path:
    """Create a journal in which one recorded decision differs from what the current code decides."""
    w = build_world([50, 40])
    for node in w.machines:
        w.power_on(node)
    w.pass_time(3000)
    path = root / "journal"
    text = "".join(line + "\n" for line in w.daemons[NodeId(1)].pump.journal.dump_lines())
    path.write_text(re.sub(r'"elected"(?!:)', '"retried"', text, count=1))
    return path


def test_the_types_have_the_keys_of_all_outputs_and_no_others(typed: Type, root: Path, journal: Path, store: Path) -> None:
    (root / "corosync.conf").write_text(CONF % (3, 99))
    (root / "story").write_text(STORY)
    (root / "corosync.conf.2").write_text(CONF % (2, 99))
    found = asked(typed, ("check", "hooks list"))
    for name, file in (("replay", journal), ("simulate", root / "story")):
        found |= keys_found(name, [json.loads(line) for line in typed(name, str(file), "--json").out.splitlines()])
    found |= keys_found("events", [json.loads(line) for line in typed("events", "--json").out.splitlines()])
    cluster = Chronicled(store, *CLUSTER)
    cluster.play("kill n1", "advance 20s")
    survivor = cluster.scribes[1]
    survivor.write("vm-left-behind", survivor.daemon.now(), survivor.core.ring, vm="old", node=1, why="it is local")
    cluster.play()
    (incident,) = json.loads(typed("incident", "list", "--json").out)["incidents"]
    found |= asked(typed, ("incident list", "incident last", f"incident show {incident['id']}"))
    (root / "journal-asked-20260131T173000").touch()
    (root / "state.toml").write_text(f'[paths]\nstate = "{root}"\n')
    found |= asked(typed, (f"journal list --config {root}/state.toml",))
    with simulated(str(root / "run"), *CLUSTER, me=2) as scene:
        scene.operators.unmanaged = lambda: [("printer", "it is not marked")]
        with connect(str(root / "run")) as program:
            program.status()
            found |= asked(typed, ("services", "nodes", "version", f"convert {EXAMPLE}"))
        for faults in (LINK, REPAIR, FAULTS, LOSS, PROOF):
            if faults is not REPAIR:  # with a missing link, the quorum comes and goes
                found |= asked(typed, ("plan --lose n3", "plan --lose n1"))
            scene.play(*faults)
            found |= asked(typed, ("-l", "status", "vm list", "vm show web", "node list", "config log"))
    with simulated(str(root / "run"), "nodes 3 database postgresql commits=1", "boot", "advance 12s"):
        found |= asked(typed, ("status", "database status"))
    failures = "fault storage-hangs n3 notice=1", "memory n2 reserve", "advance 3s"
    with simulated(str(root / "run"), "nodes 3", "vms", "boot", "settle", *failures) as scene:
        device = StorageFailure("disk vda of a", "it fails", vm=VmName("a"))
        scene.call(scene.teller.w.post_event, NodeId(1), StoragesChanged((device,), slow=("shared",)))
        scene.call(scene.teller.w.post_event, NodeId(1), SelfChecked((NodeFinding("check-failed", "key", "it is missing"),)))
        scene.call(scene.teller.w.post_event, NodeId(1), RequestMade(999, DrillRequest(NodeId(2), "locks")))
        scene.play("advance 1s")
        found |= asked(typed, ("status",))
    with simulated(str(root / "run"), *COUNTDOWN, "disarm n1 cables", "advance 3s"):
        found |= asked(typed, ("status", "arm"))
    with simulated(str(root / "run"), "nodes 2 device=1 disk arbiter", "boot", "advance 7s", "fault disk-cut n1", "advance 5s"):
        found |= asked(typed, ("status",))
    with simulated(str(root / "run"), "nodes 2 disk", "boot", "advance 7s", "fault disk-slow n1 4000", "advance 6s"):
        found |= asked(typed, ("status",))
    found |= of_xapi(typed, root) | of_networks(typed, root)
    with simulated(str(root / "run"), "nodes 3", "boot", "settle", "kill n2 n3", "advance 20s"):
        found |= asked(typed, ("recover --without n2,n3 --dry-run",))
    with simulated(str(root / "run"), *WITNESS):
        found |= asked(typed, ("status", "vm show a"))
    with simulated(str(root / "run"), *COUNTDOWN):
        found |= asked(typed, ("status",))
    with simulated(str(root / "run"), "nodes 3 disk", "vms watchdog=60s isolation=10s", "boot", "vm create a on n1") as scene:
        scene.play("advance 10s", "fault port-down n1 storage writing", "advance 15s", "daemon-stop n1", "advance 2s")
        found |= asked(typed, ("status",))
    with simulated(str(root / "run"), "nodes 3", "vms", "boot", "advance 3s", "daemon-kill n3", "advance 8s") as scene:
        scene.operators.last_reset = lambda: {"at": "", "why": "unknown"}
        found |= asked(typed, ("status",))
    with simulated(str(root / "run"), "nodes 3", "boot", "settle", "install 9 n3", "advance 8s"):
        found |= asked(typed, ("status",))
    full = ("vm create a b on n1 memory=40G", "vm create c on n2 nodes=n2")
    with simulated(str(root / "run"), "nodes 3", "vms memory=90G,64G,8G", "boot", "settle", *full, "settle"):
        found |= asked(typed, ("plan --any 2",))
    with simulated(str(root / "run"), "nodes 3", "vms", "boot", "vm create a b on n1 apart=g prefer=n2:5", "settle"):
        found |= asked(typed, ("balance --dry-run", "vm list"))
    with simulated(str(root / "run"), "nodes 2", "vms mirrors", "boot", "settle", *MIRRORED) as scene:
        found |= asked(typed, ("status", "mirror list", "plan --lose n2"))
        scene.play("kill n2", "advance 8s")
        found |= asked(typed, ("vm show a",))
    with simulated(str(root / "run"), "nodes 2", "vms mirrors", "boot", "settle", *MIRRORED, *UNREADABLE):
        found |= asked(typed, ("status", "mirror list"))
    found |= of_absent_nodes(typed, root) | of_unmanaged_vms(typed, root)
    known = {(name, path) for name, keys in OBJECTS.items() for path in keys}
    known |= {(name, path) for name, (_, own) in OUTPUTS.items() for path in own if not name.startswith(ELSEWHERE)}
    assert found - known == set(), "these keys are missing in the types"
    assert known - found == set(), "no output has these keys of the types"


def commands(parser: argparse.ArgumentParser, words: str) -> Iterator[str]:
    """Yield the commands that have --json."""
    for action in parser._actions:
        if "--json" in action.option_strings:
            yield words
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                yield from commands(below, f"{words} {name}")


def test_every_command_with_json_has_a_type() -> None:
    found = {"-l"}
    for verb in (*VERBS, AGENT):
        parser = Parser(verb)
        module_of(verb).add_arguments(parser)
        found.update(commands(parser, verb))
    assert found == {name.partition(" --")[0] for name in OUTPUTS}


def test_every_key_and_verb_has_a_sentence() -> None:
    kinds = [kind for kind, _ in outputs.OUTPUTS.values()]
    kinds += [kind for verb in json_page.VERBS.values() for kind in json_page.answers(verb)]
    assert [path for kind in kinds for path, key in json_page.entries(kind).items() if not key.meaning.endswith(".")] == []
    assert [name for name, verb in json_page.VERBS.items() if not verb.method.__doc__] == []


def test_a_command_declares_the_type_that_the_handler_returns() -> None:
    """mypy cannot see across the socket."""
    compared = 0
    for path in Path(corolistener.__file__).with_name("cli").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Assign | ast.AnnAssign) and node.value is not None:
                call = re.match(r"(?:daemon|session)\.request\((?:[\w.]+, )?'([a-z-]+)'", ast.unparse(node.value))
                if call is not None and not isinstance(getattr(node, "targets", [None])[0], ast.Subscript):
                    declared = ast.unparse(node.annotation) if isinstance(node, ast.AnnAssign) else "no type"
                    returned = [kind.__name__ for kind in json_page.answers(json_page.VERBS[call[1]])]
                    assert declared.rpartition(".")[2] in returned, f"{path}:{node.lineno}"
                    compared += 1
    assert compared > 10
