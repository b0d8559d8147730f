"""Quorum faults: changed votes or expected votes, a shorter nodelist in one partition, a quorum device that moves or fails."""

from collections.abc import Sequence
from random import Random

from corolistener.core.model.edits import PushText
from corolistener.core.status import vote_plans
from corolistener.coroconf.rewrite import with_node_edited
from corolistener.errors import ConfigError, RequestRefused
from corolistener.ids import NodeId
from corolistener.sim.corosync.totem import SAMPLE
from corolistener.sim.corosync.votequorum import FileRead
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.machine.conffile import parse_cluster
from corolistener.sim.machine.conffile import parse_for_corosync as file_read
from corolistener.sim.world import accounts
from corolistener.sim.world.world import World

VOTES_MOST = 3
TRYING_MS = 25_000
"""How long the simulated operator keeps retrying a change of votes, in ms."""
POLL_MS = 250


def _change_votes_with_retries(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `corolistener votes` on this node, with the same checks as daemon/requests/votes. Retry until the checks pass.

    `n2 +1` gives node 2 one more vote, and `n2 -1` removes one vote. If the result would be below 0 or above VOTES_MOST, the
    opposite change is made.
    """
    other = NodeId(int(words[0].removeprefix("n")))
    step = int(words[1])
    deadline = world.heap.now + TRYING_MS

    def try_and_repeat() -> None:
        if not _try_to_push_vote_change(world, node, other, step) and world.heap.now < deadline:
            world.heap.after(POLL_MS, try_and_repeat)

    try_and_repeat()


def _try_to_push_vote_change(world: World, asked: NodeId, node: NodeId, step: int) -> bool:
    """Ask the daemon on the node `asked` to change the votes of `node` by `step`. Returns False if that is impossible now."""
    daemon = world.daemons.get(asked)
    if daemon is None or not daemon.responsive:
        return False
    roster = daemon.pump.core.nodes_and_votes()
    (cluster, text) = daemon.machine.disk.load()
    if not roster.in_step or cluster.id != roster.config:
        return False
    before = roster.votes.get(node, 1)
    votes = before + step if 0 <= before + step <= VOTES_MOST else before - step
    try:
        vote_plans.check_changeable(roster)
        vote_plans.plan_vote_steps(roster, {node: votes})
        edited = with_node_edited(text, node, {"quorum_votes": str(votes)})
    except (RequestRefused, ConfigError):
        return False
    world.ask(asked, PushText(edited))
    return True


def _set_expected_votes(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `corosync-quorumtool -e NUMBER` on this node."""
    world.totem.set_expected_votes(node, int(words[0]))


def _load_nodelist_of_partition(world: World, node: NodeId, words: Sequence[str]) -> None:
    """If this node is in a minority partition, make corosync load a nodelist that contains only the nodes of that partition.

    The files on disk stay as they were, but corosync keeps the shorter nodelist until the next reload.
    """
    corosync = world.totem.nodes.get(node)
    if corosync is None or accounts.is_in_intact_majority_ring(world, node, accounts.current_voters(world)):
        return
    gone = [other for other in world.machines if other not in corosync.ring.nodes]
    world.totem.reload_config(node, lambda each: file_read(remove_nodes_from_conf(world.machines[each].disk.text, gone)))


def restore_nodelists(world: World) -> None:
    """Reload corosync.conf where the operator's shorter nodelist keeps a node out of the ring. No daemon undoes that."""
    running = world.totem.nodes
    for node, corosync in running.items():
        ignored = {other for other, its in running.items() if corosync.file.has_removed(other, its.file)}
        if not ignored:
            continue
        stored = world.read_corosync_conf(node)
        if stored.version == corosync.file.version and not ignored.isdisjoint(stored.listed_nodes):
            world.reload_corosync(node)


def _reload_corosync_conf(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `corosync-cfgtool -R` on this node, so that every node in its ring reloads its own corosync.conf."""
    world.reload_corosync(node)


def remove_nodes_from_conf(text: bytes, gone: Sequence[NodeId]) -> bytes:
    """Return the file without the entries of these nodes."""
    head, *nodes = text.split(b"\tnode {\n")
    last, _, tail = nodes[-1].partition(b"\t}\n")
    nodes[-1] = last + b"\t}\n"
    kept = [part for part in nodes if not any(b"nodeid: %d\n" % other in part for other in gone)]
    return head + b"".join(b"\tnode {\n" + part for part in kept) + tail


def _make_qdevice_unreachable(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    world.totem.arbiter.set_reachable(False)
    return lambda: world.totem.arbiter.set_reachable(True)


def _move_qdevice_vote(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Move the vote of the quorum device to this node's ring, after a short delay."""
    if node in world.totem.nodes and world.totem.arbiter.works:
        world.totem.arbiter.move_vote_to(world.totem.nodes[node].ring)


def _restart_with_sample_conf(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Restart corosync with the distribution's sample corosync.conf. That file has a different cluster name and lists only this
    node, so the node is quorate on its own.

    With the argument `edited`, the sample has the real cluster's name and a different config_version. Only the address and the
    version then distinguish the sample from the cluster's file.
    """
    world.stop_corosync(node)
    world.totem.strangers.add(node)
    if world.machines[node].powered:
        own = parse_cluster(world.machines[node].disk.text)
        version, name = (own.id.version + 100, own.name) if "edited" in words else (0, SAMPLE)
        world.totem.start_corosync(node, FileRead(version, ((node, 1),), 1, cluster=name))
        world.connect_daemon_later(node)

    def restart_with_real_conf() -> None:
        """Simulate an administrator who runs `systemctl restart corosync`."""
        if node in world.totem.nodes and node in world.totem.strangers:
            world.stop_corosync(node)
            world.start_corosync(node)

    return restart_with_real_conf


def _race_next_announcements(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Cause a race between the announcements of expected votes when the nodes next reload differing corosync.conf files."""
    world.totem.crossing = True


def _draw_expected_votes(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (str(dice.randint(1, len(nodes))),)


def _draw_vote_change(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return f"n{dice.choice(nodes)}", dice.choice(("+1", "-1"))


VOTES_FAULTS: dict[str, Fault] = {
    "votes-told": Fault(_set_expected_votes, 3, (), _draw_expected_votes),
    "side-shrinks": Fault(_load_nodelist_of_partition, 2),
    "reload-read": Fault(_reload_corosync_conf),
    "device-lost": Fault(_make_qdevice_unreachable, 2, (300, 4000, 9000, 20_000)),
    "device-moves": Fault(_move_qdevice_vote, 3),
    "sample-started": Fault(
        _restart_with_sample_conf, 2, (4000, 12_000, 30_000), lambda dice, nodes: dice.choice(((), ("edited",)))
    ),
    "announcements-cross": Fault(_race_next_announcements),
    # weight 0: seeds_votes draws this fault separately
    "votes-changed": Fault(_change_votes_with_retries, 0, (), _draw_vote_change),
}
"""Maps the fault names in stories and random runs to their definitions. Only sim/runs/seeds_votes picks these faults."""
