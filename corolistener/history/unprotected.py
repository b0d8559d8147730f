"""The VMs that are not in the ledger, as each host has last listed them. Nothing here starts or stops a VM.

Each host is the authority for its own list, and marks the VMs that have gone down with it or have crashed. The members keep the
list of an absent host, and pass it on to daemons that join. So every member gives the same answer.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from corolistener.answers.vms import UnprotectedRow
from corolistener.wire.unprotected import CRASH, RUNNING, VMS_MOST, WITH_HOST, Dismissal, Domain, HostList, Message


class Hosts(NamedTuple):
    """What is known about the hosts of the nodelist.

    - `listed`: all of them.
    - `current`: those whose lists are current.
    - `gone`: those that have left the ring of a quorum. The others may still run their VMs.
    """

    listed: Collection[int]
    current: Collection[int]
    gone: Collection[int]


class HostLists:
    """The lists of all hosts, and the dismissals that still concern one of their VMs. `turn` grows with each change."""

    def __init__(self, me: int, boot: str, stored: Iterable[Message]) -> None:
        self._me = me
        self._boot = boot
        self._lists: dict[int, HostList] = {}
        self._dismissals: set[Dismissal] = set()
        self.turn = 0
        for each in stored:
            if isinstance(each, HostList):
                self._lists[each.node] = each
            else:
                self._dismissals.add(each)

    def messages(self) -> list[Message]:
        """Return everything, for the state directory and for daemons that join. A host learns of a dismissal first."""
        return [*self._dismissals, *self._lists.values()]

    def list_of(self, node: int) -> HostList | None:
        return self._lists.get(node)

    def on_message(self, sender: int, message: Message, members: Collection[int]) -> None:
        """Take a member's message. A list that is passed on counts only for an absent host, and only if it is newer."""
        if isinstance(message, Dismissal):
            self._dismissals.add(message)
            self.turn += 1
            return
        if message.node == self._me:
            return
        old = self._lists.get(message.node)
        is_newer = old is None or old.number < message.number
        if sender == message.node or (is_newer and message.node not in members):
            self._replace_list(message)

    def update_own_list(self, seen: Iterable[Domain]) -> HostList | None:
        """Take the VMs of this host's libvirt, and return the new list if it has changed.

        A VM in `seen` has `down` if libvirt says that it has failed. That is a crash only if the VM ran.
        """
        old = self._lists.get(self._me) or HostList(self._me, "", 0, ())
        before = {each.uuid: each for each in old.vms}
        numbered = [replace(each, run=self._run_number(each, before.get(each.uuid), old.boot)) for each in seen]
        marked = [self._with_down_mark(each, before.get(each.uuid), old.boot) for each in numbered]
        marked.sort(key=lambda each: (not each.down, not each.is_active, each.name))
        new = HostList(self._me, self._boot, old.number, tuple(marked[:VMS_MOST]), len(marked[VMS_MOST:]))
        if new == old:
            return None
        new = replace(new, number=old.number + 1)
        self._replace_list(new)
        return new

    def _run_number(self, vm: Domain, before: Domain | None, boot_before: str) -> int:
        """A paused instance gets no new number, because it may be the target of a migration that fails."""
        has_been_running = before is not None and before.state == RUNNING and boot_before == self._boot
        if vm.state != RUNNING or has_been_running:
            return 0 if before is None else before.run
        known = (each.run for host in self._lists.values() for each in host.vms if each.uuid == vm.uuid)
        return max(known, default=0) + 1

    def _with_down_mark(self, vm: Domain, before: Domain | None, boot_before: str) -> Domain:
        if vm.is_active or before is None:
            return replace(vm, down="")
        if not before.is_active:
            vm = replace(vm, down=before.down, down_in=before.down_in)
        elif boot_before != self._boot:
            vm = replace(vm, down=WITH_HOST, down_in=boot_before)
        elif vm.down == CRASH:
            vm = replace(vm, down_in=self._boot)
        if Dismissal(vm.uuid, vm.down_in) in self._dismissals:
            return replace(vm, down="", down_in="")
        return vm

    def _replace_list(self, new: HostList) -> None:
        """A dismissal ends when the VM's host has dropped the mark, so that it cannot hide the VM's next crash."""
        old = self._lists.get(new.node)
        if old is not None:
            self._dismissals -= set(_possible_dismissals(old)) - set(_possible_dismissals(new))
        self._lists[new.node] = new
        self.turn += 1

    def forget_removed_hosts(self, listed: Collection[int]) -> None:
        """A new host may get the id of a removed one."""
        for node in self._lists.keys() - {self._me, *listed}:
            self._replace_list(HostList(node, "", 0, ()))
            del self._lists[node]

    def dismissals_for(self, row: UnprotectedRow) -> list[Dismissal]:
        return [each for each in _possible_dismissals(self._lists[row["node"]]) if each.uuid == row["uuid"]]

    def rows(self, hosts: Hosts, is_in_ledger: Callable[[str], bool]) -> list[UnprotectedRow]:
        """Return each VM once, sorted by name. Of several definitions of a VM, the one that runs or has run last counts."""
        lists = [self._lists[node] for node in sorted(self._lists) if node in hosts.listed]
        found = [(vm.run, self._describe(vm, each, hosts)) for each in lists for vm in each.vms if not is_in_ledger(vm.uuid)]
        found.sort(key=lambda each: _precedence(*each))
        rows = []
        seen = set()
        for _, row in found:
            if row["uuid"] not in seen or _is_running_now(row):
                rows.append(row)
            seen.add(row["uuid"])
        return sorted(rows, key=lambda row: (row["name"], row["node"]))

    def _describe(self, vm: Domain, owner: HostList, hosts: Hosts) -> UnprotectedRow:
        state = vm.state
        down = vm.down
        if vm.is_active and owner.node in hosts.gone:
            down = WITH_HOST
        if down and Dismissal(vm.uuid, vm.down_in or owner.boot) in self._dismissals:
            down = ""
            state = "off" if vm.is_active else state
        return {
            "name": vm.name,
            "uuid": vm.uuid,
            "node": owner.node,
            "state": state,
            "current": owner.node in hosts.current,
            "down": down,
            "why": vm.why,
            "memory_mib": vm.memory_mib,
        }


def _possible_dismissals(found: HostList) -> Iterator[Dismissal]:
    """Yield a dismissal for each VM that is down, or that would be down without its host."""
    for vm in found.vms:
        if vm.down or vm.is_active:
            yield Dismissal(vm.uuid, vm.down_in or found.boot)


def _precedence(run: int, row: UnprotectedRow) -> tuple[int, ...]:
    return not _is_running_now(row), -run, not row["down"], row["state"] == "off", not row["current"]


def _is_running_now(row: UnprotectedRow) -> bool:
    return row["current"] and row["state"] in ("running", "paused")
