"""This module finds the daemon process of each node. Any process with access to corosync may join the daemons' group.

CPG reports processes, but the rest of the core deals with nodes. The daemon of a node is the process that sent the last Hello.
A Hello contains its process id, so a copy that another process sends does not count. On this node, the daemon is this process.

- Only messages of daemons count, with two exceptions. `Vacated` (a daemon ended permanently) counts from the process that it
  names. While a node's daemon is unknown, anything that its processes send shows that it is not silent.
- `Committed` and `Absent` decide how the next view is formed. If a process sends them before its Hello, they are kept until the
  Hello shows that it is the daemon. An `Absent` is dropped if its node sends a Hello later. The other members of the former
  view have already applied these messages, and all members of the next view must agree on files and members.
- A node is in the group while any of its processes is. Exception: the daemon has left, and all remaining processes were already
  there when it sent its Hello. The exception ends when any process joins: a new member cannot distinguish them from a daemon
  that has not sent its Hello, and all must agree on the group. A round waits for them as for a silent daemon.
- A new member knows a daemon only from a Hello after its own join. So the exception needs a Hello since the last join. Without
  one, the leave of any process of that node is a group change for all members, because it may be the daemon's.
- If another process leaves beside a known daemon, nothing is reported. A killed daemon may leave after the next daemon has
  joined. So while a node has a new process beside its daemon, the others report in their Hellos that this daemon may be
  restarting.

This state changes only through CPG's events, in delivery order. Events without process ids (old scenarios) pass unchanged."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from corolistener.core.protocol.events import BadMessage, CorosyncLost, Delivered, Departure, Event, GroupChanged, Speaking
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Absent, Committed, Hello, Vacated
from corolistener.core.protocol.outbox import Out
from corolistener.ids import NodeId

NOBODY: frozenset[int] = frozenset()


@dataclass(slots=True)
class Processes:
    """The processes of each node in the group, and which of them is the daemon. `pid`: this process, on node `me` (0: unknown).
    `here`: each node's processes in the group. `said`: the process that sent each node's last Hello. `beside`: the node's other
    processes at that time. `gone`: nodes with only such processes left. `known`: nodes whose daemon has sent a Hello since any
    process joined. All members know these daemons, and that no process of these nodes joined later."""

    me: NodeId
    pid: int = 0
    here: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    said: dict[NodeId, int] = field(default_factory=dict)
    beside: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    gone: set[NodeId] = field(default_factory=set)
    known: set[NodeId] = field(default_factory=set)
    early: dict[tuple[NodeId, int], dict[NodeId | None, Event]] = field(default_factory=dict)
    """Messages by node and process, while the node's daemon has sent no Hello in this group.
    They are the last `Committed` (key None) and the last `Absent` about each node."""

    def sift(self, event: Event, out: Out) -> tuple[Event, ...]:
        """Translate an event about processes into events about nodes. Return no events if the process is not a daemon."""
        match event:
            case GroupChanged(members, processes=processes):
                return (event,) if members and not processes else self._changed(event)
            case Delivered(sender, Hello() as hello, pid) if pid and hello.pid in (0, pid):
                return self._hello(event, sender, hello, pid, out) if sender != self.me or pid == self.pid else ()
            case Delivered(sender, Committed(), pid) if pid and self._daemon(sender) is None:
                self.early.setdefault((sender, pid), {})[None] = event
                return ()
            case Delivered(sender, Absent(node=node), pid) if pid and self._daemon(sender) is None:
                self.early.setdefault((sender, pid), {})[node] = event
                return ()
            case Delivered(sender, message, pid) if pid:
                named = isinstance(message, Vacated) and message.pid in (0, pid)
                return (event,) if named or self._daemon(sender) == pid else ()
            case BadMessage(sender, _, pid) | Speaking(sender, pid) if pid:
                return (event,) if self._daemon(sender) in (None, pid) else ()
            case CorosyncLost():
                for kept in (self.here, self.said, self.beside, self.gone, self.known, self.early):
                    kept.clear()
            case _:
                pass
        return (event,)

    @property
    def newcomers(self) -> set[NodeId]:
        """Nodes on which a process has joined since their daemon's Hello. That process may be the next daemon."""
        found = set()
        for node, pid in self.said.items():
            if len(there := self.here.get(node, NOBODY)) > 1 and there - {pid} - self.beside[node]:
                found.add(node)
        return found

    def _daemon(self, node: NodeId) -> int | None:
        return self.pid if node == self.me and self.pid else self.said.get(node)

    def _changed(self, event: GroupChanged) -> tuple[Event, ...]:
        before, self.here = self.here, _by_node(event.processes)
        lost: dict[NodeId, Departure] = {}
        for node, why in event.left:
            there = self.here.get(node, NOBODY)
            if there and self._daemon(node) not in before.get(node, NOBODY) - there:
                continue  # this process was not the daemon
            lost[node] = why
            self.said.pop(node, None)
            if node in self.known:
                self.gone.add(node)
        joined = tuple(sorted(set(event.joined)))
        if not joined and not lost and all(node in self.known for node, _ in event.left):
            return ()
        if joined:
            self.gone.clear()
            self.known.clear()
        self.gone &= set(self.here)
        self.early.clear()  # a daemon that sends its Hello after this change knows these messages
        return (GroupChanged(self._members, joined, tuple(lost.items())),)

    @property
    def _members(self) -> tuple[NodeId, ...]:
        return tuple(sorted(set(self.here) - self.gone))

    def _hello(self, event: Event, node: NodeId, hello: Hello, pid: int, out: Out) -> tuple[Event, ...]:
        if hello.members == self._members:  # otherwise the Hello is not valid
            for each in self.early.values():
                each.pop(node, None)
        early = self.early.pop((node, pid), {})
        return (*self._spoke(node, pid, out), *early.values(), event)

    def _spoke(self, node: NodeId, pid: int, out: Out) -> tuple[Event, ...]:
        """Record the process as its node's daemon. Return a group change if the node was in `gone`."""
        others = self.here.get(node, NOBODY) - {pid}
        for other in sorted(others - self.beside.get(node, NOBODY)):
            out.note(NoteCode.SECOND_PROCESS, node=node, pid=other, daemon=pid)
        self.said[node], self.beside[node] = pid, others
        self.known.add(node)
        if node not in self.gone:
            return ()
        self.gone.discard(node)
        return (GroupChanged(self._members, (node,)),)


def _by_node(processes: Iterable[tuple[NodeId, int]]) -> dict[NodeId, frozenset[int]]:
    found: dict[NodeId, set[int]] = {}
    for node, pid in processes:
        found.setdefault(node, set()).add(pid)
    return {node: frozenset(pids) for node, pids in found.items()}
