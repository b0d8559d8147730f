"""What the user may expect of a VM after a burst: a set of allowed values for each of its fields."""

import math
from dataclasses import dataclass, field

ANY = "*"
HOST = "host"
SNAPSHOT = "@"
"""A snapshot is the field @NAME, whose value is True or None."""
MOVES = {"migrate", "relocate", "vmigrate", "drain", "undrain", "halt"}
STARTS = {"start", "starton", "vstart", "pstart"}
ENDS = {"stop", "kill", "shutdown", "destroy", "unsave"}
BOOTS = {"reboot", "restart", "revert", "relocate"}
REWRITES = {"edit", "redefine"}
"""These read a definition and write it back. On plain libvirt too, they undo a change or miss a move that comes in between."""
TIMED_OUT = 124


@dataclass
class Vm:
    """`key`: its lane, and its first name. `known`: its fields at the last quiet moment. `counts`: the guest's counters."""

    key: str
    uuid: str
    known: dict
    counts: tuple | None = None
    returns_home: bool = False


@dataclass(eq=False)
class Step:
    """One typed command. `writes`: the values that its success may leave. `sure`: False if the guest may have missed it."""

    lane: str
    verb: str
    argument: str = ""
    awaited: bool = True
    begun: float = 0
    ended: float = math.inf
    status: int | None = None
    sure: bool = True
    writes: dict = field(default_factory=dict)

    def overlaps(self, other):
        return self is not other and self.begun < other.ended and other.begun < self.ended


@dataclass
class Model:
    """`steps` and `lost` belong to the present burst. `lost`, `down` and `drained` are names of hosts."""

    vms: dict = field(default_factory=dict)
    steps: list = field(default_factory=list)
    lost: set = field(default_factory=set)
    down: set = field(default_factory=set)
    drained: set = field(default_factory=set)

    def verbs_of(self, lane):
        return {step.verb for step in self.steps if step.lane == lane}

    def allowed_values(self, vm):
        allowed = {name: {value} for name, value in vm.known.items()}
        relevant = [step for step in self.steps if step.lane in (vm.key, HOST)]
        for step in relevant:
            if step.lane == vm.key:
                _apply_step(allowed, step, [other for other in relevant if other.overlaps(step)])
        if vm.known["node"] in self.lost and "paused" in allowed["state"]:
            allowed["state"].add("running")
        verbs = self.verbs_of(vm.key)
        if vm.known["node"] in self.drained and "suspend" in verbs and verbs & STARTS:
            allowed["state"].add("running")  # a VM that starts there migrates at once, and libvirt resumes it at the end
        if self.down or self.drained or vm.returns_home or self.verbs_of(HOST) & {*MOVES, "boot"}:
            allowed["node"] = {ANY}
        return allowed

    def may_have_booted(self, vm):
        verbs = self.verbs_of(vm.key)
        if vm.known["node"] in self.lost or vm.known["state"] == "off":
            return True
        return bool(verbs & BOOTS or (verbs & ENDS and verbs & STARTS))

    def accept(self, seen):
        """End the burst, and take what was seen as the new knowledge."""
        for key, found in seen.items():
            vm = self.vms[key]
            fields = {name: _only_value(values) for name, values in self.allowed_values(vm).items()}
            if found.fields.get("state") == "paused" and "reboot" in self.verbs_of(key):
                vm.counts = None  # the guest may reboot when it is resumed
            elif found.counts is not None:
                vm.counts = found.counts
            elif "revert" in self.verbs_of(key) or self.may_have_booted(vm):
                vm.counts = None
            vm.known = fields | found.fields
            vm.returns_home = found.returns_home
            if vm.known["state"] == "gone":
                del self.vms[key]
        self.steps = []
        self.lost = set()


def _apply_step(allowed, step, beside):
    verbs_beside = {other.verb for other in beside}
    certain = step.status == 0 and step.sure and not (step.verb in REWRITES and verbs_beside & MOVES)
    for name, values in step.writes.items():
        before = allowed.get(name, {None})
        if certain:
            allowed[name] = values.union(*(other.writes.get(name, ()) for other in beside))
            if verbs_beside & REWRITES and name != "state":
                allowed[name] |= before
        elif beside or step.status in (0, TIMED_OUT):
            allowed[name] = before | values
    if step.verb == "suspend" and verbs_beside & MOVES:  # libvirt resumes the guest at the end of a migration
        allowed["state"].add("running")
    if step.verb == "resume" and verbs_beside & MOVES:  # the label for the target may have recorded the pause just before
        allowed["state"].add("paused")
    if step.verb == "redefine" and beside:
        for name in allowed:
            if name.startswith(SNAPSHOT):
                allowed[name].add(None)


def _only_value(values):
    return next(iter(values)) if len(values) == 1 else ANY
