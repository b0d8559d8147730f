"""The registry of all faults and conditions, and the schedule of a fault in a run.

A random run is an explicit list of `Entry` objects. The simulation has its own random generator, separate from the generator
that created the list. So any subset of the list can be replayed on its own.
"""

import re
from dataclasses import dataclass
from functools import partial

from corolistener.ids import NodeId
from corolistener.settings.words import parse_milliseconds
from corolistener.sim.faults.basic import BASIC_FAULTS
from corolistener.sim.faults.clocks import TIME_FAULTS
from corolistener.sim.faults.conditions import ARBITER_CONDITIONS, CONDITIONS, acting_master
from corolistener.sim.faults.daemon import CARE_FAULTS
from corolistener.sim.faults.database import DATABASE_FAULTS
from corolistener.sim.faults.disk import DISK_CONDITIONS, DISK_FAULTS
from corolistener.sim.faults.duties import DUTY_FAULTS
from corolistener.sim.faults.fault import Undo
from corolistener.sim.faults.identity import IDENTITY_FAULTS
from corolistener.sim.faults.ledger import STORE_FAULTS
from corolistener.sim.faults.messages import MESSAGE_FAULTS
from corolistener.sim.faults.mirrors import MIRROR_CONDITIONS, MIRROR_FAULTS
from corolistener.sim.faults.nodelist import LIST_FAULTS
from corolistener.sim.faults.operator_errors import ERROR_FAULTS
from corolistener.sim.faults.outside import OUTSIDE_FAULTS
from corolistener.sim.faults.pauses import PAUSE_FAULTS, REVERT_FAULTS
from corolistener.sim.faults.processes import PROCESS_FAULTS
from corolistener.sim.faults.recovery import RECOVERY_FAULTS
from corolistener.sim.faults.service import KEEPER_FAULTS, SERVICE_FAULTS
from corolistener.sim.faults.site import SITE_FAULTS, START_FAULTS
from corolistener.sim.faults.user import USER_FAULTS
from corolistener.sim.faults.vm_conditions import ARMING_CONDITIONS, ISOLATION_CONDITIONS, VM_CONDITIONS
from corolistener.sim.faults.vms import ARMING_FAULTS, PLACEMENT_FAULTS, STORAGE_FAULTS, TRANSFER_FAULTS, VM_FAULTS, WISH_FAULTS
from corolistener.sim.faults.votes import VOTES_FAULTS
from corolistener.sim.world import vocabulary
from corolistener.sim.world.world import World

FAULTS = BASIC_FAULTS | MESSAGE_FAULTS | SERVICE_FAULTS
"""The faults from which every random run draws. A change of this table changes the plan of every seed."""
FAULTS_WITH_VMS = FAULTS | VM_FAULTS | CARE_FAULTS | START_FAULTS | STORE_FAULTS | TIME_FAULTS | PAUSE_FAULTS
"""The same for a random run with VMs."""
EXTRA_FAULTS = USER_FAULTS | ERROR_FAULTS
"""Further faults of runs with VMs. Each has its own random generator, so that a new one leaves the rest of a plan alone."""
ALL_FAULTS = FAULTS_WITH_VMS | EXTRA_FAULTS | VOTES_FAULTS | IDENTITY_FAULTS | PROCESS_FAULTS | LIST_FAULTS | DUTY_FAULTS
ALL_FAULTS |= KEEPER_FAULTS | DATABASE_FAULTS | DISK_FAULTS | REVERT_FAULTS | MIRROR_FAULTS | OUTSIDE_FAULTS
ALL_FAULTS |= STORAGE_FAULTS | RECOVERY_FAULTS | ARMING_FAULTS | TRANSFER_FAULTS | PLACEMENT_FAULTS | WISH_FAULTS | SITE_FAULTS
"""Every fault by its name in stories."""
CONDITIONS_WITH_VMS = CONDITIONS | VM_CONDITIONS
"""The conditions from which a random run with VMs draws. A change of this table changes the plan of every seed."""
ALL_CONDITIONS = CONDITIONS_WITH_VMS | DISK_CONDITIONS | ARBITER_CONDITIONS | ARMING_CONDITIONS | ISOLATION_CONDITIONS
ALL_CONDITIONS |= MIRROR_CONDITIONS
"""All conditions by name."""

MASTER = "master"
IT = "it"
LINE = re.compile(r"at (\d\S*) (?:when (\S+) )?(\S+) (n[1-9]\d*|master\|n[1-9]\d*|it)((?: [^\s]+)*?)(?: for (\d\S*))?")


@dataclass(frozen=True, slots=True)
class Entry:
    """One scheduled fault.

    - `at`: the simulated time of the fault, in ms.
    - `target`: the affected node. `n2` is node 2. `master|n2` is the current master, or node 2 if there is no master. `it` is
      the node that the condition `when` returns.
    - `lasts`: the duration in ms, or None if the fault is permanent.
    - `when`: the name of a condition. If set, the fault is delayed beyond `at` until the condition holds.
    """

    at: int
    fault: str
    target: str
    words: tuple[str, ...] = ()
    lasts: int | None = None
    when: str | None = None

    def __str__(self) -> str:
        parts = [f"at {self.at}ms", *([f"when {self.when}"] if self.when else []), self.fault, self.target, *self.words]
        return " ".join([*parts, *([f"for {self.lasts}ms"] if self.lasts is not None else [])])


def parse_fault_entry(line: str) -> Entry:
    """Parse one scheduled fault; the inverse of str(Entry). Raises ValueError if the text is invalid."""
    found = LINE.fullmatch(line)
    if found is None:
        raise ValueError("a fault reads: at 1500ms [when CONDITION] FAULT NODE [WORD ...] [for 3000ms]")
    at, when, fault, target, words, lasts = found.groups()
    if fault not in ALL_FAULTS:
        raise ValueError(f"no fault named {fault!r}; one of {', '.join(ALL_FAULTS)}")
    if when is not None and when not in ALL_CONDITIONS:
        raise ValueError(f"no condition named {when!r}; one of {', '.join(ALL_CONDITIONS)}")
    if target == IT and when is None:
        raise ValueError("the target `it` requires a condition, but there is no `when`")
    vocabulary.check_words(words.split(), vocabulary.FAULTS.get(fault, ""))
    return Entry(
        parse_milliseconds(at), fault, target, tuple(words.split()), None if lasts is None else parse_milliseconds(lasts), when
    )


def schedule_fault(world: World, fault: Entry) -> None:
    """Schedule the fault in the simulated cluster."""

    def start_fault(named: NodeId | None) -> None:
        node = _resolve_target(world, fault.target, named)
        if node not in world.machines:
            return
        world.struck.append((world.heap.now, " ".join([fault.fault, f"n{node}", *fault.words])))
        undo = ALL_FAULTS[fault.fault].strike(world, node, fault.words)
        world.changed()
        if undo is not None and fault.lasts is not None:
            world.heap.after(fault.lasts, partial(end_fault, undo, f"{fault.fault} n{node} ends"))

    def end_fault(undo: Undo, what: str) -> None:
        world.struck.append((world.heap.now, what))
        undo()
        world.changed()

    def start_or_await_condition() -> None:
        if fault.when is None:
            start_fault(None)
        else:
            world.call_when(ALL_CONDITIONS[fault.when], start_fault)

    world.heap.at(fault.at, start_or_await_condition)


def _resolve_target(world: World, target: str, named: NodeId | None) -> NodeId:
    if target == IT:
        assert named is not None
        return named
    first, _, second = target.partition("|")
    now = acting_master(world) if first == MASTER else None
    return now if now is not None else NodeId(int((second or first).removeprefix("n")))
