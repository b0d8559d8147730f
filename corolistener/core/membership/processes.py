"""This module finds the daemon process of each node. Any process with access to corosync may join the daemons' group.

Safety rule 23, one daemon for a node: Only the process that sent a node's last Hello is its daemon. The exit of another process
does not remove the node, and a farewell that it replays is no proof.

CPG reports processes, but the rest of the core deals with nodes. The daemon of a node is the process that sent the node's last
Hello. A Hello contains the daemon's process id, so a Hello that another process replays is ignored. On this node, the daemon is
this process.

- A process is *too old* if its heartbeat or Hello names too low a level. Only its Hellos are passed on (safety rule 57).
- Only messages of daemons are accepted, with two exceptions. `DutiesReleased` (a daemon stopped permanently) is accepted from
  the process whose id it contains. While a node's daemon is unknown, invalid messages and parts of long messages from any of
  the node's processes are passed on, because they show that the node is not silent.
- `Committed` and `Absent` affect how the next view is formed. If a process sends these messages before its Hello, they are
  buffered until the Hello identifies the process as the daemon. These messages must not be lost, because the other members of
  the former view have already applied them. All members of the next view must agree on files and members. A buffered `Absent`
  is dropped if the absent node sends a Hello later.
- A node is in the group while any of its processes is in the group. Exception: the daemon has left, and all remaining processes
  had joined before the daemon's Hello. The exception ends when any process joins, because all members must agree on the group.
  A new member cannot distinguish the remaining processes from a daemon whose Hello is still to come. View formation then treats
  the node like a node with a silent daemon.
- A new member can identify a daemon only by a Hello that is delivered after the member joined. So the exception applies only if
  the daemon has sent a Hello since the last join. Otherwise, all members report a group change when any process of that node
  leaves, because that process could be the daemon.
- If a node's daemon is known and a different process of the node leaves, no event is reported.
- A killed daemon can leave the group after its successor has joined. So while a node has a new process in addition to its
  daemon, the other members list the node as restarting in their Hellos.

This state changes only through CPG's events, in delivery order. Events without process ids (old scenarios) pass unchanged.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from corolistener.core.model.levels import OLDEST_MEMBER
from corolistener.core.protocol.events import BadMessage, CorosyncLost, Delivered, Departure, Event, GroupChanged, Speaking
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Absent, Committed, DutiesReleased, Heartbeat, Hello
from corolistener.core.protocol.outbox import Out
from corolistener.ids import NodeId

NO_PIDS: frozenset[int] = frozenset()


@dataclass(slots=True)
class Processes:
    """Tracks the processes of each node in the group, and which process is the node's daemon.

    - `me`, `pid`: this node's id and this process's id. `pid` is 0 if unknown.
    - `lowest_level`: the lowest protocol level that this daemon accepts of a member.
    - `here`: each node's processes in the group.
    - `said`: the process that sent each node's last Hello.
    - `beside`: each node's other processes at the time of that Hello.
    - `gone`: the nodes whose daemon has left, so that only processes in `beside` remain.
    - `known`: the nodes whose daemon has sent a Hello since the last join of any process. All members have identified these
      daemons, and agree that no process of these nodes joined later.
    """

    me: NodeId
    pid: int = 0
    lowest_level: int = OLDEST_MEMBER
    here: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    said: dict[NodeId, int] = field(default_factory=dict)
    beside: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    gone: set[NodeId] = field(default_factory=set)
    known: set[NodeId] = field(default_factory=set)
    early: dict[tuple[NodeId, int], dict[NodeId | None, Event]] = field(default_factory=dict)
    """Messages that a process sent before its Hello in this group. There is one buffer for each (node id, process id).

    A buffer maps None to the last `Committed` message, and a node id to the last `Absent` message about that node.
    """
    old_levels: dict[tuple[NodeId, int], int] = field(default_factory=dict)
    """The protocol level of each process in the group that is too old, by node id and process id."""

    def to_node_events(self, event: Event, out: Out) -> tuple[Event, ...]:
        """Translate an event about processes into events about nodes. Return no events if the process is not a daemon."""
        match event:
            case GroupChanged(members, processes=processes):
                return (event,) if members and not processes else self._apply_group_change(event)
            case Delivered() if event.pid:
                return self._filter_message(event, out)
            case BadMessage(sender, _, pid) | Speaking(sender, pid) if pid:
                return (event,) if self._daemon_pid(sender) in (None, pid) else ()
            case CorosyncLost():
                for kept in (self.here, self.said, self.beside, self.gone, self.known, self.early, self.old_levels):
                    kept.clear()
            case _:
                pass
        return (event,)

    def _filter_message(self, event: Delivered, out: Out) -> tuple[Event, ...]:
        """Accept, buffer or drop a message, depending on whether the sending process is its node's daemon."""
        sender = event.sender
        pid = event.pid
        if isinstance(event.message, Heartbeat | Hello) and event.message.protocol < self.lowest_level:
            self.old_levels[sender, pid] = event.message.protocol
            self.early.pop((sender, pid), None)
        match event.message:
            case Hello() as hello if hello.pid in (0, pid):
                return self._on_hello(event, sender, hello, pid, out) if sender != self.me or pid == self.pid else ()
            case _ if (sender, pid) in self.old_levels:
                return ()
            case Committed() if self._daemon_pid(sender) is None:
                self.early.setdefault((sender, pid), {})[None] = event
                return ()
            case Absent(node=node) if self._daemon_pid(sender) is None:
                self.early.setdefault((sender, pid), {})[node] = event
                return ()
            case message:
                named = isinstance(message, DutiesReleased) and message.pid in (0, pid)
                return (event,) if named or self._daemon_pid(sender) == pid else ()

    @property
    def too_old(self) -> dict[NodeId, int]:
        """The nodes whose daemon is too old to be a member, each with its protocol level."""
        return {node: level for (node, pid), level in self.old_levels.items() if self._daemon_pid(node) in (None, pid)}

    @property
    def newcomers(self) -> set[NodeId]:
        """Nodes on which a process has joined since their daemon's Hello. That process may be a restarted daemon."""
        found = set()
        for node, pid in self.said.items():
            if len(there := self.here.get(node, NO_PIDS)) > 1 and there - {pid} - self.beside[node]:
                found.add(node)
        return found

    def _daemon_pid(self, node: NodeId) -> int | None:
        return self.pid if node == self.me and self.pid else self.said.get(node)

    def _apply_group_change(self, event: GroupChanged) -> tuple[Event, ...]:
        before, self.here = self.here, _pids_by_node(event.processes)
        self.old_levels = {process: level for process, level in self.old_levels.items() if process in event.processes}
        lost: dict[NodeId, Departure] = {}
        for node, why in event.left:
            there = self.here.get(node, NO_PIDS)
            if there and self._daemon_pid(node) not in before.get(node, NO_PIDS) - there:
                continue  # the process that left was not the daemon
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
        self.early.clear()  # no longer needed: each sender's next Hello reports the state that results from these messages
        return (GroupChanged(self._members, joined, tuple(lost.items())),)

    @property
    def _members(self) -> tuple[NodeId, ...]:
        return tuple(sorted(set(self.here) - self.gone))

    def _on_hello(self, event: Event, node: NodeId, hello: Hello, pid: int, out: Out) -> tuple[Event, ...]:
        if hello.members == self._members:  # a Hello is valid only if it names the current group
            for each in self.early.values():
                each.pop(node, None)
        early = self.early.pop((node, pid), {})
        return (*self._record_daemon(node, pid, out), *early.values(), event)

    def _record_daemon(self, node: NodeId, pid: int, out: Out) -> tuple[Event, ...]:
        """Record the process as its node's daemon. If the node had left the group, return an event for its return."""
        others = self.here.get(node, NO_PIDS) - {pid}
        for other in sorted(others - self.beside.get(node, NO_PIDS)):
            out.log(NoteCode.SECOND_PROCESS, node=node, pid=other, daemon=pid)
        self.said[node] = pid
        self.beside[node] = others
        self.known.add(node)
        if node not in self.gone:
            return ()
        self.gone.discard(node)
        return (GroupChanged(self._members, (node,)),)


def _pids_by_node(processes: Iterable[tuple[NodeId, int]]) -> dict[NodeId, frozenset[int]]:
    found: dict[NodeId, set[int]] = {}
    for node, pid in processes:
        found.setdefault(node, set()).add(pid)
    return {node: frozenset(pids) for node, pids in found.items()}
