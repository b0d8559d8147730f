"""Whole truth tables that the code draws itself. A change of a rule shows as a change of a table: look at the diff.

`pytest tests/unit/tables/test_matrices.py --rewrite` draws them anew.
"""

import itertools
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from corolistener.core.configuration.local_file import classify_masters_file
from corolistener.core.membership.formation import Peer
from corolistener.core.membership.group import Group
from corolistener.core.model.config import Cluster, Config, ConfigId, NodeEntry
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.reports import Inventory, Report, Trouble, VmState
from corolistener.core.model.rows import Placed, ProofKind, Proven
from corolistener.core.model.view import RingId
from corolistener.core.model.vm import Vm
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.state import State
from corolistener.core.status.vms import Selection, build_vms_answer
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.parts.failures import Failures, Stop
from corolistener.core.vms.parts.move import Move
from corolistener.core.vms.targets import desired_state
from corolistener.ids import Instant, NodeId, Ticket, VmName

HERE = Path(__file__).parent
ME, OTHER, THIRD = NodeId(1), NodeId(2), NodeId(3)
VM = Vm(VmName("web"), 1)
RUNNING, SUSPENDED = VmState.RUNNING, VmState.SUSPENDED
GENERATION = 3

# -- the target of an instance

PLACEMENTS = {
    "not in the ledger": None,
    "belongs here": Placed(VM, ME, GENERATION),
    "belongs here, off": Placed(VM, ME, GENERATION, on=False),
    "belongs here, frozen": Placed(VM, ME, GENERATION, frozen="runs twice"),
    "belongs elsewhere": Placed(VM, OTHER, GENERATION),
    "moves away, live": Placed(VM, ME, GENERATION, to=OTHER, live=True),
    "moves away, shut down": Placed(VM, ME, GENERATION, to=OTHER, live=False),
    "moves here": Placed(VM, OTHER, GENERATION, to=ME, live=True),
}
INSTANCES = {
    "none": Instance(VM),
    "running": Instance(VM, RUNNING, generation=GENERATION),
    "suspended": Instance(VM, SUSPENDED, generation=GENERATION),
    "running, old": Instance(VM, RUNNING, generation=GENERATION - 1),
    "suspended, old": Instance(VM, SUSPENDED, generation=GENERATION - 1),
    "running, no label": Instance(VM, RUNNING),
    "suspended, no label": Instance(VM, SUSPENDED),
    "is being started": Instance(VM, SUSPENDED, ticket=Ticket(1), operation=Operation.START),
    "rogue": Instance(VM, RUNNING, rogue=True),
    "an operator ends it": Instance(VM, RUNNING, generation=GENERATION),
    "exhausted": Instance(VM, failures=Failures(exhausted=GENERATION)),
    "exhausted, suspended": Instance(VM, SUSPENDED, generation=GENERATION, failures=Failures(exhausted=GENERATION)),
    "its user ended it": Instance(VM, ended=True),
    "ended, cause unknown": Instance(VM, failures=Failures(stop=Stop.NO_CRASH, stopped_at=Instant(0))),
    "no label, fresh": Instance(VM, SUSPENDED, fresh=GENERATION),
    "no label, fresh earlier": Instance(VM, SUSPENDED, fresh=GENERATION - 1),
    "tried this move": Instance(VM, RUNNING, generation=GENERATION, move=Move(tried=(GENERATION, OTHER))),
    "tried an earlier move": Instance(VM, RUNNING, generation=GENERATION, move=Move(tried=(GENERATION - 1, OTHER))),
    "tried another node": Instance(VM, RUNNING, generation=GENERATION, move=Move(tried=(GENERATION, THIRD))),
}
WISHES = {"an operator ends it": Wish(Goal.STOP)}
NODES = {
    "This node has no lease.": {"may_run_vms": False, "unadmitted": False, "committed": True},
    "This node has a lease, and was not readmitted yet after an absence.": {
        "may_run_vms": True,
        "unadmitted": True,
        "committed": True,
    },
    "This node has a lease, and the placement is not committed.": {
        "may_run_vms": True,
        "unadmitted": False,
        "committed": False,
    },
    "This node has a lease, and the placement is committed.": {"may_run_vms": True, "unadmitted": False, "committed": True},
}
VARIANTS = {
    "the start is not due": (False, None),
    "the other instance runs": (True, Report(VM, RUNNING, GENERATION)),
    "the other instance is suspended": (True, Report(VM, SUSPENDED, GENERATION)),
    "the other instance is stuck": (True, Report(VM, SUSPENDED, GENERATION, stuck="failed")),
}


def targets() -> str:
    """Draw the targets if a start is due and the other node reports no instance, then the cells that each variant changes."""
    parts = []
    for node, facts in NODES.items():
        usual = _targets(facts, True, None)
        cells = [[name, *(usual[name, placement] for placement in PLACEMENTS)] for name in INSTANCES]
        alike = all(line[1:] == cells[0][1:] for line in cells)
        parts.append(_drawn(node, ["instance", *PLACEMENTS], [["any", *cells[0][1:]]] if alike else cells))
        exceptions = [
            [variant, *cell, target]
            for variant, (due, other) in VARIANTS.items()
            for cell, target in _targets(facts, due, other).items()
            if target != usual[cell]
        ]
        if exceptions:
            parts.append(_drawn("Exceptions to the table above.", ["if", "instance", "placement", "target"], exceptions))
    return "\n".join(parts)


def _targets(facts: dict[str, bool], due: bool, other: Report | None) -> dict[tuple[str, str], str]:
    return {
        (name, placement): desired_state(instance, placed, ME, due=due, other=other, wish=WISHES.get(name), **facts).value
        for name, instance in INSTANCES.items()
        for placement, placed in PLACEMENTS.items()
    }


# -- the state of a VM, and why it does not run, as operators see it

REPORTS = {
    "no instance": Inventory(complete=True),
    "running": Inventory((Report(VM, RUNNING, GENERATION),), complete=True),
    "suspended": Inventory((Report(VM, SUSPENDED, GENERATION),), complete=True),
    "an operation runs": Inventory((Report(VM, None, GENERATION),), complete=True),
    "is being created": Inventory((Report(VM, None),), complete=True),
    "the hypervisor is silent": Inventory(),
    "its user ended it": Inventory(ended=(VM.name,), complete=True),
    "the node gave it up": Inventory(troubles=(Trouble(VM.name, "crashed", GENERATION),), complete=True),
}
WANTED = {
    "on": Placed(VM, OTHER, GENERATION),
    "off": Placed(VM, OTHER, GENERATION, on=False),
    "frozen": Placed(VM, OTHER, GENERATION, frozen="runs twice"),
}


def states() -> str:
    """What a member says about VMs of node 2. Without quorum, a node that is not here may be alive."""
    cells = [[name, *(_shown(row, inventory) for row in WANTED.values())] for name, inventory in REPORTS.items()]
    cells += [["the node is lost", *(_shown(row, None) for row in WANTED.values())]]
    cells += [["the node is lost, and proven off", *(_shown(row, None, proven=True) for row in WANTED.values())]]
    cells += [["this node has no quorum", *(_shown(row, None, quorate=False) for row in WANTED.values())]]
    return "\n".join([_drawn("State, and the reason why it does not run.", ["its node reports", *WANTED], cells), _moving()])


def _moving() -> str:
    """Draw the state of a VM that moves from node 2 to node 3."""
    row, reports = replace(WANTED["on"], to=THIRD), {**REPORTS, "the node is lost": None}
    cells = [[name, *(_shown(row, source, destination=each) for each in reports.values())] for name, source in reports.items()]
    return _drawn("The same for a VM that moves.", ["source \\ destination", *reports], cells)


def _shown(
    row: Placed, inventory: Inventory | None, quorate: bool = True, proven: bool = False, destination: Inventory | None = None
) -> str:
    file, ring = ConfigId(1, "1"), RingId(8, ME)
    s = State.from_config(Config(ME, "boot", "run", Cluster(file, "vm", (NodeEntry(ME), NodeEntry(OTHER), NodeEntry(THIRD)))))
    reported = {ME: inventory or Inventory(complete=True), OTHER: inventory, THIRD: destination}
    peers = {node: Peer("boot", "run", file, inventory=each) for node, each in reported.items() if each is not None}
    members = tuple(peers)
    s.group = Group(ME, ring, members, members, True, formed_once=True)
    s.group.peers = peers
    s.quorum = Quorum(ring, quorate, 2, dict.fromkeys((ME, OTHER, THIRD), 1))
    s.replica.ledger.placements[VM.name] = row
    for node in row.holders:
        s.replica.ledger.at[node] = {VM.name}
    if proven:
        s.replica.ledger.proofs[OTHER] = Proven(OTHER, "boot", ProofKind.AGENT)
    [found] = build_vms_answer(s, Selection())["vms"]
    return f"{found['state']}: {found['why']}" if found["why"] else found["state"]


# -- what the master does because of its own corosync.conf; files by their config_version

IN_FORCE = ConfigId(5, "5")
OLDER, EDITED, NEXT, OTHER_NEXT, NEWEST = (ConfigId(*each) for each in ((4, "4"), (5, "x"), (6, "6"), (6, "x"), (7, "7")))
OWN = {"4": OLDER, "5, in force": IN_FORCE, "5, edited": EDITED, "6": NEXT}
OTHERS = {
    "no other member": (),
    "4": (OLDER,),
    "5, in force": (IN_FORCE,),
    "5, edited": (EDITED,),
    "5 and 5, edited": (IN_FORCE, EDITED),
    "6": (NEXT,),
    "6, edited": (OTHER_NEXT,),
    "7": (NEWEST,),
}
WITHDRAWN = {"No file was withdrawn": None, "File 6 was withdrawn": NEXT, "File 7 was withdrawn": NEWEST}
FAILED = {"": False, ", and this node could not store a newer file": True}


def files() -> str:
    parts = []
    for (said, withdrawn), (more, failed) in itertools.product(WITHDRAWN.items(), FAILED.items()):
        cells = [
            [
                name,
                *(classify_masters_file(own, IN_FORCE, (own, *others), withdrawn, failed).value for others in OTHERS.values()),
            ]
            for name, own in OWN.items()
        ]
        parts.append(_drawn(f"{said}{more}.", ["master \\ other members", *OTHERS], cells))
    return "\n".join(parts)


def _drawn(title: str, head: list[str], cells: list[list[str]]) -> str:
    lines = [head, *cells]
    widths = [max(len(line[column]) for line in lines) for column in range(len(head))]
    return "\n".join([f"# {title}", "", *(" | ".join(map(str.ljust, line, widths)).rstrip() for line in lines), ""])


@pytest.mark.parametrize("draw", [targets, states, files], ids=["targets", "states", "files"])
def test_the_table_is_true(draw: Callable[[], str], request: pytest.FixtureRequest) -> None:
    path, now = HERE / f"{draw.__name__}.txt", draw()
    if request.config.getoption("--rewrite", default=False):
        path.write_text(now)
    assert path.read_text() == now
