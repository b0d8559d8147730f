"""Checks machines that run `corolistener join`, and adds them to the nodelist.

If joining would harm the cluster or the machine, the request is refused before anything changes. The error message explains how
to fix the problem. This module also removes nodes that have left with `corolistener leave --remove`.

A new machine lacks the cluster's key, so it proves a random token (wire/pull). TLS would need certificates first, Python 3.11
has no TLS with a pre-shared key, and a token derived from the key could not be invalidated.

One machine joins at a time, because two absent nodes could cost the quorum. A member with mirrors first answers with its terms,
which spends no token and reveals no secret.

A node that has left cannot take part in its own removal, so it asks a member here. Anyone with the key can thus remove a
stopped node. The token of a failed `join` removes only a node that this member has added.
"""

import asyncio
import subprocess
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from corolistener.core.model.edits import AddNode, Change, RemoveNode
from corolistener.coroconf.facts import Facts, qnetd_of, read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon.process.waiting import wait_until
from corolistener.effects.config import corosync_check
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import volume_groups
from corolistener.host.local_node import find_own_node_id
from corolistener.host.resolver import parse_ip_address
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire.pull import Newcomer, Terms

if TYPE_CHECKING:
    from corolistener.daemon.node.node import Node

NODES_MOST = 16
"""Maximum number of nodes that can be added with one join token."""
CLOCK_S = 10.0
"""Maximum clock difference in seconds. With a larger difference, logs cannot be compared, and certificates may be refused."""
COMING_S = 60.0
"""Maximum seconds that a join waits for the previously added node to become a member. A node that is listed but not yet a
member increases the expected votes, but does not vote."""
LEFT_S = 10.0
"""Maximum seconds to wait for a node to disappear from the ring after the node has reported that it left."""


class Newcomers:
    """Adds joining machines to the cluster, one at a time.

    The callback `change` changes corosync.conf on all nodes, and can raise RequestRefused.
    """

    def __init__(self, node: "Node", change: Callable[[Change], Awaitable[object]]) -> None:
        self._node = node
        self._change = change
        self._turn = asyncio.Lock()
        self._added = set[NodeId]()
        """The nodes that this daemon process has added to the nodelist. A failed `join` may remove only these nodes."""
        self._coming: tuple[NodeId, float] | None = None
        """The last node that was added, and a deadline. Until the deadline, the next join waits for that node to become a
        member."""

    def mirror_join_terms(self, newcomer: Newcomer) -> Terms | None:
        """Return what a machine needs to join a cluster with mirrors. Blocks.

        Any other cluster admits a machine without the quorum device's client. Raises RequestRefused.
        """
        vms = self._node.settings.vms
        if not vms.has_mirrors():
            return None
        try:
            document = parse(self._node.config_file.versions.read_bytes())
            facts = read_facts(document)
        except ConfigError as error:
            raise RequestRefused("no-file", str(error)) from None
        others = [node for node in facts.nodes if set(node.addresses).isdisjoint(newcomer.own)]
        fingerprint = volume_groups.read_fingerprint(vms.mirror_group)
        return Terms(qnetd_of(document), vms.mirror_group, vms.mirror_network, second=len(others) == 1, fingerprint=fingerprint)

    async def admit_machine(self, newcomer: Newcomer, adds: bool) -> None:
        """Check a joining machine. If `adds` is True, add the machine to the nodelist unless it is already listed.

        Raises RequestRefused if the machine cannot join.
        """
        if why := describe_clock_skew(newcomer, time.time()) or await run_in_thread(
            partial(describe_version_mismatch, newcomer)
        ):
            raise RequestRefused("unfit", why)
        if await self._find_in_nodelist(newcomer) is not None:
            return
        if not adds:
            why = "no address of this machine is in the nodelist, and this token cannot add nodes: run `node add` first"
            raise RequestRefused("no-place", why)
        async with self._turn:
            await self._wait_for_last_added_node()
            await self._change(AddNode(",".join(newcomer.ring), name=newcomer.name))
            place = await self._wait_until_listed(newcomer)
            self._added.add(place)
            self._coming = place, time.monotonic() + COMING_S

    async def remove_from_nodelist(self, node: NodeId, added: bool) -> None:
        """Remove a node from the nodelist if it is listed. Raises RequestRefused, for example if the node may still run VMs.

        If `added` is True, only a node that `admit_machine` has added can be removed. This protects nodes that an operator
        added.
        """
        if added and node not in self._added:
            raise RequestRefused(
                "kept", f"{self._node.core.nodes_and_votes().node_name(node)} was in the nodelist before, and stays there"
            )
        await wait_until(self._node.stepped, lambda: not self._is_in_ring(node), LEFT_S)
        async with self._turn:
            if (await run_in_thread(self._read_conf_facts)).node(node) is not None:
                await self._change(RemoveNode(node))
            self._added.discard(node)
            if self._coming is not None and self._coming[0] == node:
                self._coming = None

    def _is_in_ring(self, node: NodeId) -> bool:
        return any(each["id"] == node and each["status"] == "joined" for each in self._node.status()["nodes"])

    def _is_member(self, node: NodeId) -> bool:
        return any(each["id"] == node and each["member"] for each in self._node.status()["nodes"])

    async def _wait_until_listed(self, newcomer: Newcomer) -> NodeId:
        """Wait until the local corosync.conf lists the machine, and return the machine's node id.

        The wait is needed because other nodes may store the new file earlier than this node.
        """

        def is_file_replaced() -> bool:
            return self._node.core.config_file_states().own.id != seen

        while True:
            seen = self._node.core.config_file_states().own.id
            if (place := await self._find_in_nodelist(newcomer)) is not None:
                return place
            await wait_until(self._node.stepped, is_file_replaced, None)

    async def _find_in_nodelist(self, newcomer: Newcomer) -> NodeId | None:
        """Return the joining machine's node id, or None if the machine is not in the nodelist.

        Raises RequestRefused if the machine's addresses or name conflict with the nodelist.
        """
        facts = await run_in_thread(self._read_conf_facts)
        own = frozenset(address for text in (*newcomer.ring, *newcomer.own) if (address := parse_ip_address(text)) is not None)
        place = await run_in_thread(partial(find_own_node_id, facts.nodes, own))
        if place is not None and self._is_in_ring(place):
            name = self._node.core.nodes_and_votes().node_name(place)
            why = f"{name} has an address of this machine, and is running: give this machine an address of its own"
            raise RequestRefused("address-in-use", why)
        if why := describe_nodelist_conflict(newcomer, facts, place):
            raise RequestRefused("unfit", why)
        return place

    def _read_conf_facts(self) -> Facts:
        try:
            return read_facts(parse(self._node.config_file.versions.read_bytes()))
        except ConfigError as error:
            raise RequestRefused("no-file", str(error)) from None

    async def _wait_for_last_added_node(self) -> None:
        """Wait at most COMING_S seconds for the most recently added node to become a member."""
        if self._coming is not None:
            node, end = self._coming
            await wait_until(self._node.stepped, partial(self._is_member, node), end - time.monotonic())
        self._coming = None


def describe_clock_skew(newcomer: Newcomer, now: float) -> str:
    """Return an error text if the new machine's clock differs too much, else "". `now`: wall clock in seconds."""
    ahead = newcomer.clock_ms / 1000 - now
    if abs(ahead) <= CLOCK_S:
        return ""
    return f"its clock is {abs(ahead):.0f} s {'ahead of' if ahead > 0 else 'behind'} this node's: synchronise both (NTP)"


def describe_version_mismatch(newcomer: Newcomer) -> str:
    """Return an error text if the new machine's corosync has a different major or minor version, else ""."""
    try:
        ours = corosync_check.installed_version()
    except (OSError, subprocess.TimeoutExpired):
        return ""
    if ours is None or newcomer.corosync.split(".")[:2] == [str(number) for number in ours[:2]]:
        return ""
    shown = ".".join(map(str, ours))
    return f"it has corosync {newcomer.corosync}, but the cluster has {shown}: install the same version on all nodes"


def describe_nodelist_conflict(newcomer: Newcomer, facts: Facts, place: NodeId | None) -> str:
    """Return an error text if the new machine has the name of another node or the wrong number of links, else "".

    The name matters because corosync searches the nodelist for its own host name first, and only then for its addresses.
    """
    names = {newcomer.name, newcomer.name.partition(".")[0]}
    for node in facts.nodes:
        if node.nodeid != place and names & {node.name, *node.addresses}:
            mend = "change it with `hostnamectl set-hostname NAME`"
            why = f"its host name {newcomer.name} is the name of the node at {','.join(node.addresses)}"
            return f"{why}, so corosync would confuse the two: {mend}"
    links = len(facts.nodes[0].addresses) if facts.nodes else 1
    if place is None and len(newcomer.ring) != links:
        return f"each node of this cluster has {links} ring addresses, one for each link: join with --address A,B"
    return ""
