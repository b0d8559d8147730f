"""Answers the requests about the VMs that are not in the ledger (history/unprotected)."""

from collections.abc import Callable

from corolistener.answers.vms import UnprotectedRow, UnprotectedRows
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.errors import RequestRefused
from corolistener.history.unprotected import HostLists, Hosts
from corolistener.wire.control.fields import Vm
from corolistener.wire.control.frames import CLIENT
from corolistener.wire.unprotected import RUNNING, Dismissal

ROWS_MOST = 1500
"""An answer must fit into a frame."""


class UnprotectedRequests:
    """`members`: the nodes whose daemons send lists. `publish` passes a dismissal on to them."""

    def __init__(self, node: Node, lists: HostLists, publish: Callable[[Dismissal], None]) -> None:
        self._node = node
        self._lists = lists
        self._publish = publish
        self.members: set[int] = set()

    @verb("unprotected-vms", CLIENT, cached=True)
    async def _handle_unprotected_vms(self, request: Request) -> UnprotectedRows:
        """List the VMs of all hosts that are not in `vms`, whether they run or not: at most 1,500."""
        hosts = self.hosts()
        rows = self.rows(hosts)
        lists = {int(node): self._lists.list_of(node) for node in self._node.core.hosts_of_vms()}
        if len(rows) > ROWS_MOST:
            rows.sort(key=lambda row: not row["down"])
        return {
            "vms": rows[:ROWS_MOST],
            "omitted": sum(each.omitted for each in lists.values() if each) + len(rows[ROWS_MOST:]),
            "unlisted": [node for node, found in lists.items() if found is None],
            "outdated": [node for node, found in lists.items() if found is not None and node not in hosts.current],
        }

    @verb("vm-dismiss")
    async def _handle_vm_dismiss(self, request: Request, vm: Vm) -> None:
        """Accept that the unprotected `vm` stays down. It is no problem any more, and nothing is done to it."""
        rows = [row for row in self.rows(self.hosts()) if row["name"] == vm and row["down"]]
        if not rows:
            why = f"no unprotected VM named {vm!r} is down with its host or has crashed; see `corolistener vm list`"
            raise RequestRefused("unknown-vm", why)
        for dismissal in [each for row in rows for each in self._lists.dismissals_for(row)]:
            self._lists.on_message(self._node.config.me, dismissal, self.members)
            self._publish(dismissal)

    def hosts(self) -> Hosts:
        core = self._node.core
        listed = [each.id for each in core.config_file_states().nodes]
        return Hosts(listed, self.members.intersection(core.nodes_with_known_vms()), core.nodes_out_of_ring())

    def rows(self, hosts: Hosts) -> list[UnprotectedRow]:
        """Return the rows. A member of 0.8.0 sends no list, but its inventory names VMs that run."""
        core = self._node.core
        silent = set(core.nodes_with_known_vms()) - self.members
        rows = self._lists.rows(hosts, core.is_uuid_in_ledger)
        listed = {(row["node"], row["name"]) for row in rows}
        for each in core.unprotected_vms() if silent else ():
            node = each["node"]
            named = [vm for vm in each["vms"] if node in silent and (node, vm["name"]) not in listed]
            for vm in named:
                rows.append({**vm, "uuid": "", "node": node, "state": RUNNING, "current": True, "down": "", "memory_mib": 0})
        return rows
