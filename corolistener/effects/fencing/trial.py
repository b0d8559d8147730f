"""Runs fence agents for commands, without the daemon."""

from collections.abc import Awaitable, Callable, Mapping, Sequence

from corolistener.effects.fencing.agent_facts import Facts
from corolistener.effects.fencing.agents import Agent, Asked, FenceAgents, Level
from corolistener.ids import NodeId


async def fetch_metadata(agent: Agent) -> Facts:
    """Return the agent's metadata."""
    runner = _make_agent_runner({})
    try:
        return await runner.fetch_metadata(agent)
    finally:
        await runner.close()


async def validate_options(agent: Agent, names: Mapping[int, str], facts: Facts) -> None:
    """Let the agent check its options for each of its nodes, which are ids. Raises EffectError."""
    runner = _make_agent_runner(names)
    try:
        for node in agent.nodes:
            await runner.validate_options(agent, NodeId(int(node)), facts)
    finally:
        await runner.close()


async def query_power_states(agents: Sequence[Agent], names: Mapping[int, str], nodes: Sequence[int]) -> dict[int, list[Asked]]:
    """Ask for the power of these nodes. They are asked in turn, because a PDU may allow only one session."""
    runner = _make_agent_runner(names, agents)
    try:
        return {node: await runner.query_power_states(NodeId(node)) for node in nodes}
    finally:
        await runner.close()


async def switch_power(level: Level, node: int, name: str, hears: Callable[[NodeId], Awaitable[bool]], on: bool) -> None:
    """Switch a node off or on. Raises EffectError, also if a node that should be off is still heard."""
    runner = FenceAgents(level, {NodeId(node): name}, NodeId(0), hears, lambda *_: None)
    try:
        if on:
            await runner.restore_power(level, NodeId(node))
        else:
            await runner.power_off(level, NodeId(node))
    finally:
        await runner.close()


def _make_agent_runner(names: Mapping[int, str], agents: Sequence[Agent] = ()) -> FenceAgents:
    async def is_always_linked(node: NodeId) -> bool:
        return True

    return FenceAgents(
        agents, {NodeId(node): name for node, name in names.items()}, NodeId(0), is_always_linked, lambda *_: None
    )
