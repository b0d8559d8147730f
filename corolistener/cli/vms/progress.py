"""Detects when a VM operation has finished. cli/common/waiting calls the classes of this module each time it polls the
daemon."""

from collections import Counter

from corolistener.cli.common import session, vm_text
from corolistener.cli.common.waiting import Seen
from corolistener.client import Client
from corolistener.wire.answers import vms as answers

MOVES_MOST = 2
"""`drain` stops waiting for a VM after this number of failed moves."""
SURE = 8
"""The number of consecutive polls that must report that a VM cannot start or move before the command gives up.

One poll is not enough, because the master may still place the VM on another node.
"""
OBSTACLES_MOST = 3
"""The maximum number of blocked VMs that `drain` lists, with reasons, in its progress line."""
UNBEGUN = 40
"""Number of polls to wait for a move to begin. After that, the move counts as failed."""


class Vm:
    """Watches one VM. `before` is the VM's state before the request."""

    def __init__(self, before: answers.Vm, names: dict[int, str]) -> None:
        self.before, self.names, self.name = before, names, before["name"]
        self.given_up = 0

    def __call__(self, daemon: Client) -> Seen:
        vm = session.find_vm(daemon, self.name)
        if vm is None:
            return Seen(f"{self.name} is not managed any more", 1)
        return self.judge(vm) or Seen(vm_text.standing(vm, self.names))

    def judge(self, vm: answers.Vm) -> Seen | None:
        """Return the result if the operation has ended, else None."""
        raise NotImplementedError

    def hopeless(self, vm: answers.Vm) -> Seen | None:
        """Return a failure result if the VM is not going to run, else None.

        That is the case if the VM is frozen, or if its node has stopped trying to start it. Start attempts from before our
        request are ignored. They are recognized by the VM's generation (a start counter), which is then not higher than in
        `before`.
        """
        anew = vm["generation"] > self.before["generation"]
        self.given_up = self.given_up + 1 if vm["why"] in ("given-up", "disks") and anew else 0
        if vm["frozen"] or self.given_up >= SURE:
            return Seen(vm_text.standing(vm, self.names), 1)
        return None

    def runs(self, vm: answers.Vm, status: int = 0) -> Seen:
        return Seen(f"{self.name} runs on {vm_text.called(self.names, vm['node'])}", status)


class Starting(Vm):
    """Waits until the VM runs."""

    def judge(self, vm: answers.Vm) -> Seen | None:
        if vm["on"] and vm["to"] is None and vm["state"] == "running":
            return self.runs(vm)
        return self.hopeless(vm)


class Stopping(Vm):
    """Waits until the VM is marked as off and no node has an instance of it."""

    def judge(self, vm: answers.Vm) -> Seen | None:
        if not vm["on"] and not vm["instances"]:
            return Seen(f"{self.name} is off", 0)
        return None


class Moving(Vm):
    """Waits until the VM runs on the other node, or the move has failed."""

    def __init__(self, before: answers.Vm, names: dict[int, str], target: int) -> None:
        super().__init__(before, names)
        self.target, self.begun, self.looks, self.stuck = target, False, 0, ""

    def judge(self, vm: answers.Vm) -> Seen | None:
        self.looks += 1
        self.stuck = next((each["stuck"] for each in vm["instances"] if each["stuck"]), self.stuck)
        if vm["to"] is not None:
            self.begun = True
            return None
        if not vm["on"]:
            return Seen(f"{self.name} was shut down meanwhile", 1)
        if vm["node"] == self.before["node"]:
            if self.begun or self.looks > UNBEGUN:
                why = self.stuck or "the master's log says why"
                return Seen(f"{self.name} was not moved from {vm_text.called(self.names, vm['node'])}: {why}", 1)
            return None
        if vm["state"] == "running":
            return self.runs(vm, 0 if vm["node"] == self.target else 1)
        return self.hopeless(vm)


class Draining:
    """Waits until all VMs that should be running have left the node, or until the remaining VMs cannot be moved."""

    def __init__(self, node: int, names: dict[int, str], total: int) -> None:
        self.node, self.name, self.names, self.total = node, vm_text.called(names, node), names, total
        self.stuck = 0
        self.moving: set[str] = set()
        self.moves = Counter[str]()
        self.failed: dict[str, str] = {}

    def __call__(self, daemon: Client) -> Seen:
        answer = session.vms(daemon, node=self.node)
        carrier = next((each for each in answer["nodes"] if each["id"] == self.node), None)
        if carrier is None or not carrier["here"]:
            return Seen(f"{self.name} is no longer a member", 1)
        if carrier["maintenance"] is None:
            return Seen(f"{self.name} is not in maintenance yet")
        left = [vm for vm in answer["vms"] if vm["on"]]
        if not left:
            off = len(answer["vms"])
            rest = f"; {vm_text.count(off)} marked as off {'stays' if off == 1 else 'stay'} there" if off else ""
            return Seen(f"{self.name} is in maintenance, and no VM runs there{rest}", 0)
        return self._progress(daemon, left)

    def _progress(self, daemon: Client, left: list[answers.Vm]) -> Seen:
        """Report which VMs are moving and which are blocked. Give up if all VMs are blocked in `SURE` consecutive polls."""
        line = f"{len(left)} of {vm_text.count(max(self.total, len(left)))} left on {self.name}"
        moving = [f"{vm['name']} to {vm_text.called(self.names, vm['to'])}" for vm in left if vm["to"] is not None]
        failed = self._failures(left)
        if moving:
            self.stuck = 0
            return Seen(f"{line}; moving: {', '.join(moving)}")
        stays = self._stays(daemon)
        hopeless = all(vm["name"] in stays or self.moves[vm["name"]] >= MOVES_MOST for vm in left)
        self.stuck = self.stuck + 1 if hopeless else 0
        line += "".join(f"; {name}: {why}" for name, why in [*(failed | stays).items()][:OBSTACLES_MOST])
        return Seen(f"{line}; the cluster will retry", 1) if self.stuck >= SURE else Seen(line)

    def _failures(self, left: list[answers.Vm]) -> dict[str, str]:
        """Count newly started moves, and return the last error of each remaining VM, by name.

        The errors are cached here, because a node stops reporting an error when the move ends.
        """
        moving = {vm["name"] for vm in left if vm["to"] is not None}
        self.moves.update(moving - self.moving)
        self.moving = moving
        troubles = [(vm["name"], each) for vm in left for each in vm["troubles"] if each["node"] == self.node]
        self.failed |= {name: each["why"] or "it does not stay running" for name, each in troubles}
        return {vm["name"]: self.failed[vm["name"]] for vm in left if vm["name"] in self.failed}

    def _stays(self, daemon: Client) -> dict[str, str]:
        """Return {VM name: reason} for the VMs that cannot leave the node in the cluster's current state."""
        planned = session.plan(daemon, drain=self.node)
        why = {each["vm"]: vm_text.refusals(each["refusals"]) for each in planned["owed"]}
        return why | {each["vm"]: f"frozen: it {each['why']}" for each in planned["frozen"]}
