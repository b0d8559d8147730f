"""Connects corosync to the event loop: corosync's callbacks become events, and the core's messages go to the CPG group.

If the connection is lost, the core gets an event at once, and this module reconnects with back-off. Dispatching never blocks.
It runs in the main thread, because cpg_dispatch needs a large stack. All other calls wait for corosync's answer, and can block
forever if corosync hangs. These calls run in other threads, so that this node can still release its resources when its lease
expires.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from corolistener.core.model.backoff import Backoff
from corolistener.core.model.view import NO_RING, RingId
from corolistener.core.protocol import events
from corolistener.core.protocol.actions import CancelWaitForAll, CastVote, KillNode, StartCorosync, StopCorosync, TellExpected
from corolistener.core.protocol.events import CorosyncReloaded, Outcome, Result
from corolistener.core.protocol.messages import Message
from corolistener.corosync import cfg, cmap, cpg, quorum, votequorum
from corolistener.corosync.errors import CsError, NotExist, TryAgain
from corolistener.corosync.handle import Handle
from corolistener.corosync.values import RingId as CorosyncRing
from corolistener.daemon.process.log import Log
from corolistener.daemon.ring import reloading
from corolistener.daemon.ring.sender import Sender
from corolistener.daemon.ring.synchronisation import Synchronisation
from corolistener.daemon.ring.voter import Voter
from corolistener.effects.keeper import groups
from corolistener.engine.transport import Heard, decode_delivery
from corolistener.errors import CorolistenerError, EffectError
from corolistener.host import systemd
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId

GROUP = groups.DAEMONS
ANNOUNCE_S = 0.5
RECONNECT = Backoff(first_ms=100, most_ms=5000)
ASK_S = 1.0
AGAIN_S = 0.01
RECOUNTS_S = (0.0, 0.1, 0.5, 2.0)
"""When the votes are read after a reload. votequorum applies the new file in a later message, and reports no change of
two_node or of the threshold."""
EVICTED = "corolistener: it was left behind, and cannot put its VMs in order"
TIMERS = ("runtime.config.totem.token", "runtime.config.totem.consensus")
RELOADING = "config.totemconfig_reload_in_progress"

Asked = KillNode | TellExpected | CancelWaitForAll | CastVote | StopCorosync | StartCorosync

_DEPARTURES = {
    cpg.Reason.LEAVE: events.Departure.LEAVE,
    cpg.Reason.NODEDOWN: events.Departure.NODEDOWN,
    cpg.Reason.PROCDOWN: events.Departure.PROCDOWN,
}


class Timers(NamedTuple):
    """corosync's own timeouts in ms. `device` is 0 without a quorum device."""

    token: int
    consensus: int
    device: int


class _Handles:
    """One connection to corosync, consisting of all library handles and the sender thread.

    The methods may block, so they are never called in the event loop's thread.
    """

    def __init__(self, failed: Callable[[Exception], None]) -> None:
        self._open: list[Handle] = []
        self._listed: set[int] = set()
        self.sender: Sender | None = None
        try:
            self.map = self._register_for_close(cmap.Cmap())
            self.votes = self._register_for_close(votequorum.VoteQuorum())
            self.quorum = self._register_for_close(quorum.Quorum())
            self.group = self._register_for_close(cpg.Cpg())
            self.marker = self._register_for_close(cpg.Cpg())
            self._me = self.group.local_nodeid()
            self._running = f"runtime.members.{self._me}.config_version"
            for key in (*TIMERS, self._running, RELOADING):
                self.map.track_add(key)
            found = self.read_timers()
            self.runs = self.read_running_config()
            self.found = found
            """corosync's timers and running configuration. Both are read before joining the CPG group, because the daemon needs
            them to handle the group's first messages."""
            self.votes.trackstart(current=False)
            self.quorum.trackstart()
            self.marker.join(groups.MARKER)
            self.group.join(GROUP)
        except BaseException:
            self.close()
            raise
        self.sender = Sender(self.group.mcast, failed, urgent=True)  # urgent, because this thread sends the heartbeats
        self.sender.start()

    def _register_for_close(self, handle: Any) -> Any:
        self._open.append(handle)
        return handle

    def close(self) -> None:
        if self.sender is not None:
            self.sender.stop()
        for handle in self._open:
            handle.close()
        self._open.clear()

    def leave_group(self) -> None:
        """Leave the group explicitly. A handle that is only closed counts as a process that has died. Raises CsError."""
        if self.sender is not None:
            self.sender.stop()
        self.group.leave()

    def read_timers(self) -> Timers:
        token, consensus = (int(self.map.get(key)) for key in TIMERS)
        try:
            self.map.get("quorum.device.model")
        except NotExist:
            return Timers(token, consensus, 0)
        try:
            return Timers(token, consensus, int(self.map.get("quorum.device.sync_timeout")))
        except NotExist:
            return Timers(token, consensus, 30_000)  # votequorum's default

    def read_running_config(self) -> events.CorosyncConfigVersion:
        """Return the config version, cluster name, node id and addresses that corosync uses on this node.

        Also remember the nodelist, so that `counted` asks only votequorum: it runs right when the next ring may begin.
        """
        me = self._me
        try:
            cluster = str(self.map.get("totem.cluster_name"))
        except NotExist:
            cluster = ""
        ids = {key: int(self.map.get(key)) for key in self.map.keys("nodelist.node.") if key.endswith(".nodeid")}
        self._listed = set(ids.values())
        keys = [key for key in ids if ids[key] == me]
        own = keys[0].removesuffix("nodeid") if keys else "nodelist.node.none."
        addresses = tuple(str(self.map.get(key)) for key in sorted(self.map.keys(own)) if key.endswith("_addr"))
        return events.CorosyncConfigVersion(int(self.map.get(self._running)), cluster, NodeId(me), addresses)

    def read_votes(self, nodes: Iterable[int]) -> events.VotesCounted:
        """Return the vote counts of the nodes in the nodelist and in `nodes`. Nodes without a votequorum record are skipped."""
        self.map.await_turn()  # during a synchronisation, the votes are partly those of the previous ring
        each: dict[NodeId, int] = {}
        info = None
        unserved = []
        for node in sorted(self._listed | set(nodes)):
            try:
                info = self.votes.getinfo(node)
            except NotExist:
                continue
            each[NodeId(node)] = info.votes
            if info.qdevice_votes and not info.flags & votequorum.Flag.QDEVICE_CAST_VOTE:
                unserved.append(NodeId(node))
        if info is None:
            return events.VotesCounted(0, (), 0)
        # Quorum device flags differ per node, and votequorum uses the flags of the local node (id 0).
        info = self.votes.getinfo(0)
        casting = bool(info.flags & votequorum.Flag.QDEVICE_CAST_VOTE)
        return events.VotesCounted(
            info.quorum,
            tuple(each.items()),
            info.highest_expected,
            info.qdevice_votes if casting else 0,
            bool(info.flags & votequorum.Flag.TWO_NODE),
            info.qdevice_votes if info.flags & votequorum.Flag.QDEVICE_REGISTERED else 0,
            self.votes.getinfo(0).expected_votes,
            tuple(unserved),
        )


class Membership:
    """Maintains the daemon's connection to corosync.

    - `post`: is called with a list of events, oldest first, and must handle them before returning.
    - `timers`: is called with corosync's timers after each connect and whenever the timers change.
    """

    def __init__(self, post: Callable[[list[Heard]], None], timers: Callable[[Timers], None], log: Log) -> None:
        self._post = post
        self._told_timers = timers
        self._log = log
        self._handles: _Handles | None = None
        self._watched: list[int] = []
        self._counted: events.VotesCounted | None = None
        self._ran: events.CorosyncConfigVersion | None = None
        self._count = asyncio.Event()
        self._time = asyncio.Event()
        self._gone = asyncio.Event()
        self._nodes: set[int] = set()
        self._ring = NO_RING
        self._quorate = self._device = False
        self._retired = False
        self.end_expected = False
        """This node has left the cluster and stops corosync, so the end of the connection is no fault."""
        self._connections = 0
        self._voter: Voter | None = None
        self._synchronisation = Synchronisation()

    async def keep_connected(self) -> None:
        """Keep the connection to corosync open until cancelled.

        After leave_group_for_good() has been called, this method only polls and reports the members of the CPG group.
        """
        Handle.turns = self._synchronisation.new_request_gate
        failures = 0
        told = ""
        while not self._retired:
            try:
                handles = await asyncio.to_thread(_Handles, self._new_failure_callback())
            except CsError as error:
                if str(error) != told:
                    told = str(error)
                    self._log.say("corosync-unreachable", why=told)
                failures += 1
                await asyncio.sleep(RECONNECT.delay_ms(failures) / 1000)
                continue
            failures = 0
            told = ""
            if self._retired:  # leave_group_for_good() was called during the connect
                await asyncio.to_thread(handles.close)
                break
            await self._serve_until_lost(handles)
        while True:
            self._post([events.GroupChanged(await asyncio.to_thread(_query_group_members), ())])
            await asyncio.sleep(ASK_S)

    def _new_failure_callback(self) -> Callable[[Exception], None]:
        """Return a thread-safe callback that closes the connection that is about to be opened.

        The sender thread of that connection calls the callback after an error.
        """
        loop = asyncio.get_running_loop()
        number = self._connections = self._connections + 1

        def report_failure(error: Exception) -> None:
            with contextlib.suppress(RuntimeError):  # the event loop is already closed
                loop.call_soon_threadsafe(self._on_sender_failed, number, error)

        return report_failure

    def _on_sender_failed(self, number: int, error: Exception) -> None:
        if number == self._connections and self._handles is not None:
            self._on_connection_lost(error)

    async def _serve_until_lost(self, handles: _Handles) -> None:
        self._log.say("corosync-connected", group=GROUP)
        self._handles = handles
        self._counted = None
        self._ran = None
        self._gone.clear()
        self._report_timers(handles.found)
        self._report_running_config(handles.runs)
        inquiring = asyncio.create_task(self._poll_votes_and_timers(handles))
        inquiring.add_done_callback(self._on_polling_ended)
        self._dispatch_when_readable(handles.group, self._on_cpg_events)
        self._dispatch_when_readable(handles.marker, lambda values: None)
        self._dispatch_when_readable(handles.quorum, self._on_quorum_events)
        self._dispatch_when_readable(handles.votes, self._on_votequorum_events)
        self._dispatch_when_readable(handles.map, self._on_cmap_events)
        self._time.set()
        self._count.set()
        try:
            await self._gone.wait()
        finally:
            self._handles = None
            self._stop_dispatching()
            self._synchronisation.reset()
            inquiring.cancel()
        self._post([events.CorosyncLost()])
        await asyncio.gather(inquiring, return_exceptions=True)
        await asyncio.to_thread(handles.close)

    def _dispatch_when_readable(self, handle: Handle, take: Callable[[list[Any]], None]) -> None:
        """Dispatch `handle` whenever it is readable. Also dispatch it now, because data may have arrived while connecting."""

        def on_readable() -> None:
            if self._gone.is_set():
                return
            try:
                if values := handle.dispatch():  # type: ignore[attr-defined]
                    take(values)
            except Exception as error:  # noqa: BLE001 - unreadable data is lost, so a new connection is needed
                self._on_connection_lost(error)

        descriptor = handle.fileno()
        self._watched.append(descriptor)
        loop = asyncio.get_running_loop()
        loop.add_reader(descriptor, on_readable)
        loop.call_soon(on_readable)

    def _stop_dispatching(self) -> None:
        loop = asyncio.get_running_loop()
        for descriptor in self._watched:
            loop.remove_reader(descriptor)
        self._watched.clear()

    def _on_connection_lost(self, error: Exception) -> None:
        if not self._gone.is_set():
            if not self.end_expected:
                self._log.say("corosync-disconnected", why=error)
            self._stop_dispatching()
            self._gone.set()

    def send(self, data: bytes, message: Message | None) -> bool:
        """Queue `data` for multicast; return False if the queue is full. While disconnected, drop `data` and return True."""
        if self._handles is None or self._handles.sender is None:
            return True
        return self._handles.sender.try_enqueue(data)

    def _on_cpg_events(self, values: list[Any]) -> None:
        found: list[Heard] = []
        for value in values:
            match value:
                case cpg.Delivered(_, node, pid, data):
                    found.append(decode_delivery(NodeId(node), data, pid))
                case cpg.GroupChanged(_, members, left, joined):
                    gone = tuple((NodeId(p.node), _DEPARTURES.get(p.reason, events.Departure.PROCDOWN)) for p in left)
                    there = tuple(sorted((NodeId(p.node), p.pid) for p in members))
                    nodes = _sorted_node_ids({p.node for p in members}), _sorted_node_ids({p.node for p in joined})
                    found.append(events.GroupChanged(*nodes, gone, there))
                case cpg.RingChanged(ring, nodes):
                    self._synchronisation.on_ring_announced(ring.seq)
                    found.append(events.RingChanged(_to_ring_id(ring), _sorted_node_ids(nodes), int(time.time())))
                case _:
                    pass
        self._post(found)

    def _on_cmap_events(self, values: list[Any]) -> None:
        self._time.set()
        if any(value.key == RELOADING for value in values):
            self._post([CorosyncReloaded()])
            for delay in RECOUNTS_S:
                asyncio.get_running_loop().call_later(delay, self._count.set)

    def _on_votequorum_events(self, values: list[Any]) -> None:
        for value in values:
            if isinstance(value, votequorum.NodelistChanged):
                self._synchronisation.on_ring_announced(value.ring.seq)
        self._count.set()

    def _on_quorum_events(self, values: list[Any]) -> None:
        found: list[Heard] = []
        for value in values:
            if isinstance(value, quorum.QuorumChanged):
                self._synchronisation.on_ring_synchronised(value.ring.seq)
                self._nodes.update(value.nodes)
                self._quorate = value.quorate
                self._ring = _to_ring_id(value.ring)
                found.append(events.QuorumChanged(self._ring, value.quorate))
        if found:
            if self._counted is not None and self._counted.device:
                self._counted = None  # the core waits for the device's vote in each ring, even if it is the same
            self._post(found)
            self._count.set()

    async def _poll_votes_and_timers(self, handles: _Handles) -> None:
        """Read corosync's votes and timers whenever they may have changed. Runs in the background, so takeovers are not
        delayed."""
        asked = [asyncio.create_task(self._count.wait()), asyncio.create_task(self._time.wait())]
        try:
            while True:
                # Poll while there is no quorum, because corosync does not report every change that causes a loss of quorum.
                # It also does not report that a quorum device gives or withdraws a vote on which the quorum does not depend.
                pause = None if self._quorate and not self._device else ASK_S
                done, _ = await asyncio.wait(asked, timeout=pause, return_when=asyncio.FIRST_COMPLETED)
                times = self._time.is_set()
                counts = self._count.is_set() or not done
                self._time.clear()
                self._count.clear()
                try:
                    if times:
                        self._report_timers(await asyncio.to_thread(handles.read_timers))
                        self._report_running_config(await asyncio.to_thread(handles.read_running_config))
                    if counts:
                        await self._read_and_report_votes(handles)
                except (TryAgain, NotExist):
                    await asyncio.sleep(AGAIN_S)
                    self._time.set()
                    self._count.set()
                except CsError as error:
                    self._on_connection_lost(error)
                    return
                for number, news in enumerate((self._count, self._time)):
                    if asked[number].done():
                        asked[number] = asyncio.create_task(news.wait())
        finally:
            for task in asked:
                task.cancel()

    def _on_polling_ended(self, task: asyncio.Task[None]) -> None:
        """Close the connection if `_poll_votes_and_timers` failed unexpectedly. Reconnecting restarts
        `_poll_votes_and_timers`."""
        if not task.cancelled() and (error := task.exception()) is not None:
            self._log.say("bug", action="inquire", why=repr(error))
            self._gone.set()

    def _report_timers(self, timers: Timers) -> None:
        self._device = timers.device > 0
        self._told_timers(timers)

    def _report_running_config(self, runs: events.CorosyncConfigVersion) -> None:
        if runs != self._ran:
            self._ran = runs
            self._post([runs])

    async def _read_and_report_votes(self, handles: _Handles) -> None:
        """Report changed votes, unless they may be those of the former ring. A new ring asks for another count."""
        ring = self._ring
        counted = await asyncio.to_thread(handles.read_votes, tuple(self._nodes))
        if ring == self._ring and counted != self._counted:
            self._counted = counted
            self._post([counted])

    async def announce_restart(self) -> None:
        """Tell the members that another daemon process follows. The core hears nothing afterwards, so the process must end."""
        if self._handles is not None:
            self._stop_dispatching()
            with contextlib.suppress(CsError, TimeoutError):  # the members then wait only for restart_ms
                await asyncio.wait_for(run_in_thread(self._handles.leave_group), ANNOUNCE_S)

    def leave_group_for_good(self) -> None:
        """Leave the CPG group permanently, to signal to the other nodes that this node has stopped making decisions.

        Afterwards the core receives only the group's member list, which shows whether the other nodes are still running.
        """
        self._retired = True
        if not self._gone.is_set():
            self._stop_dispatching()
            self._gone.set()

    async def reload_on_all_nodes(self, version: int, names: Sequence[str]) -> None:
        """Make corosync reload its configuration on all nodes, and retry until the local corosync uses `version`.

        Does nothing if all nodes already use that configuration version. Raises CsError if a call to corosync fails. Raises
        EffectError on timeout, or if a host name in `names` cannot be resolved.
        """
        await asyncio.to_thread(reloading.reload_until_version_runs, version, names)

    async def renumber_config(self, old: int, new: int) -> None:
        """If the local corosync runs config version `old`, change its version number to `new`. Raises CsError."""
        if (handles := self._handles) is not None:
            await asyncio.to_thread(reloading.renumber_running_version, old, new)
            # Report corosync's new version number now, because the core must receive this number before the new corosync.conf.
            self._report_running_config(await asyncio.to_thread(handles.read_running_config))

    async def reread_local_config(self, restart: bool) -> None:
        """Restart the local corosync, or request one reload. Raises CsError or OSError."""
        await run_in_thread(systemd.sigterm_corosync if restart else reloading.reload_once)

    def _cast_arbiter_vote(self, action: CastVote) -> None:
        if self._voter is None:
            loop = asyncio.get_running_loop()

            def log_refusal(why: str) -> None:
                with contextlib.suppress(RuntimeError):  # the event loop is already closed
                    loop.call_soon_threadsafe(lambda: self._log.say("arbiter-cannot-vote", why=why))

            self._voter = Voter(log_refusal)
        self._voter.set_vote(action)

    async def perform(self, action: Asked) -> Outcome:
        """Perform an action of lane `corosync`. Raises EffectError if the local corosync refuses the action."""
        try:
            match action:
                case KillNode():
                    await asyncio.to_thread(kill_corosync_on, action.node, EVICTED)
                case TellExpected():
                    await asyncio.to_thread(set_expected_votes if action.lowers else _reassert_expected_votes, action.votes)
                case CancelWaitForAll():
                    await asyncio.to_thread(_cancel_wait_for_all)
                case CastVote():
                    self._cast_arbiter_vote(action)
                case StopCorosync():
                    await run_in_thread(systemd.stop_corosync)
                case StartCorosync():
                    await run_in_thread(systemd.start_corosync)
        except (CorolistenerError, CsError) as error:
            raise EffectError(type(action).__name__, str(error)) from error
        return Outcome(Result.DONE)


def _query_group_members() -> tuple[NodeId, ...]:
    """Return the nodes in the daemons' CPG group, without joining the group. Return () if corosync is unreachable."""
    try:
        with cpg.Cpg() as handle:
            return _sorted_node_ids(process.node for process in handle.membership(GROUP))
    except CsError:
        return ()


def kill_corosync_on(node: NodeId, reason: str) -> None:
    """Terminate corosync on `node`. That node's corosync logs `reason`. Blocks. Raises CsError."""
    with cfg.Cfg() as handle:
        handle.kill_node(node, reason)


def set_expected_votes(votes: int) -> None:
    """Set the votes that votequorum expects on all nodes. Blocks. Raises CsError."""
    with votequorum.VoteQuorum() as handle:
        handle.setexpected(votes)


def _reassert_expected_votes(votes: int) -> None:
    """Set votequorum's expected votes to `votes`.

    Fails if `votes` is out of date, because corosync has meanwhile loaded a corosync.conf with a different number of expected
    votes.
    """
    with votequorum.VoteQuorum() as handle:
        if (own := handle.getinfo(0).expected_votes) != votes:
            raise CorolistenerError(f"votequorum now expects {own} votes, not {votes}")
        handle.setexpected(votes)


def _cancel_wait_for_all() -> None:
    with cmap.Cmap() as values:
        values.set("quorum.cancel_wait_for_all", 1, cmap.Type.UINT8)


def _to_ring_id(ring: CorosyncRing) -> RingId:
    return RingId(ring.seq, NodeId(ring.node))


def _sorted_node_ids(nodes: Iterable[int]) -> tuple[NodeId, ...]:
    return tuple(NodeId(node) for node in sorted(set(nodes)))
