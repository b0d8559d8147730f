"""The staged shutdown of this node: local programs vote, the node leaves gracefully, and corosync stops.

A shutdown is started by the `leave` request or by `corosync-cfgtool -H`. Rules: vmmanager-cman-xen.md#cman.

corosync's own vote counts a repeated yes twice, takes a no from any connection, and does not announce a cancellation. So the
daemon registers as one voter, and holds its own vote among its clients. No safety rule depends on it, so it is outside the
core.

Before the farewell, the daemon registers a new tracker to learn whether corosync still waits. The other trackers cannot be
asked first, because corosync would exit within 5 s, and moving VMs takes minutes. A farewell cannot be withdrawn: if another
tracker refuses, systemd restarts the daemon, but VMs and master have moved.
"""

import asyncio
import contextlib
import os
from collections.abc import Coroutine
from typing import Any

from corolistener.answers.members import Left, Veto
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol import commands
from corolistener.core.protocol.events import LeaveAsked
from corolistener.core.status import vote_plans
from corolistener.corosync.errors import Busy, CsError
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.restart_job import is_started_by_systemd
from corolistener.daemon.requests.shutdown_vote import Ballot
from corolistener.daemon.requests.votes import VoteRequests
from corolistener.daemon.ring import shutdown_tracker
from corolistener.errors import CorolistenerError, EffectError, RequestRefused
from corolistener.host import sleep, systemd
from corolistener.host.threads import run_in_thread

VOTE_SHARE = 0.6
"""The maximum fraction of corosync's shutdown timeout that the vote may use. The rest is reserved for the graceful leave. This
applies only if corosync initiates the shutdown."""
END_S = 30.0
FLUSH_S = 0.1
"""Durations in seconds that apply after the graceful leave. END_S is the timeout for corosync to stop. FLUSH_S is a pause that
lets the last answers reach the clients."""
NAMES_MOST = 5
STAYS = "corosync keeps running, and this node rejoins after corolistener has restarted"


class Shutdown:
    """Runs the staged shutdown of this node, one attempt at a time. `departing` is set when the graceful leave begins."""

    def __init__(self, node: Node, sessions: Sessions, votes: VoteRequests) -> None:
        self._node = node
        self._votes = votes
        self._ballot = Ballot(sessions)
        self.tracker = shutdown_tracker.Tracker(self._on_corosync_shutdown_request)
        self.departing = False
        self._turn = asyncio.Lock()
        self._tasks = set[asyncio.Task[object]]()
        sessions.register_verbs(self)

    def has_begun(self) -> bool:
        """Return whether a vote on a shutdown is in progress, or this node is leaving the cluster for any reason."""
        return self._turn.locked() or self._node.core.leaving

    async def wait_until_finished(self) -> None:
        """Wait until this node has left the cluster, so that the process may exit.

        In a staged shutdown, also wait until corosync has answered the request to stop.
        """
        await self._node.left.wait()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=END_S)
            await asyncio.sleep(FLUSH_S)

    def _start_tracked_task(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # The request `leave`

    @verb("leave")
    async def _handle_leave(
        self, request: Request, removed: bool, forced: bool, drain: bool = False, wait: bool = True
    ) -> Left:
        """Take this node out of the ring. `removed`: lower the expected votes. `forced`: overrule vetoes. Optional: `drain`, to
        move the VMs off, and `wait`: false to get the answer after the vote."""
        if self.has_begun():
            raise RequestRefused("busy", "a shutdown of this node has begun already: see `corolistener status`")
        if self._node.pump.broken is not None:
            raise RequestRefused("refused", "this daemon has stopped deciding: use `systemctl stop corosync`")
        wanted = vote_plans.votes_for_own_removal(self._votes.require_changeable_roster()) if removed else {}
        if wanted:
            # Validate the new quorum votes first, so that programs do not prepare for a shutdown that is then refused.
            vote_plans.plan_vote_steps(self._votes.require_changeable_roster(), wanted)
        async with self._turn:
            try:
                overruled = await self._hold_vote(self._node.settings.control.shutdown_timeout_ms, forced, removed, drain)
                if wanted:
                    await self._votes.assign_votes(wanted, request.progress)
            except (CorolistenerError, asyncio.CancelledError) as error:
                self._announce_cancellation(str(error) or "the request was withdrawn")
                raise
        request.progress({"code": "leaving"})
        self._begin_graceful_leave()
        ending = self._start_tracked_task(self._stop_corosync_after_leave(forced))
        if wait and (why := await asyncio.shield(ending)):
            raise RequestRefused("vetoed", str(why))
        return {"overruled": overruled}

    async def _stop_corosync_after_leave(self, forced: bool) -> str:
        """Stop corosync after the graceful leave. Return the reason if corosync keeps running, else ''."""
        if not await self._wait_until_left():
            return self._announce_cancellation(f"the daemon was restarted: {STAYS}")
        await run_in_thread(sleep.allow)  # if corosync refuses to stop, the next daemon forbids it again
        self._node.membership.end_expected = True
        try:
            await self.tracker.stop_corosync(forced)
        except CsError as error:
            why = "another program that uses corosync does not agree" if isinstance(error, Busy) else error
            return self._announce_cancellation(f"{why}: {STAYS}")
        await self._stop_systemd_units()
        return ""

    # A shutdown that corosync initiates

    def _on_corosync_shutdown_request(self, forced: bool) -> None:
        self._start_tracked_task(self._answer_corosync_shutdown(forced))

    async def _answer_corosync_shutdown(self, forced: bool) -> None:
        if not await run_in_thread(shutdown_tracker.is_vote_open):
            return
        if forced and await run_in_thread(systemd.is_stopping_corosync):
            # systemd is stopping corosync's unit, which runs `corosync-cfgtool -H --force`. Agree to the shutdown, but keep the
            # daemon running: if the daemon itself stopped corosync because of a missing link, the daemon must start corosync
            # again later.
            await self.tracker.send_vote(True)
            return
        if self.has_begun():
            await self.tracker.send_vote(False)
            return
        async with self._turn:
            limit_ms = await run_in_thread(shutdown_tracker.read_vote_timeout_ms)
            try:
                await self._hold_vote(min(self._node.settings.control.shutdown_timeout_ms, int(limit_ms * VOTE_SHARE)), forced)
            except RequestRefused as refused:
                self._announce_cancellation(str(refused))
            else:
                await self._leave_and_agree(limit_ms)
                return
        await self.tracker.send_vote(False)

    async def _leave_and_agree(self, limit_ms: int) -> None:
        """Leave the cluster gracefully, then agree to corosync's shutdown."""
        if not await run_in_thread(shutdown_tracker.is_vote_open):
            self._announce_cancellation("corosync has cancelled the shutdown")
            return
        if self._veto_for_local_vms(drain=False) or self._node.pump.broken is not None:
            # There is no time for a graceful leave. The daemon keeps running, and suspends its VMs as if corosync had crashed.
            await self.tracker.send_vote(True)
            return
        self._begin_graceful_leave()
        await self.tracker.send_vote(await self._wait_until_left())
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.tracker.gone.wait(), limit_ms / 1000 + 1)
        if self.tracker.gone.is_set():
            await self._stop_systemd_units()
        else:
            self._announce_cancellation(
                f"another program that uses corosync does not agree, or the graceful leave took too long: {STAYS}"
            )

    # Stages shared by `leave` and by a shutdown that corosync initiates

    async def _hold_vote(self, timeout_ms: int, forced: bool, removed: bool = False, drain: bool = False) -> list[Veto]:
        """Hold the vote on a shutdown. If a program vetoes, raise RequestRefused, or return the vetoes if `forced` is True."""
        self._node.log.say("shutdown-asked", forced=forced, removed=removed)
        vetoes = (
            await self._ballot.collect_vetoes(timeout_ms, forced, removed)
            if forced or not self._veto_for_local_vms(drain)
            else []
        )
        vetoes += self._veto_for_local_vms(drain)  # check again: a VM may have moved to this node during the vote
        who = "; ".join(f"{each['name'] or 'a program'} (pid {each['pid']}): {each['reason']}" for each in vetoes)
        if vetoes and not forced:
            raise RequestRefused("vetoed", f"the shutdown is refused by {who}; --force overrules that")
        self._node.log.say("shutdown-agreed", overruled=who or "none")
        return vetoes

    def _veto_for_local_vms(self, drain: bool) -> list[Veto]:
        names = self._node.core.vms_blocking_shutdown(drain)
        shown = ", ".join(names[:NAMES_MOST]) + (", ..." if names[NAMES_MOST:] else "")
        roster = self._node.core.nodes_and_votes()
        me = commands.node_argument(roster.me, {node: seat.entry.name for node, seat in roster.seats.items()})
        reason = f"managed VMs are here ({shown}): run `corolistener drain {me}` first"
        return [Veto(name="corolistener", pid=os.getpid(), reason=reason)] if names else []

    def _announce_cancellation(self, why: str) -> str:
        self._node.log.say("shutdown-cancelled", why=why)
        self._ballot.publish_cancellation(why)
        return why

    def _begin_graceful_leave(self) -> None:
        # If SIGTERM has already started the leave, do not send LeaveAsked again: the node would stop waiting until its VMs are
        # gone.
        if not self._node.core.leaving:
            self.departing = True
            self._node.process_events([LeaveAsked()])

    async def _wait_until_left(self) -> bool:
        """Wait until this node has left the cluster. Return False if the daemon is only exiting for a restart."""
        await self._node.left.wait()
        return self._node.core.mode is Mode.LEFT

    async def _stop_systemd_units(self) -> None:
        """Stop the systemd units of corosync and the daemon. Otherwise systemd would restart both programs when they exit."""
        try:
            if is_started_by_systemd() and await run_in_thread(systemd.is_running):
                await run_in_thread(systemd.request_stop)
        except EffectError as error:
            self._node.log.say("closing", why=error)
