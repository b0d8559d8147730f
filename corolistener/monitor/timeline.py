"""Lays out the picture of an incident: one lane for each lost node, for the manager and for VMs, and numbered milestones.

Positions are percentages of the width, so the picture fits any screen while its text keeps its size.
"""

from collections import defaultdict
from typing import NamedTuple

from corolistener.answers.history import Downtime, Milestone, Outage, Report
from corolistener.text import incident_text, render, vm_text

LANES_MOST = 10
NODES_MOST = 4
TICKS_MOST = 6
LEFT = 5.0
RIGHT = 93.0
"""The positions of the beginning and the end of the incident."""
NEAR = 4.5
"""Milestones that are closer than this share a number."""
STEPS_MS = (
    100,
    200,
    500,
    *(1000 * s for s in (1, 2, 5, 10, 20, 30)),
    *(60_000 * m for m in (1, 2, 5, 10, 20, 30, 60, 180, 360)),
)


class Bar(NamedTuple):
    """A time in which something was down."""

    x: float
    width: float
    text: str


class Lane(NamedTuple):
    """A row of the picture. `vm` is the name if it shows one VM. `then` says where it ran afterwards. A `node` stays down."""

    label: str
    bars: list[Bar]
    then: str = ""
    vm: str = ""
    node: bool = False


class Marker(NamedTuple):
    """Milestones at about the same time."""

    x: float
    milestones: list[Milestone]


class Picture:
    """`lanes`, `markers`, and the `ticks` of the time axis as (position, text)."""

    def __init__(self, report: Report, names: dict[int, str]) -> None:
        self._names = names
        periods: list[Downtime | Outage] = [*report["manager"], *report["vms"]]
        times = [each["ms"] for each in report["summary"]] + [each["up_ms"] or each["down_ms"] for each in periods]
        self._end = max(report["ms"] or 0, *times, 100)
        self.lanes = [*self._node_lanes(report), *self._manager_lanes(report["manager"]), *self._vm_lanes(report["vms"])]
        self.lanes += self._unprotected_lanes(report.get("unprotected", []))
        self.markers: list[Marker] = []
        over: list[Milestone] = [] if report["ms"] is None else [{"ms": report["ms"], "text": "the incident is over"}]
        for each in sorted(report["summary"] + over, key=lambda each: each["ms"]):
            if not self.markers or self._x_percent(each["ms"]) - self.markers[-1].x >= NEAR:
                self.markers.append(Marker(self._x_percent(each["ms"]), []))
            self.markers[-1].milestones.append(each)
        days = (self._end // TICKS_MOST // 86_400_000 + 1) * 86_400_000
        step = next((each for each in STEPS_MS if self._end // each < TICKS_MOST), days)
        self.ticks = [(self._x_percent(ms), _tick_label(ms)) for ms in range(0, self._end + 1, step)]

    def _x_percent(self, ms: int) -> float:
        return round(max(0.0, LEFT + (RIGHT - LEFT) * ms / self._end), 2)

    def _make_bar(self, down_ms: int, up_ms: int | None, text: str) -> Bar:
        x = self._x_percent(down_ms)
        return Bar(x, round(max(0.5, (100 if up_ms is None else self._x_percent(up_ms)) - x), 2), text)

    def _node_lanes(self, report: Report) -> list[Lane]:
        """Return the lanes of the lost nodes. Each shows the time until the proof that the node runs nothing."""
        lanes = []
        for node in report["lost"][:NODES_MOST]:
            proofs = (each for each in report["timeline"] if each["code"] == "proven" and each["fields"]["node"] == str(node))
            if proof := next(proofs, None):
                bar = self._make_bar(0, proof["ms"], render.duration(max(0, proof["ms"]) + 50))
                lanes.append(Lane(vm_text.node_name(self._names, node), [bar], "until the proof", node=True))
            else:
                held = any(each["code"] == "node-held" and each["fields"]["node"] == str(node) for each in report["timeline"])
                bar = self._make_bar(0, None, "held" if held else "lost")
                lanes.append(Lane(vm_text.node_name(self._names, node), [bar], node=True))
        return lanes

    def _manager_lanes(self, periods: list[Downtime]) -> list[Lane]:
        bars = [self._make_bar(each["down_ms"], each["up_ms"], _downtime_label(each)) for each in periods]
        return [Lane("manager", bars, self._describe_new_nodes([periods[-1]]))] if periods else []

    def _vm_lanes(self, vms: list[Outage]) -> list[Lane]:
        """Return a lane for each VM. Many VMs are grouped by the time of their return, and a group shows its worst case."""
        groups = defaultdict[int, list[Outage]](list)
        for at, each in enumerate(sorted(vms, key=lambda each: (each["up_ms"] is None, each["up_ms"] or 0))):
            slot = LANES_MOST if each["up_ms"] is None else (LANES_MOST - 1) * max(0, each["up_ms"]) // self._end
            groups[at if len(vms) <= LANES_MOST else slot].append(each)
        lanes = []
        for group in groups.values():
            worst: Outage = {**group[-1], "down_ms": min(each["down_ms"] for each in group)}
            worst["exact"] &= len(group) == 1
            name = worst["vm"] if len(group) == 1 else ""
            bars = [self._make_bar(worst["down_ms"], worst["up_ms"], _downtime_label(worst))]
            then = self._describe_new_nodes(group) if worst["state"] == "running" or worst["up_ms"] is None else worst["state"]
            lanes.append(Lane(name or vm_text.format_count(len(group)), bars, then, name))
        return lanes

    def _unprotected_lanes(self, vms: list[Outage]) -> list[Lane]:
        """Return one lane for the unprotected VMs. They wait for a person, so their time would dwarf the failover."""
        if not vms:
            return []
        name = vms[0]["vm"] if len(vms) == 1 else ""
        state = "still down" if any(each["up_ms"] is None for each in vms) else "started later"
        return [Lane(name or vm_text.format_count(len(vms)), [self._make_bar(0, None, f"not protected, {state}")], vm=name)]

    def _describe_new_nodes(self, periods: list[Outage] | list[Downtime]) -> str:
        nodes = {each["node"] for each in periods if each["up_ms"] is not None}
        if len(nodes) > 1:
            return f"then on {len(nodes)} nodes"
        return f"then on {vm_text.node_name(self._names, nodes.pop())}" if nodes else ""


def _downtime_label(period: Outage | Downtime) -> str:
    return "down" if period["up_ms"] is None else incident_text.format_downtime(period).replace("at most", "≤")


def _tick_label(ms: int) -> str:
    return f"{ms / 1000:g} s" if ms < 60_000 else render.duration(ms).removesuffix(" 0 s").removesuffix(" 0 min")
