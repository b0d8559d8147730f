"""The effect of lanes `fence:NODE`: runs programs that power off a lost node (safety.md, "The argument", 5, agent).

The programs follow the convention of fence-agents. They read options as lines `key=value` on stdin; one option is `action`.
Exit status 0 is success. For `status`, 0 means on, 2 means off, and any other value means unknown. {node} and {name} in an
option are replaced by the node's id and name. Options may be passwords, so they are only on stdin, and masked in output.

An agent that reports "off" is believed unless a knet link contradicts it, because a node that is off has no links. knet detects
a dead link by pings, so a link may outlive its node for a moment. The links are therefore checked repeatedly.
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
"""How long a link may stay connected after the agent reports "off", and the interval between two checks of the link."""
END_S = 4.0
"""Upper bound for the time that a program needs to end after its timeout (effects/programs)."""
ON, OFF = 0, 2
SHOWN = 300
"""Maximum length of an agent's last output line in a report, in characters."""
SECRET = re.compile("pass|secret|token|key|community|auth|cred", re.IGNORECASE)
TELLTALE = 4
"""A value of at least this length is masked whatever its option is called. Shorter values (a port, a flag) are not secret, and
masking them would make messages unreadable."""

Tell = Callable[[str, Mapping[str, str]], None]


class Agent(Protocol):
    """A configured program. `nodes`: ids or names that it can power off. `then`: "on" if they are powered on afterwards."""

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
    """An agent's answer about a node's power. `ok`: the agent works and knows the state. `words`: "on", "off", or the error."""

    program: str
    ok: bool
    words: str


class FenceAgents:
    """The fence agents of this node. `names` maps ids to names of the nodelist. `linked` returns whether a corosync link to a
    node is connected, and raises EffectError if that is unknown. `tell` writes log entries."""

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
        """Use these agents and names from the next action on."""
        self._agents, self._names = tuple(agents), dict(names)

    async def close(self) -> None:
        """Cancel all power-on attempts in progress, and log each of them. The fenced nodes stay off."""
        for node in list(self._rising):
            await self._stay_down(node)
        self._programs.close()

    def nodes(self) -> tuple[NodeId, ...]:
        """The nodes that can be fenced from here, sorted; never this node."""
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
        """Power a node off. Returns DONE if an agent reports "off" and no link contradicts it. If configured, the node is then
        powered on again; the action does not wait for that. Cancelling the action ends the agent. The CancelFence action
        that follows powers on a node that was powered off meanwhile. Raises EffectError with the error of each agent."""
        node = action.node
        if isinstance(action, CancelFence):
            async with self._turns.setdefault(node, asyncio.Lock()):
                interrupted = self._at_work.pop(node, None)
                if interrupted is not None and interrupted.then == "on":
                    self._raise(interrupted, node)
            return Outcome(Result.DONE)
        if node == self._me:
            raise EffectError("Fence", "this is the node itself")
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
        """Ask each agent in turn for the node's power state, and change nothing. Raises EffectError without agents."""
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
        """Run an agent and return its exit status. Raises EffectError with its last output line unless it succeeded."""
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
        """The options for this node. Raises EffectError if an option needs the node's name and it has none."""
        name = self._names.get(node, "")
        if not name and any("{name}" in value for _, value in agent.options):
            raise EffectError(
                "Fence", f"{agent.program}: its options want the name of node {node}, which has none in corosync.conf"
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
        """Start to power on a node that was powered off. The node counts as fenced whether or not this works."""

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
        """Cancel a power-on of the node before it is powered off. In the other order the node could end up on."""
        if (task := self._rising.get(node)) is not None and task.cancel():
            self._tell("power-on-failed", {"node": str(node), "why": "given up"})
            await asyncio.wait((task,))


def _blotted(text: str, options: Sequence[tuple[str, str]]) -> str:
    """The text with the values of options masked."""
    secrets = {value for key, value in options if value and (len(value) >= TELLTALE or SECRET.search(key))}
    for value in sorted(secrets, key=len, reverse=True):
        text = text.replace(value, "***")
    return text
