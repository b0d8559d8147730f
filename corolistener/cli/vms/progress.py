"""The lines that a command prints while the cluster starts, stops or moves VMs (`Operation` in cli/common/waiting)."""

from corolistener.answers.statistics import Statistics
from corolistener.answers.vms import Vm
from corolistener.cli.common import session
from corolistener.cli.common.waiting import Seen, can_redraw
from corolistener.client import Client
from corolistener.errors import RequestRefused
from corolistener.text import mirror_text, node_text, unprotected_text, vm_text

OBSTACLES_MOST = 3
"""The maximum number of blocked VMs that `drain` lists, with reasons, in its progress line."""


def _fetch_migration_progress(daemon: Client) -> dict[str, float]:
    """Return the part of its memory that each migration from this node has sent. Other nodes do not know that."""
    if not can_redraw():
        return {}
    answer: Statistics = daemon.request("statistics", {})
    begun = (each for each in answer["migrations"] if each["sent_bytes"])
    return {each["vm"]: each["sent_bytes"] / (each["sent_bytes"] + each["left_bytes"]) for each in begun}


def _is_steady(vm: Vm) -> bool:
    return not (vm["wish"] or vm["ending"] or vm["asleep"])


def _is_paused_in_place(vm: Vm) -> bool:
    """Return whether the VM is in its place, and its user has paused it."""
    return vm["to"] is None and vm["state"] == "suspended" and vm["pause"] == "user"


class _OneVm:
    """An operation on one VM. `before` is the VM's state before the request."""

    def __init__(self, before: Vm, names: dict[int, str]) -> None:
        self.before = before
        self.names = names
        self.name = before["name"]

    def poll_progress(self, daemon: Client) -> Seen:
        vm = session.find_vm(daemon, self.name)
        if vm is None:
            return Seen(f"{self.name} is not protected any more", 1)
        status = self.exit_status(vm)
        return Seen(
            self.describe_result(daemon, vm["node"]) if status == 0 else vm_text.status_line(vm, self.names),
            status,
            self.fraction_done(daemon),
        )

    def fraction_done(self, daemon: Client) -> float | None:
        """Return the part of the work that is done, or None if that is not known."""
        return None

    def exit_status(self, vm: Vm) -> int | None:
        """Return the exit status that the VM's state suggests, or None."""
        if vm["on"] and vm["to"] is None and vm["state"] == "running" and _is_steady(vm):
            return 0
        return 1 if vm["frozen"] else None

    def describe_result(self, daemon: Client, node: int) -> str:
        return f"{self.name} runs on {vm_text.node_name(self.names, node)}"


class Starting(_OneVm):
    """`vm start`. `absent`: the nodes that are not members."""

    def __init__(self, before: Vm, names: dict[int, str], absent: set[int]) -> None:
        super().__init__(before, names)
        self.absent = absent

    def describe_start(self, node: int) -> str:
        where = vm_text.node_name(self.names, node)
        if node in self.absent:
            return f"{self.name} is marked to run, but its node {where} is not a member"
        return self._already_running_line(node) or f"{self.name} will start on {where}"

    def describe_result(self, daemon: Client, node: int) -> str:
        return self._already_running_line(node) or super().describe_result(daemon, node)

    def _already_running_line(self, node: int) -> str:
        """Return the line for a VM that ran on this node before the request, or ''. The cluster cannot see a shutdown that a
        user has begun, so it does not promise that such a VM runs on."""
        vm = self.before
        if vm["state"] != "running" or not _is_steady(vm) or vm["node"] != node:
            return ""
        return f"{self.name} was running already on {vm_text.node_name(self.names, node)}"


class Restarting(_OneVm):
    """`vm restart`."""

    def describe_start(self, node: int) -> str:
        return f"{self.name} will be restarted on {vm_text.node_name(self.names, node)}"


class Stopping(_OneVm):
    """`vm stop`."""

    def describe_start(self, node: int) -> str:
        return self._already_off_line() or f"{self.name} will be stopped"

    def exit_status(self, vm: Vm) -> int | None:
        return None if vm["on"] or vm["instances"] else 0

    def describe_result(self, daemon: Client, node: int) -> str:
        return self._already_off_line() or f"{self.name} is off"

    def _already_off_line(self) -> str:
        return f"{self.name} was off already" if self.exit_status(self.before) == 0 else ""


class CancellingStop(_OneVm):
    """`vm stop --cancel`."""

    def describe_start(self, node: int) -> str:
        return f"the stop of {self.name} is being cancelled"

    def describe_result(self, daemon: Client, node: int) -> str:
        return f"the stop of {self.name} is cancelled; if its guest has begun to shut down, it finishes that and stays off"


class Moving(_OneVm):
    """`vm migrate` and `vm relocate`."""

    moved = False
    sent = 0.0

    def describe_start(self, node: int) -> str:
        source, target = (vm_text.node_name(self.names, each) for each in (self.before["node"], node))
        return f"{self.name} is moving from {source} to {target}"

    def fraction_done(self, daemon: Client) -> float | None:
        self.sent = _fetch_migration_progress(daemon).get(self.name, self.sent)
        return self.sent or None

    def exit_status(self, vm: Vm) -> int | None:
        self.moved |= vm["to"] is not None
        if vm["node"] == self.before["node"]:
            return 1 if self.moved and vm["to"] is None else None
        return 0 if _is_paused_in_place(vm) else super().exit_status(vm)

    def describe_result(self, daemon: Client, node: int) -> str:
        vm = session.find_vm(daemon, self.name) if _is_paused_in_place(self.before) else None
        if vm is not None and _is_paused_in_place(vm):
            return (
                f"{self.name} is on {vm_text.node_name(self.names, node)}, and stays paused; resume it before a save or a dump"
            )
        return super().describe_result(daemon, node)


class Cancelling(_OneVm):
    """`vm migrate --cancel`."""

    def describe_start(self, node: int) -> str:
        return f"the migration of {self.name} is being cancelled"

    def describe_result(self, daemon: Client, node: int) -> str:
        return f"{self.name} stays on {vm_text.node_name(self.names, node)}"


class Draining:
    """`drain`. `total` is the number of VMs that should run on the node before the request."""

    def __init__(self, node: int, names: dict[int, str], total: int) -> None:
        self.node = node
        self.name = vm_text.node_name(names, node)
        self.names = names
        self.total = total

    def describe_start(self, node: int) -> str:
        if not self.total:
            return f"{self.name} accepts no VMs, and has no protected VM to move off"
        return f"{self.name} no longer accepts VMs, and its VMs are being moved off"

    def poll_progress(self, daemon: Client) -> Seen:
        left = [vm for vm in session.fetch_vms(daemon, node=self.node)["vms"] if vm["on"]]
        if all(vm["to"] is None for vm in left) and (resync := self._poll_resyncs(daemon)):
            return resync
        if not left:
            return Seen(self.describe_result(daemon, self.node), 0)
        total = max(self.total, len(left))
        sent = _fetch_migration_progress(daemon)
        line = f"{len(left)} of {vm_text.format_count(total)} left on {self.name}"
        share = 1 - sum(1 - sent.get(vm["name"], 0) for vm in left) / total
        moving = [f"{vm['name']} to {vm_text.node_name(self.names, vm['to'])}" for vm in left if vm["to"] is not None]
        if moving:
            return Seen(f"{line}; moving: {', '.join(moving)}", None, share)
        stay = self._describe_stuck_vms(daemon)
        return Seen("; ".join([line, *stay[:OBSTACLES_MOST]]), 1 if len(stay) >= len(left) else None, share)

    def _poll_resyncs(self, daemon: Client) -> Seen | None:
        """Describe the resyncs for which the drain waits."""
        mirrors = daemon.status().get("mirrors", [])
        try:
            awaited = session.fetch_plan(daemon, drain=self.node).get("resyncs") if mirrors else None
        except RequestRefused:
            return Seen("waiting for the ledger to open")
        if not awaited:
            return None
        copies = [copy for each in mirrors if each["name"] in awaited for copy in each["copies"] if copy["node"] != self.node]
        line = f"waiting for the resync of {mirror_text.join_names(awaited)}"
        if progress := mirror_text.format_slowest_progress(copies):
            line += f": {progress}"
        return Seen(line, None, min((each["percent"] or 0 for each in copies), default=0) / 100)

    def _describe_stuck_vms(self, daemon: Client) -> list[str]:
        """Describe the VMs that cannot leave the node in the cluster's current state."""
        try:
            planned = session.fetch_plan(daemon, drain=self.node)
        except RequestRefused:  # the ledger is closed, for example during a change of master
            return []
        owed = [f"{each['vm']}: {vm_text.describe_refusals(each['refusals'])}" for each in planned["owed"]]
        return owed + [f"{each['vm']}: in conflict: it {each['why']}" for each in planned["frozen"]]

    def describe_result(self, daemon: Client, node: int) -> str:
        answer = session.fetch_vms(daemon, node=node)
        others = unprotected_text.fetch_rows(daemon.request)["vms"]
        off = [vm["name"] for vm in answer["vms"] if not vm["on"]]
        off += [row["name"] for row in others if row["node"] == node and not unprotected_text.is_active(row)]
        carrier = next(each for each in answer["nodes"] if each["id"] == node)
        text = node_text.describe_maintenance(carrier, answer)
        if off:
            verbs = "is off, and stays" if len(off) == 1 else "are off, and stay"
            text += f"; {vm_text.join_words(sorted(off), vm_text.NAMED_MOST)} {verbs} there"
        return text
