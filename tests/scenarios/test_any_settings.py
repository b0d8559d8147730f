"""No settings that the validation accepts may harm a healthy cluster: at its start, after a change, or on one node alone."""

from dataclasses import asdict, replace
from pathlib import Path
from random import Random

import pytest
from gate import first_in_gate

from corolistener.errors import ConfigError
from corolistener.ids import NodeId, VmName
from corolistener.settings import schema
from corolistener.settings.types import key_types_of
from corolistener.sim.corosync.votequorum import parse_quorum_options
from corolistener.sim.runs import cluster
from corolistener.sim.world.options import Options, VmOptions, parse_vm
from corolistener.sim.world.world import World

SEEDS = (6, 15, 21, 24, 0, 1, 2, 3)
"""The first four have found faults."""
TOKEN_MS, CONSENSUS_MS, SYNC_MS = 1650, 1980, 2000
"""The timers of the simulated corosync, and of its quorum device."""
KEYS = [
    (table, key) for table in ("fencing", "disk") for key in key_types_of(schema.TABLES[table]) if key.endswith(("_ms", "_s"))
]
VALUES_MS = (0, 20, 100, 300, 1000, 2500, 15_000, 60_000, 600_000, 3_600_000)
"""These include both ends of every range."""
CLUSTERS = {"three": (3, ""), "three with a disk": (3, "disk"), "two_node": (2, "two_node"), "arbiter": (2, "disk arbiter")}


def accepted(directory: Path, chosen: dict[tuple[str, str], int], sync_ms: int) -> schema.Settings | None:
    """Return the settings with these durations, if `settings set` would accept them."""
    tables = {"fencing": "", "disk": 'device = "/dev/sdx"\n'}
    for (table, key), ms in chosen.items():
        tables[table] += f"{key} = {ms if key.endswith('_ms') else ms / 1000}\n"
    path = directory / "corolistener.toml"
    path.write_text("".join(f"[{table}]\n{text}" for table, text in tables.items()))
    try:
        settings = schema.load(str(path))
        settings.derive_timing(TOKEN_MS, CONSENSUS_MS, sync_ms)
    except ConfigError:
        return None
    return settings


def draw(dice: Random, directory: Path, sync_ms: int) -> schema.Settings:
    """Change one duration after the other, and keep each change that is accepted."""
    chosen, settings = {}, accepted(directory, {}, sync_ms)
    for key in dice.choices(KEYS, k=3 * len(KEYS)):
        tried = {**chosen, key: dice.choice(VALUES_MS)}
        if (found := accepted(directory, tried, sync_ms)) is not None:
            chosen, settings = tried, found
    assert settings is not None
    return settings


def live(world: World, *heartbeats_ms: int) -> None:
    """Run for longer than the shortest lease, and than a slow heartbeat if that takes few steps."""
    world.pass_time(6000 + min(max(heartbeats_ms), 10 * min(heartbeats_ms), 15_000))


@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_healthy_cluster_stays_unharmed(seed: int, tmp_path: Path) -> None:
    dice, (count, words) = Random(seed), list(CLUSTERS.values())[seed % len(CLUSTERS)]
    sync_ms = SYNC_MS if "arbiter" in words else 0
    drawn = [draw(dice, tmp_path, sync_ms) for _ in range(3)]
    first, shared, own = (each.derive_timing(TOKEN_MS, CONSENSUS_MS, sync_ms) for each in drawn)
    print(words, drawn[0].disk, drawn[0].fencing.watchdog_timeout_ms, first, shared, own, sep="\n")
    options = Options(
        timing=first,
        two_node="two_node" in words,
        quorum=parse_quorum_options(["device=1", "arbiter"] if sync_ms else []),
        disk=drawn[0].disk.core_config() if "disk" in words else None,
        vms=VmOptions(watchdog_ms=drawn[0].fencing.watchdog_timeout_ms, agents=True, locks=True),
    )
    world = cluster.build_world([50, 40, 30][:count], options)
    vms = world.vm_world
    assert vms is not None
    for node in world.machines:
        world.power_on(node)
    live(world, first.heartbeat_ms)
    for node in world.machines:
        vms.create_vm_by_hand(parse_vm(VmName(f"v{node}"), ()), node)
    live(world, first.heartbeat_ms)
    boots = [machine.boot for machine in world.machines.values()]

    slowest_ms = max(each.heartbeat_ms for each in (first, shared, own))
    shortest_ms = min(each.lease_ms for each in (first, shared, own))
    options.timing = replace(first, heartbeat_ms=slowest_ms, lease_ms=shortest_ms)  # the checkers know only one timing
    world.shared.request_change(NodeId(1), asdict(shared))
    live(world, first.heartbeat_ms, shared.heartbeat_ms)
    assert [daemon.config.timing for daemon in world.daemons.values()] == [shared] * count
    world.reconfigure_daemon(dice.choice(list(world.machines)), timing=own)
    live(world, shared.heartbeat_ms, own.heartbeat_ms)

    assert [machine.boot for machine in world.machines.values() if machine.powered] == boots
    assert not vms.executions.past, "a VM was suspended or stopped"
    assert {name: list(nodes) for name, nodes in vms.executions.now.items()} == {f"v{node}": [node] for node in world.machines}
    assert sum(machine.service for machine in world.machines.values()) == 1
