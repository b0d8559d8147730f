"""Connects the lists of unprotected VMs (history/unprotected) to libvirt, corosync and the state directory."""

import asyncio
from collections.abc import Callable, Sequence

import msgspec

from corolistener.core.protocol import unmanaged
from corolistener.corosync import cpg
from corolistener.daemon.control.sessions import Sessions
from corolistener.daemon.node.node import Node
from corolistener.daemon.programs.unprotected_requests import UnprotectedRequests
from corolistener.daemon.ring.side_group import SideGroup
from corolistener.effects.store.last_words import WordsFile, read_words_file
from corolistener.history.unprotected import HostLists
from corolistener.wire import unprotected
from corolistener.wire.unprotected import CRASH, RUNNING, WITH_HOST, Dismissal, Domain, Message

MEMORY = "unprotected-vms"
"""The file in the state directory."""
SETTLE_S = 0.2
"""The pause before a change is read, so that a burst costs one message."""
AWAIT_S = 1.0
"""The interval at which a host that has left the group is looked at, until it is back or gone."""
CLOSE_S = 0.1


def _read_stored_messages(directory: str) -> list[Message]:
    try:
        stored: list[Message] = msgspec.convert(read_words_file(directory, MEMORY)[0].get(MEMORY, []), list[Message])
    except msgspec.ValidationError:
        return []
    return stored


class UnprotectedVms:
    """Keeps `lists` current while `run` runs."""

    def __init__(self, node: Node, sessions: Sessions) -> None:
        self._node = node
        self.lists = HostLists(node.config.me, node.config.boot, _read_stored_messages(node.settings.paths.state))
        self._group = SideGroup(unprotected.GROUP, self._on_group_event)
        self._requests = UnprotectedRequests(node, self.lists, self._publish_dismissal)
        self._awaited: set[int] = set()
        """The hosts that have left the group, and are not known to be gone."""
        self._changed = asyncio.Event()
        self.on_own_list: Callable[[Sequence[Domain]], None] = lambda vms: None
        if node.vms.hypervisor is not None:
            node.vms.hypervisor.on_vms_changed = self._changed.set
        sessions.register_verbs(self._requests)

    def _publish_dismissal(self, dismissal: Dismissal) -> None:
        self._group.send(unprotected.encode(dismissal))
        self._changed.set()

    async def run(self) -> None:
        """Keep the lists current and stored, until cancelled."""
        node = self._node
        file = WordsFile(node.settings.paths.state, lambda why: node.log.say("last-words-not-written", why=why), MEMORY)
        stored_turn = self.lists.turn
        self._changed.set()
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._group.run())
                while True:
                    if not self._awaited:
                        await self._changed.wait()
                    await asyncio.sleep(AWAIT_S if self._awaited else SETTLE_S)
                    self._changed.clear()
                    self._update_own_list()
                    self._log_vms_of_gone_hosts()
                    self.lists.forget_removed_hosts(self._requests.hosts().listed)
                    if stored_turn != self.lists.turn:
                        stored_turn = self.lists.turn
                        file.write_in_background({MEMORY: msgspec.to_builtins(self.lists.messages())})
        finally:
            file.close(CLOSE_S)

    def _update_own_list(self) -> None:
        me = self._node.config.me
        hypervisor = self._node.vms.hypervisor
        seen = [] if hypervisor is None else hypervisor.vms_outside_ledger()
        old = self.lists.list_of(me)
        if seen is None or (new := self.lists.update_own_list(seen)) is None:
            return
        self.on_own_list(new.vms)
        self._group.send(unprotected.encode(new))
        were_down = {vm.uuid for vm in old.vms if vm.down} if old is not None else set()
        for vm in new.vms:
            if vm.uuid in were_down or self._node.core.is_uuid_in_ledger(vm.uuid):
                continue
            if vm.down == WITH_HOST:
                self._node.log.say("vm-left-behind", vm=vm.name, node=me, why=unmanaged.describe_reason(vm.why))
            elif vm.down == CRASH:
                self._node.log.say("vm-stays-down", vm=vm.name, node=me, why=unmanaged.describe_reason(vm.why))

    def _log_vms_of_gone_hosts(self) -> None:
        hosts = self._requests.hosts()
        gone = self._awaited.intersection(hosts.gone)
        self._awaited = self._awaited.intersection(hosts.listed) - gone
        for row in self._requests.rows(hosts) if gone else ():
            if row["node"] in gone and row["down"] and row["state"] in (RUNNING, unprotected.PAUSED):
                self._node.log.say(
                    "vm-left-behind", vm=row["name"], node=row["node"], why=unmanaged.describe_reason(row["why"])
                )

    def _on_group_event(self, value: cpg.Value) -> None:
        if isinstance(value, cpg.GroupChanged):
            self._on_members_changed({each.node for each in value.members}, bool(value.joined))
        elif isinstance(value, cpg.Delivered) and (message := unprotected.decode(value.message)) is not None:
            self.lists.on_message(value.node, message, self._requests.members)
        self._changed.set()

    def _on_members_changed(self, members: set[int], has_newcomer: bool) -> None:
        me = self._node.config.me
        left = filter(None, map(self.lists.list_of, self._requests.members - members - {me}))
        self._awaited.update(each.node for each in left if any(vm.is_active for vm in each.vms))
        self._awaited -= members
        self._requests.members = members
        self.lists.turn += 1
        for message in self.lists.messages() if has_newcomer else ():
            if isinstance(message, Dismissal) or message.node not in members - {me}:
                self._group.send(unprotected.encode(message))
