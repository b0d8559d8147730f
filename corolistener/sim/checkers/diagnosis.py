"""Checks what the daemons show to operators: the true cause of each long outage, and the settings that differ.

If a VM is down for one of CAUSES, every daemon must show a problem about VMs, and one that names this cause on that node. For
any other cause, and for the service, a warning or an error about it is due.
"""

from typing import NamedTuple, cast

from corolistener.answers.diagnosis import Answers, Problem
from corolistener.core.state import State
from corolistener.core.status.vms import Selection
from corolistener.diagnosis.problems import find_problems, vm_counts
from corolistener.ids import Instant, NodeId
from corolistener.sim.checkers.health import RECOVERY_MS
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.world.vms import VmWorld

EVERY_MS = 5000
NOTICED_MS = 30_000
SLOW_MS = RECOVERY_MS + 30_000
"""The deadlines: for a cause that the machines show, and for any other. An action may hang until its timeout."""
SERVICE = "the service"
CUT_OFF = {"no-quorum", "no-lease", "cannot-go-on-alone", "waits-to-go-on", "ledger-closed", "daemon-broken"}
"""A node that shows one of these cannot know more."""
OF_VMS = {"vms-down", "vms-held-up", "vms-suspended", "vms-in-doubt", "vms-troubled"}
OF_SERVICE = {"no-master", "duty-waits", "duty-failed", "duty-doubtful", "cannot-be-master", "proof-missing"}
CAUSES = {
    "its node is off": {"node-absent", "proof-missing"},
    "its storage has failed": {"storage-failed", "node-absent", "proof-missing", "node-takes-no-vms"},
}
"""For each cause that the machines show, the codes of which one must be shown for the VM's node."""


class Down(NamedTuple):
    """A VM or the service that does not run. `node` and `cause` are 0 and '' if the machines do not show them."""

    what: str
    node: int = 0
    cause: str = ""


class DiagnosisChecker(Rule):
    """`since`: when each outage was first seen. `rings`: each daemon's ring, and since when the daemon has worked in it."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.due = 0
        self.since: dict[Down, int] = {}
        self.rings: dict[object, int] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Return the first violation, or None."""
        world = self.world
        now = self.world.heap.now
        if now < self.due or world.options.xapi:
            return None
        self.due = now + EVERY_MS
        self.since = {each: self.since.get(each, now) for each in self._current_outages()}
        working = [(daemon, daemon.pump.core.ring) for daemon in world.daemons.values() if daemon.responsive]
        self.rings = {each: self.rings.get(each, now) for each in working}
        return next(filter(None, (self._check_outages_explained(daemon.machine.id) for daemon, _ in working)), None)

    def _check_outages_explained(self, node: NodeId) -> str | None:
        daemon = self.world.daemons[node]
        now = self.world.heap.now
        watched = self.rings[daemon, daemon.pump.core.ring]
        late = [each for each, at in self.since.items() if now >= max(at, watched) + (NOTICED_MS if each.cause else SLOW_MS)]
        shown = self._problems_shown_by(node) if late else []
        for down in late:
            # a removed node is no problem any more
            listed = daemon.pump.core.state.nodelist_entry(NodeId(down.node)) is not None
            if not _is_outage_explained(down if listed else down._replace(cause=""), shown):
                codes = sorted({each["code"] for each in shown})
                return f"{down.what} is down ({down.cause or 'for long'}), and node {node} shows only {codes}"
        return None

    def _current_outages(self) -> list[Down]:
        machines = self.world.machines.values()
        vm_world = self.world.vm_world
        served = any(each.powered and each.service for each in machines)
        return [*([] if served else [Down(SERVICE)]), *([] if vm_world is None else self._vm_outages(vm_world))]

    def _vm_outages(self, vm_world: VmWorld) -> list[Down]:
        users = vm_world.users
        powered = [node for node, each in self.world.machines.items() if each.powered]
        running = {name for node in powered for name, it in vm_world.nodes[node].hypervisor.instances.items() if it.running}
        found = []
        for name, row in vm_world.newest().placements.items():
            if not row.on or name in running or not users.wanted.get(name) or name in users.paused or name in users.let_go:
                continue
            cause = ""
            if row.node not in powered:
                cause = "its node is off"
            elif vm_world.nodes[row.node].hypervisor.storage_failure(row.vm):
                cause = "its storage has failed"
            found.append(Down(name, row.node, cause))
        return found

    def _problems_shown_by(self, node: NodeId) -> list[Problem]:
        daemon = self.world.daemons[node]
        core = daemon.pump.core
        answers = cast(Answers, core.status(Instant(daemon.now())))
        answers["vms"] = vm_counts(core.list_vms(Selection(most=0)))
        return [each for each in find_problems(answers) if each["level"] != "note"]


def _is_outage_explained(down: Down, shown: list[Problem]) -> bool:
    codes = {each["code"] for each in shown}
    if codes & CUT_OFF:
        return True
    if down.what == SERVICE:
        return bool(codes & OF_SERVICE)
    named = not down.cause or any(each["node"] == down.node and each["code"] in CAUSES[down.cause] for each in shown)
    return named and bool(codes & OF_VMS)


class SettingsChecker(Rule):
    """Checks that each member's status reports exactly those settings in which the member differs from the other members.

    The status must be correct at once, because a daemon's settings never change and are sent in its first message (Hello).
    """

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        """Return the first violation, or None."""
        vm_world = self.world.vm_world
        if vm_world is None or not vm_world.other_settings:
            return None
        for node, state in able.items():
            shown = self.world.daemons[node].pump.core.status(Instant(self.world.heap.now))["differences"]
            for other in state.group.present:
                said = {each["setting"]: (each["here"], each["there"]) for each in shown if each["node"] == other}
                differ = self._differing_settings(node, other, state)
                if differ is not None and said != differ:
                    return f"node {node} reports that node {other} differs in the settings {said}, but it differs in {differ}"
        return None

    def _differing_settings(self, node: NodeId, other: NodeId, state: State) -> dict[str, tuple[str, str]] | None:
        """Return the settings that differ between `node` and `other`. Returns None if the daemon of `other` has exited or
        restarted since the view in `state` was formed."""
        daemon = self.world.daemons.get(other)
        if daemon is None or daemon.config.incarnation != state.group.peers[other].incarnation:
            return None
        here, there = (dict(self.world.daemons[each].config.relied_on) for each in (node, other))
        pairs = {name: (here.get(name, "default"), there.get(name, "default")) for name in {*here, *there}}
        return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}
