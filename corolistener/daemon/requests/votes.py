"""Carries out the requests `expected`, `votes`, `reload` and `kill`. core/status/vote_plans decides what is allowed."""

from collections.abc import Awaitable, Callable
from functools import partial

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
from corolistener.daemon.process.waiting import until
from corolistener.daemon.ring import membership
from corolistener.errors import RequestRefused
from corolistener.host.threads import detached
from corolistener.wire.answers.changes import Changed
from corolistener.wire.control.arguments import node_in, yes_in
from corolistener.wire.control.cman import kill_reason_in, votes_in

WAIT_S = 25.0
"""Seconds that a request waits for the other nodes."""

Progress = Callable[[Frame], None]


class VoteRequests:
    """Answers the requests about votes. The callback `change` changes corosync.conf on all nodes, or raises RequestRefused."""

    def __init__(self, node: Node, sessions: Sessions, change: Callable[[Change, Progress], Awaitable[Changed]]) -> None:
        self._node, self._change = node, change
        sessions.serve(self)

    def changeable(self) -> Roster:
        """Return the list of nodes and their votes. Raises RequestRefused if the votes must not be changed now."""
        roster = self._node.core.roster()
        vote_plans.check_changeable(roster)
        return roster

    async def assign(self, wanted: vote_plans.Votes, progress: Progress) -> Changed:
        """Set the nodes' votes to `wanted`, changing one vote per configuration transaction.

        Returns the answer to the last transaction. Raises RequestRefused.
        """
        answer: Changed = {"version": self.changeable().config.version}
        for _ in vote_plans.steps(self.changeable(), wanted):
            roster, text = await self._in_force()
            # Plan again before each step, because nodes may have been lost meanwhile.
            for node, votes in vote_plans.steps(roster, wanted)[:1]:
                progress({"code": "votes", "node": node, "votes": votes})
                # Keep config_version unchanged: the master then rejects this file as stale if another change came first.
                answer = await self._change(PushText(with_node_edited(text, node, {"quorum_votes": str(votes)})), progress)
        roster = self._node.core.roster()
        return {**answer, "expected": roster.device + sum(roster.votes.values())}

    async def _in_force(self) -> tuple[Roster, bytes]:
        """Wait until all members have the latest corosync.conf and ledger, then return the node list and the file's text."""
        if not await until(self._node.stepped, lambda: self.changeable().in_step, WAIT_S):
            why = "a member does not have the newest corosync.conf or ledger yet: see `corolistener status`, and try again"
            raise RequestRefused("busy", why)
        roster, file = self.changeable(), self._node.config_file.versions
        cluster, text = await detached(file.load)
        if cluster.id != roster.config:
            raise RequestRefused(
                "refused", f"{file.path} differs from the cluster's current version: see `corolistener config diff`"
            )
        return roster, text

    @verb("votes")
    async def _votes(self, request: Request) -> Changed:
        """Set the `votes` of `node` (default: this node)."""
        node = node_in(request.args, "node", optional=True) or self._node.config.me
        return await self.assign({node: votes_in(request.args)}, request.progress)

    @verb("expected")
    async def _expected(self, request: Request) -> Changed:
        """Set the expected `votes`, by taking votes from absent nodes or restoring them."""
        votes = votes_in(request.args)
        answer = await self.assign(vote_plans.for_expected(self.changeable(), votes), request.progress)
        roster, text = await self._in_force()
        document = parse(text)
        entry = document.entry("quorum.expected_votes")
        # quorum.expected_votes overrides the sum of the votes in the nodelist, so this key must be updated too.
        if entry is not None and entry.value not in ("0", str(votes)):
            answer |= await self._change(PushText(replace_value(document, entry, str(votes)).to_bytes()), request.progress)
        elif roster.expected != votes:  # `corosync-quorumtool -e` has raised the expected votes
            await _corosync(partial(membership.set_expected, votes))
        return answer

    @verb("reload")
    async def _reload(self, request: Request) -> Changed:
        """Distribute this node's corosync.conf, which must have a higher config_version."""
        file = self._node.config_file.versions
        cluster, text = await detached(file.load)
        if cluster.id.version <= (version := self._node.status().agreed.version):
            why = f"{file.path} has config_version {cluster.id.version}, and {version} is in force"
            raise RequestRefused("not-newer", f"{why}: edit it, and write config_version: {version + 1}")
        return await self._change(PushText(text), request.progress)

    @verb("kill")
    async def _kill(self, request: Request) -> None:
        """Terminate corosync on `node`. Optional: `reason`, and `forced`: proceed even if quorum would be lost."""
        node, reason = node_in(request.args, "node"), kill_reason_in(request.args, MOST_REASON)
        vote_plans.check_kill(self._node.core.roster(), node, yes_in(request.args, "forced", False))
        ring = self._node.core.ring
        await _corosync(partial(membership.kill, node, reason))
        self._node.log.say("node-removed", node=node, why=reason)
        # Wait for the new ring. Otherwise the next request would still count the votes of the evicted node.
        timeout_s = WAIT_S + (self._node.timers.token + self._node.timers.consensus) / 1000
        if not await until(self._node.stepped, lambda: self._node.core.ring != ring, timeout_s):
            raise RequestRefused("timed-out", f"node {node} is still in the ring: stop corosync there, or switch it off")


async def _corosync(call: Callable[[], None]) -> None:
    try:
        await detached(call)
    except CsError as error:
        raise RequestRefused("no-corosync", f"{error}; see `corolistener nodes`, and try again") from None
