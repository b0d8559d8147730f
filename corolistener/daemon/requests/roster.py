"""Answers the requests `info` and `nodes`. The module wire/control/roster builds the answers."""

import contextlib
from collections.abc import Callable

from corolistener.answers.members import Info, Members
from corolistener.core.model.config import ConfigId
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.errors import CorolistenerError
from corolistener.host.threads import detached
from corolistener.ids import NodeId
from corolistener.wire.control.frames import CLIENT
from corolistener.wire.control.roster import info_frame, nodes_frame


class RosterRequests:
    """Answers the `info` and `nodes` requests.

    - `read`: returns the content of corosync.conf. The call may block.
    - `voting`: returns True if a shutdown of this node has begun.
    """

    def __init__(self, node: Node, sessions: Sessions, read: Callable[[], bytes], voting: Callable[[], bool]) -> None:
        self._node, self._sessions, self._read, self._voting = node, sessions, read, voting
        self._read_for: ConfigId | None = None
        self._links: dict[NodeId, tuple[str, ...]] = {}
        sessions.serve(self)

    async def _read_links(self) -> None:
        """Read all link addresses from corosync.conf, once per file version. The core stores only each node's first address."""
        file = self._node.core.files().own.id
        if file != self._read_for:
            self._read_for = file
            with contextlib.suppress(CorolistenerError):
                await detached(self._store_links)

    def _store_links(self) -> None:
        self._links = {each.nodeid: each.addresses for each in read_facts(parse(self._read())).nodes}

    @verb("info", CLIENT)
    async def _info(self, request: Request) -> Info:
        """Report the cluster's name, votes and flags."""
        await self._read_links()
        leaving = self._voting() or self._node.core.leaving
        return info_frame(self._node.core.roster(), self._node.status(), self._links, self._sessions.ports(), leaving)

    @verb("nodes", CLIENT)
    async def _nodes(self, request: Request) -> Members:
        """List the nodes with their state and votes."""
        await self._read_links()
        return nodes_frame(self._node.core.roster(), self._node.status().master, self._links)
