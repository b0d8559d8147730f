"""Asks a fence agent that is not in the settings yet about itself. Nothing is switched."""

from collections.abc import Mapping

from corolistener.effects.fencing.agent_facts import Facts
from corolistener.effects.fencing.agents import Agent, FenceAgents
from corolistener.ids import NodeId


async def metadata(agent: Agent) -> Facts:
    """Return the agent's metadata."""
    runner = _runner({})
    try:
        return await runner.facts(agent)
    finally:
        await runner.close()


async def validate(agent: Agent, names: Mapping[int, str], facts: Facts) -> None:
    """Let the agent check its options for each of its nodes, which are ids. Raises EffectError."""
    runner = _runner(names)
    try:
        for node in agent.nodes:
            await runner.validate(agent, NodeId(int(node)), facts)
    finally:
        await runner.close()


def _runner(names: Mapping[int, str]) -> FenceAgents:
    async def linked(node: NodeId) -> bool:
        return True

    return FenceAgents((), {NodeId(node): name for node, name in names.items()}, NodeId(0), linked, lambda *_: None)
