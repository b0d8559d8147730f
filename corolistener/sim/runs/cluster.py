"""Builds the corosync.conf for a scenario, and the simulated cluster that uses it, with its VMs and checkers."""

from collections.abc import Collection, Sequence

from corolistener.ids import NodeId
from corolistener.sim.checkers.checker import Checker
from corolistener.sim.corosync.votequorum import QuorumOptions
from corolistener.sim.world.options import Options, VmOptions
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.world import World

PLAIN = QuorumOptions()


def corosync_conf_text(
    priorities: Sequence[int | None],
    version: int = 1,
    replication: Sequence[str] = (),
    two_node: bool = False,
    quorum: QuorumOptions = PLAIN,
    later: Collection[NodeId] = (),
) -> bytes:
    """Return a corosync.conf that corosync 3 accepts. Nodes are numbered from 1. A priority of None is not written. Nodes in
    `later` are not listed."""
    nodes = ""
    for node, priority in enumerate(priorities, 1):
        if node in later:
            continue
        nodes += f"\tnode {{\n\t\tring0_addr: 172.31.224.{node}\n\t\tnodeid: {node}\n\t\tname: n{node}\n"
        if priority is not None:
            nodes += f"\t\tprio: {priority}\n"
        if replication and replication[node - 1] != "-":
            nodes += f"\t\treplication: {replication[node - 1]}\n"
        if quorum.votes:
            nodes += f"\t\tquorum_votes: {quorum.votes[node - 1]}\n"
        nodes += "\t}\n"
    return (
        f"totem {{\n\tversion: 2\n\tcluster_name: VMmanager\n\tconfig_version: {version}\n}}\n"
        f"quorum {{\n\tprovider: corosync_votequorum\n{chr(9) + 'two_node: 1' + chr(10) if two_node else ''}"
        f"{quorum.format_conf_lines()}}}\n"
        f"ihttpd {{\n\tcount: 1\n\tport0: 1500\n}}\nnodelist {{\n{nodes}}}\n"
    ).encode()


def build_world(
    priorities: Sequence[int | None],
    options: Options | None = None,
    replication: Sequence[str] = (),
    seed: int | None = None,
    later: Collection[NodeId] = (),
) -> World:
    """Return a simulated cluster with a powered-off node for each given priority. Nodes in `later` can be started only after
    they have been added to the nodelist."""
    options = options or Options()
    file = corosync_conf_text(
        priorities, replication=replication, two_node=options.two_node, quorum=options.quorum, later=later
    )
    made = World({NodeId(node): file for node in range(1, len(priorities) + 1)}, options, seed)
    add_vms_and_checkers(made, options.vms)
    return made


def add_vms_and_checkers(world: World, vms: VmOptions | None) -> None:
    """Add new checkers to the simulation, and enable VMs if `vms` is given. Must be called before the simulation starts."""
    if vms is not None:
        world.vm_world = VmWorld(world, vms)
    world.checker = Checker(world)  # create this last: the checker covers VMs only if `vm_world` is already set
