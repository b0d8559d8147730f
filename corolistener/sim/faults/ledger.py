"""Faults that roll back or clone ledger files: the machine boots with a file that differs from what it last wrote.

- `backup`, `clone`: the file is replaced with an older copy or with another node's file. The node detects the replacement by
  the file's identity markers (see effects/ledger/sqlite).
- `snapshot`: the whole disk is rolled back, including these markers, so only other nodes can detect the rollback. The cluster
  cannot recover a change that no node has recorded. So the fault occurs only if all other nodes have on disk that this node had
  a newer version.
- `another`: the file comes from another cluster. It is intact, has a higher version, and places the VMs on other nodes. Only
  stories use this variant, because in random runs the checkers would have to distinguish the ledgers of the two clusters.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random

from corolistener.core.model.rows import Version
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.machine.ledger_disk import Backup, Memory
from corolistener.sim.world import accounts
from corolistener.sim.world.world import World


def replace_ledger_file(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Power the node off and replace its ledger file.

    `words` selects the replacement: `backup 5` is the fifth newest backup, `snapshot 1` is the newest suitable disk snapshot,
    and `clone n2` is the file of node 2. With a third word, the file is replaced even if no majority of intact disks remains.
    """
    how, which, *anyway = words
    memory = world.machines[node].memory
    others = [m.memory for n, m in world.machines.items() if n != node]
    if not anyway and not accounts.have_majority(
        world, [each for each in world.machines if each != node and not _is_ledger_rolled_back(world, each)]
    ):
        return None  # skip the fault: the remaining intact disks would not be a majority
    found = _choose_replacement_ledger(world, node, how, which, others)
    if found is None:
        return None
    world.power_off(node)
    memory.restore_backup(found, "" if how in ("snapshot", "another") else f"it is a {how}")
    world.machines[node].went_back = memory.writes
    return partial(world.power_on, node)


def _is_ledger_rolled_back(world: World, node: NodeId) -> bool:
    """Return whether the ledger file was rolled back and has not been completely rewritten since then."""
    return world.machines[node].went_back == world.machines[node].memory.writes or bool(world.machines[node].memory.doubt)


def _choose_replacement_ledger(world: World, node: NodeId, how: str, which: str, others: list[Memory]) -> Backup | None:
    memory = world.machines[node].memory
    if how == "clone":
        other = world.machines.get(NodeId(int(which.removeprefix("n"))))
        return other.memory.make_backup() if other is not None and other.id != node else None
    if how == "another":
        return _ledger_of_another_cluster(memory, [each for each in world.machines if each != node])
    backups = _detectably_old_backups(world, node, others) if how == "snapshot" else list(memory.backups)
    return backups[-min(int(which), len(backups))] if backups else None


def _detectably_old_backups(world: World, node: NodeId, others: list[Memory]) -> list[Backup]:
    """Return this node's backups that every other node could detect as outdated from the data on its own disk."""
    if any(each.doubt for each in others) or any(machine.went_back is not None for machine in world.machines.values()):
        return []
    known = min((each.heard.get(node, Version()) for each in others), default=Version())
    return [each for each in world.machines[node].memory.backups if each.version < known]


def _ledger_of_another_cluster(memory: Memory, others: list[NodeId]) -> Backup:
    rows = memory.ledger.all_rows()
    placed = tuple(
        replace(row, node=others[number % len(others)], generation=row.generation + 5) for number, row in enumerate(rows.placed)
    )
    version = replace(memory.version, seq=memory.version.seq + 100)
    return Backup(version, replace(rows, placed=placed, cluster="another"), dict.fromkeys(others, version))


def _draw_rollback_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    how = dice.choice(("backup", "backup", "snapshot", "snapshot", "clone"))
    return how, f"n{dice.choice(nodes)}" if how == "clone" else str(dice.choice((1, 1, 2, 4, 9)))


STORE_FAULTS: dict[str, Fault] = {
    "store-goes-back": Fault(replace_ledger_file, 3, (50, 3000, 6000, 12_000, 30_000), _draw_rollback_words),
}
"""Maps the fault names in stories and random runs to their definitions."""
