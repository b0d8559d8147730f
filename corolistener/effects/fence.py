"""Runs the fence agents that power off a lost node, in the lanes `fence:NODE` (safety.md, "The argument", 5, agent).

The agents follow the conventions of the package fence-agents. They read options as lines `key=value` on stdin; one option is
`action`. Exit status 0 is success. For `status`, 0 means on, 2 means off, and any other value means unknown. {node} and {name}
in an option are replaced by the node's id and name. Options may contain passwords, so they are passed only on stdin, and are
masked in the output.

The result "off" is accepted only if all knet links to the node are down, because a connected link shows that the node still
runs. knet detects a dead link by pings, so a link can appear connected for a moment after the power-off. The links are
therefore checked repeatedly.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from corolistener.core.protocol.actions import CancelFence, Fence
from corolistener.core.protocol.events import Outcome, Result
from corolistener.effects.programs import Programs, how, remedy
from corolistener.errors import EffectError
from corolistener.ids import NodeId

LINK_S, LOOK_S = 5.0, 0.1
"""LINK_S: the seconds that a link may stay connected after the agent reports "off". LOOK_S: the seconds between checks."""
END_S = 4.0
"""Maximum time needed to terminate a program after its timeout has expired (effects/programs)."""
ON, OFF = 0, 2
SHOWN = 300
"""Maximum length of an agent's last output line in a report, in characters."""
SECRET = re.compile("pass|secret|token|key|community|auth|cred", re.IGNORECASE)
TELLTALE = 4
"""Option values of at least this length are always masked in an agent's output. A shorter value is masked only if the option
name matches SECRET, because masking ports and flags would make messages unreadable."""

Tell = Callable[[str, Mapping[str, str]], None]


class Agent(Protocol):
    """The settings of one fence agent.

    - `nodes`: the ids or names of the nodes that the agent can power off.
    - `then`: "on" if the agent must power a node on again after fencing it.
    """

    @property
    def nodes(self) -> tuple[int | str, ...]: ...
    @property
    def program(self) -> str: ...
    @property
    def options(self) -> tuple[tuple[str, str], ...]: ...
    @property
    def timeout_s(self) -> float: ...
    @property
    def then(self) -> str: ...


class Asked(NamedTuple):
    """The result of asking a fence agent for a node's power state.

    - `ok`: True if the agent reported the state successfully.
    - `words`: "on", "off", or the error message.
    """

    program: str
    ok: bool
    words: str


class FenceAgents:
    """The fence agents of this node.

    - `names`: maps each node id in the nodelist to the node's name.
    - `linked`: returns whether a corosync link to a node is connected. Raises EffectError if the link state is unknown.
    - `tell`: writes a log entry.
    """

    def __init__(
        self,
        agents: Sequence[Agent],
        names: Mapping[NodeId, str],
        me: NodeId,
        linked: Callable[[NodeId], Awaitable[bool]],
        tell: Tell,
    ) -> None:
        self._agents, self._names, self._me = tuple(agents), dict(names), me
        self._linked, self._tell = linked, tell
        self._programs = Programs()
        self._turns: dict[NodeId, asyncio.Lock] = {}
        self._rising: dict[NodeId, asyncio.Task[None]] = {}
        self._at_work: dict[NodeId, Agent] = {}

    def configure(self, agents: Sequence[Agent], names: Mapping[NodeId, str]) -> None:
        """Set the fence agents and node names for subsequent actions."""
        self._agents, self._names = tuple(agents), dict(names)

    async def close(self) -> None:
        """Cancel all power-on attempts in progress, and log each of them. The fenced nodes stay off."""
        for node in list(self._rising):
            await self._stay_down(node)
        self._programs.close()

    def nodes(self) -> tuple[NodeId, ...]:
        """Return the sorted ids of the nodes that this node can fence. This node itself is never included."""
        return tuple(sorted(node for node in self._names if node != self._me and self._levels(node)))

    def longest_ms(self) -> int:
        """Return the longest duration of one action in ms, assuming that every agent and every link check times out."""
        sums = [sum(each.timeout_s + END_S + LINK_S for each in self._levels(node)) for node in self.nodes()]
        return int(1000 * max(sums, default=0))

    def _levels(self, node: NodeId) -> list[Agent]:
        """The agents for a node, in the order in which they are tried."""
        name = self._names.get(node, "")
        return [each for each in self._agents if any(wanted == node or (name and wanted == name) for wanted in each.nodes)]

    async def perform(self, action: Fence | CancelFence) -> Outcome:
        """Power a node off. Returns DONE if an agent reports "off" and all links to the node are down.

        If the agent has `then = "on"`, the node is powered on again in the background. Cancelling a Fence action terminates the
        agent. The agent may already have powered the node off, so the subsequent CancelFence action powers the node on if the
        agent has `then = "on"`. If all agents fail, raises EffectError with the error of each agent.
        """
        node = action.node
        if isinstance(action, CancelFence):
            async with self._turns.setdefault(node, asyncio.Lock()):
                interrupted = self._at_work.pop(node, None)
                if interrupted is not None and interrupted.then == "on":
                    self._raise(interrupted, node)
            return Outcome(Result.DONE)
        if node == self._me:
            raise EffectError("Fence", "a node cannot fence itself")
        if not (levels := self._levels(node)):
            raise EffectError("Fence", f"no fence agent is configured for node {node}")
        async with self._turns.setdefault(node, asyncio.Lock()):
            await self._stay_down(node)
            failures = []
            for agent in levels:
                self._at_work[node] = agent
                try:
                    await self._switch(agent, node, "off")
                    await self._contradicted(agent, node)
                except EffectError as error:
                    failures.append(error.why)
                    self._tell("fence-agent-failed", {"node": str(node), "why": error.why})
                else:
                    del self._at_work[node]
                    if agent.then == "on":
                        self._raise(agent, node)
                    return Outcome(Result.DONE, facts=(("agent", agent.program),))
            del self._at_work[node]
        raise EffectError("Fence", "; ".join(failures))

    async def test(self, node: NodeId) -> list[Asked]:
        """Query the node's power state with each agent, without changing it. Raises EffectError if the node has no agent."""
        if not (levels := self._levels(node)):
            raise EffectError("Fence", f"no fence agent is configured for node {node}")
        found = []
        for agent in levels:
            try:
                off = await self._switch(agent, node, "status") == OFF
                found.append(Asked(agent.program, True, "off" if off else "on"))
            except EffectError as error:
                found.append(Asked(agent.program, False, error.why))
        return found

    async def _switch(self, agent: Agent, node: NodeId, wanted: str) -> int:
        """Run an agent and return its exit status. On failure, raises EffectError with the agent's last line of output."""
        options = self._filled(agent, node)
        stdin = "".join(f"{key}={value}\n" for key, value in (("action", wanted), *options))
        try:
            async with asyncio.timeout(agent.timeout_s):
                program = await self._programs.run((agent.program,), {}, stdin.encode())
        except TimeoutError:
            raise EffectError("Fence", f"{agent.program} {wanted}: has not ended after {agent.timeout_s:g} s") from None
        except OSError as error:
            raise EffectError("Fence", f"{agent.program} {remedy(error, '[[fencing.agent]]')}") from error
        if program.code == ON or (wanted == "status" and program.code == OFF):
            return program.code
        last = _blotted(program.last_line(), options)[-SHOWN:]
        raise EffectError("Fence", f"{agent.program} {wanted}: {how(program.code)}" + (f": {last}" if last else ""))

    def _filled(self, agent: Agent, node: NodeId) -> tuple[tuple[str, str], ...]:
        """Return the agent's options with {node} and {name} filled in. Raises EffectError if a required name is missing."""
        name = self._names.get(node, "")
        if not name and any("{name}" in value for _, value in agent.options):
            raise EffectError(
                "Fence", f"{agent.program}: its options need the name of node {node}, which has none in corosync.conf"
            )
        return tuple((key, value.replace("{node}", str(node)).replace("{name}", name)) for key, value in agent.options)

    async def _contradicted(self, agent: Agent, node: NodeId) -> None:
        """Wait until all links to the node are down. Raises EffectError if a link is up after LINK_S, or if the state of the
        links is unknown."""
        loop = asyncio.get_running_loop()
        end, why = loop.time() + LINK_S, "corosync does not say whether a link to it is still connected"
        try:
            async with asyncio.timeout(LINK_S + LOOK_S):
                while await self._linked(node):
                    why = "a link to it is still connected"
                    if loop.time() >= end:
                        break
                    await asyncio.sleep(LOOK_S)
                else:
                    return
        except TimeoutError:
            pass
        except EffectError as error:
            why = error.why
        raise EffectError("Fence", f"{agent.program} says that node {node} is off, but {why}")

    def _raise(self, agent: Agent, node: NodeId) -> None:
        """Begin powering on a fenced node. The node still counts as fenced, even if the power-on fails."""

        async def rise() -> None:
            try:
                await self._switch(agent, node, "on")
            except EffectError as error:
                self._tell("power-on-failed", {"node": str(node), "why": error.why})
            else:
                self._tell("powered-on", {"node": str(node), "agent": agent.program})

        self._rising[node] = asyncio.get_running_loop().create_task(rise())
        self._rising[node].add_done_callback(lambda _: self._rising.pop(node))

    async def _stay_down(self, node: NodeId) -> None:
        """Cancel a running attempt to power the node on. Otherwise the attempt could complete after the next power-off."""
        if (task := self._rising.get(node)) is not None and task.cancel():
            self._tell("power-on-failed", {"node": str(node), "why": "given up"})
            await asyncio.wait((task,))


def _blotted(text: str, options: Sequence[tuple[str, str]]) -> str:
    """Return the text with the agent's option values masked."""
    secrets = {value for key, value in options if value and (len(value) >= TELLTALE or SECRET.search(key))}
    for value in sorted(secrets, key=len, reverse=True):
        text = text.replace(value, "***")
    return text
