"""Carries out the requests `expected`, `votes`, `reload` and `kill`. core/status/vote_plans decides what is allowed."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated

from msgspec import Meta

from corolistener.answers.changes import Changed
from corolistener.confchange.apply import PUSHED, strip_file_position
from corolistener.core.model.edits import Change, PushText
from corolistener.core.status import vote_plans
from corolistener.core.status.roster import Roster
from corolistener.coroconf.edit import replace_value
from corolistener.coroconf.rewrite import with_node_edited
from corolistener.coroconf.tree import parse
from corolistener.corosync.cfg import MOST_REASON
from corolistener.corosync.errors import CsError
from corolistener.daemon.control.sessions import Frame, Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.waiting import wait_until
from corolistener.daemon.ring import membership
from corolistener.errors import RequestRefused
from corolistener.host.threads import run_in_thread
from corolistener.wire.control.fields import NodeNumber, require_line

WAIT_S = 25.0
"""Seconds that a request waits for the other nodes."""
AGAIN_S = 0.2
STORED_S = 2.0
"""Seconds after which an unknown corosync.conf is taken for a manual edit."""
TAKEOVER = ("busy", "master-changed", "no-master")
"""The codes of refusals that end when a new master has settled."""

Progress = Callable[[Frame], None]


class VoteRequests:
    """Answers the requests about votes. The callback `change` changes corosync.conf on all nodes, or raises RequestRefused."""

    def __init__(self, node: Node, sessions: Sessions, change: Callable[[Change, Progress], Awaitable[Changed]]) -> None:
        self._node = node
        self._change = change
        sessions.register_verbs(self)

    def require_changeable_roster(self) -> Roster:
        """Return the list of nodes and their votes. Raises RequestRefused if the votes must not be changed now."""
        roster = self._node.core.nodes_and_votes()
        vote_plans.check_changeable(roster)
        return roster

    async def assign_votes(self, wanted: vote_plans.Votes, progress: Progress) -> Changed:
        """Set the nodes' votes to `wanted`, changing one vote per configuration transaction.

        Returns the answer to the last transaction. Raises RequestRefused.
        """

        def with_next_vote_change(roster: Roster, text: bytes) -> bytes | None:
            # Plan again before each step, because nodes may have been lost meanwhile.
            for node, votes in vote_plans.plan_vote_steps(roster, wanted)[:1]:
                progress({"code": "votes", "node": node, "votes": votes})
                return with_node_edited(text, node, {"quorum_votes": str(votes)})
            return None

        answer: Changed = {"version": self.require_changeable_roster().config.version}
        for _ in vote_plans.plan_vote_steps(self.require_changeable_roster(), wanted):
            answer = await self._push_edit_with_retry(with_next_vote_change, progress)
        roster = self._node.core.nodes_and_votes()
        return {**answer, "expected": roster.device + sum(roster.votes.values())}

    async def _push_edit_with_retry(self, edit: Callable[[Roster, bytes], bytes | None], progress: Progress) -> Changed:
        """Put the result of `edit` into force, unless it is None. Raises RequestRefused.

        `edit` keeps config_version, so the master refuses the file if another change came first, such as the swap of priorities
        after a takeover. `edit` is then applied to the new file.
        """
        end = time.monotonic() + WAIT_S
        while True:
            roster, text = await self._await_config_in_force()
            if (edited := edit(roster, text)) is None:
                return {"version": roster.config.version}
            try:
                return await self._change(PushText(edited), progress)
            except RequestRefused as refused:
                overtaken = refused.code == "refused" and self._node.core.nodes_and_votes().config != roster.config
                if not (overtaken or refused.code in TAKEOVER) or time.monotonic() >= end:
                    raise RequestRefused(refused.code, strip_file_position(refused.why)) from None
            await asyncio.sleep(AGAIN_S)

    async def _await_config_in_force(self) -> tuple[Roster, bytes]:
        """Wait until all members have the latest corosync.conf and ledger, then return the node list and the file's text."""
        if not await wait_until(self._node.stepped, lambda: self.require_changeable_roster().in_step, WAIT_S):
            why = "a member does not have the newest corosync.conf or ledger yet: see `corolistener status`, and try again"
            raise RequestRefused("busy", why)
        roster = self.require_changeable_roster()
        file = self._node.config_file.versions
        cluster, text = await run_in_thread(file.load)
        if cluster.id != roster.config:
            if await wait_until(
                self._node.stepped, lambda: self._node.core.nodes_and_votes().config != roster.config, STORED_S
            ):
                return await self._await_config_in_force()  # the daemon was storing the next version
            raise RequestRefused(
                "refused", f"{file.path} differs from the cluster's current version: see `corolistener config diff`"
            )
        return roster, text

    @verb("votes")
    async def _handle_votes(
        self, request: Request, votes: Annotated[int, Meta(ge=0)], node: NodeNumber | None = None
    ) -> Changed:
        """Set the `votes` of `node` (default: this node)."""
        return await self.assign_votes({node or self._node.config.me: votes}, request.progress)

    @verb("expected")
    async def _handle_expected(self, request: Request, votes: Annotated[int, Meta(ge=0)]) -> Changed:
        """Set the expected `votes`, by taking votes from absent nodes or restoring them."""
        answer = await self.assign_votes(
            vote_plans.votes_for_expected_total(self.require_changeable_roster(), votes), request.progress
        )

        def with_expected_votes(_: Roster, text: bytes) -> bytes | None:
            # quorum.expected_votes overrides the sum of the votes in the nodelist, so this key must be updated too.
            document = parse(text)
            entry = document.entry("quorum.expected_votes")
            if entry is None or entry.value in ("0", str(votes)):
                return None
            return replace_value(document, entry, str(votes)).to_bytes()

        roster, text = await self._await_config_in_force()
        if with_expected_votes(roster, text) is not None:
            answer |= await self._push_edit_with_retry(with_expected_votes, request.progress)
        elif roster.expected != votes:  # `corosync-quorumtool -e` has raised the expected votes
            await _call_corosync(partial(membership.set_expected_votes, votes))
        return answer

    @verb("reload")
    async def _handle_reload(self, request: Request) -> Changed:
        """Distribute this node's corosync.conf, which must have a higher config_version."""
        file = self._node.config_file.versions
        cluster, text = await run_in_thread(file.load)
        if cluster.id.version <= (version := self._node.core.config_file_states().in_force.version):
            why = f"{file.path} has config_version {cluster.id.version}, and {version} is in force"
            raise RequestRefused("not-newer", f"{why}: edit it, and write config_version: {version + 1}")
        try:
            return await self._change(PushText(text), request.progress)
        except RequestRefused as refused:
            raise RequestRefused(refused.code, refused.why.replace(f"{PUSHED}:", f"{file.path}:", 1)) from None

    @verb("kill")
    async def _handle_kill(self, request: Request, node: NodeNumber, reason: str | None = None, forced: bool = False) -> None:
        """Terminate corosync on `node`. Optional: `reason`, and `forced`: proceed even if quorum would be lost."""
        require_line("reason", reason, MOST_REASON)
        reason = reason or "an operator asked for it"
        roster = self._node.core.nodes_and_votes()
        vote_plans.check_kill(roster, node, forced)
        ring = self._node.core.ring
        await _call_corosync(partial(membership.kill_corosync_on, node, reason))
        self._node.log.say("node-removed", node=node, why=reason)
        # Wait for the new ring. Otherwise the next request would still count the votes of the evicted node.
        timeout_s = WAIT_S + (self._node.timers.token + self._node.timers.consensus) / 1000
        if not await wait_until(self._node.stepped, lambda: self._node.core.ring != ring, timeout_s):
            raise RequestRefused(
                "timed-out", f"{roster.node_name(node)} is still in the ring: stop corosync there, or switch it off"
            )


async def _call_corosync(call: Callable[[], None]) -> None:
    try:
        await run_in_thread(call)
    except CsError as error:
        raise RequestRefused("no-corosync", f"{error}; see `corolistener nodes`, and try again") from None
