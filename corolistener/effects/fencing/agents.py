"""Runs the fence agents that power off a lost node, in the lanes `fence:NODE` (safety.md, "The argument", 5, agent).

The agents follow the conventions of the package fence-agents. They read options as lines `key=value` on stdin; one option is
`action`. Exit status 0 is success. For `status`, 0 means on, 2 means off, and any other value means unknown. {node} and {name}
in an option are replaced by the node's id and name. Options may contain passwords, so they are passed only on stdin, and are
masked in the output.

The agents of a node form levels, which are tried in order. A level is one agent, or all agents of one group, such as one for
each power supply. A group succeeds only if all its agents report "off" at the same time.

The result "off" is accepted only if all knet links to the node are down or silent, because a node that is heard still runs.
Both take a moment to show after the power-off. The links are therefore checked repeatedly.
"""

import asyncio
import contextlib
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from corolistener.core.protocol import commands
from corolistener.core.protocol.actions import CancelFence, Fence
from corolistener.core.protocol.events import Outcome, Result
from corolistener.coroconf.powerless import is_powerless
from corolistener.effects.fencing import agent_facts
from corolistener.effects.fencing.agent_facts import Facts
from corolistener.errors import EffectError
from corolistener.host.programs import Programs, describe_exit, explain_start_error
from corolistener.ids import NodeId

LINK_S = 5.0
LOOK_S = 0.02
"""LINK_S: the seconds that a link may stay connected after the agent reports "off". LOOK_S: the seconds between checks."""
END_S = 4.0
"""Maximum time needed to terminate a program after its timeout has expired (host/programs)."""
METADATA_S = 10.0
METADATA_BYTES = 1 << 16
"""The limits for an agent's metadata. METADATA_BYTES is the capacity of a pipe."""
LATE_OFF_S = 20.0
"""How long a device may need for a command that a cancelled agent has sent: the default `power_timeout` of fence agents."""
ON = 0
OFF = 2
POWERLESS = "does not cut the power, so its success proves nothing: use an agent for a BMC or a PDU, or a watchdog"
MISTAKE = "Failed: "
USAGE = "Please use '-h' for usage"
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
    - `group`: the agents of a node that have the same group must all switch off; None for an agent that suffices alone.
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
    @property
    def group(self) -> str | None: ...


Level = list[Agent]


def agent_levels(agents: Sequence[Agent], node: int, name: str) -> list[Level]:
    """Return the levels of a node's agents, in the order in which they are tried."""
    found: dict[int | str, Level] = {}
    for position, agent in enumerate(agents):
        if node in agent.nodes or (name and name in agent.nodes):
            found.setdefault(agent.group or position, []).append(agent)
    return list(found.values())


def why_level_is_no_proof(level: Level) -> str:
    """Return why the settings of a level cannot prove that a node is off, or ''."""
    if powerless := next((agent.program for agent in level if is_powerless(agent.program)), ""):
        return f"{powerless} {POWERLESS}"
    if len(level) == 1 and level[0].group:
        return f"group {level[0].group!r} has only one agent for this node: add the agent of the other power supply"
    return ""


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
    - `linked`: returns whether a node may still be heard on corosync's links. Raises EffectError if the link state is unknown.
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
        self._agents = tuple(agents)
        self._names = dict(names)
        self._me = me
        self._linked = linked
        self._tell = tell
        self._programs = Programs()
        self._turns: dict[NodeId, asyncio.Lock] = {}
        self._rising: dict[NodeId, asyncio.Task[None]] = {}
        self._second_looks: dict[NodeId, asyncio.Task[None]] = {}
        self._at_work: dict[NodeId, Level] = {}

    def configure(self, agents: Sequence[Agent], names: Mapping[NodeId, str]) -> None:
        """Set the fence agents and node names for subsequent actions."""
        self._agents = tuple(agents)
        self._names = dict(names)

    async def close(self) -> None:
        """Cancel all power-on attempts in progress, and log each of them. The fenced nodes stay off."""
        for node in {*self._rising, *self._second_looks}:
            await self._cancel_power_on(node)
        self._programs.close()

    def fenceable_nodes(self) -> tuple[NodeId, ...]:
        """Return the sorted ids of the nodes that this node can fence. This node itself is never included."""
        others = (node for node in self._names if node != self._me)
        return tuple(sorted(node for node in others if not all(map(why_level_is_no_proof, self._levels_for_node(node)))))

    def nodes_fenced_by_name(self) -> tuple[NodeId, ...]:
        """Return the sorted ids of the nodes whose agents would be lost, or get other options, if the node were renamed."""

        def depends_on_name(agent: Agent, node: NodeId) -> bool:
            return node not in agent.nodes or any("{name}" in value for _, value in agent.options)

        named = (node for node, name in self._names.items() if name)
        return tuple(
            sorted(n for n in named if any(depends_on_name(agent, n) for level in self._levels_for_node(n) for agent in level))
        )

    def max_fence_duration_ms(self) -> int:
        """Return the longest duration of one action in ms, assuming that every agent and every link check times out."""

        def max_level_duration_s(level: Level) -> float:
            calls = [*level, *level[:-1]]
            return LINK_S + sum(each.timeout_s + END_S for each in calls) + len(level) * (METADATA_S + END_S)

        return int(
            1000
            * max((sum(map(max_level_duration_s, self._levels_for_node(node))) for node in self.fenceable_nodes()), default=0)
        )

    def _levels_for_node(self, node: NodeId) -> list[Level]:
        return agent_levels(self._agents, node, self._names.get(node, ""))

    async def perform(self, action: Fence | CancelFence) -> Outcome:
        """Power a node off. Returns DONE if all agents of a level report "off" and the node is no longer heard.

        Agents with `then = "on"` power the node on again in the background. Cancelling a Fence action terminates the agent. The
        agent may already have powered the node off, so the subsequent CancelFence action powers the node on if the agent has
        `then = "on"`. If all levels fail, raises EffectError with the error of each level.
        """
        node = action.node
        if isinstance(action, CancelFence):
            async with self._turns.setdefault(node, asyncio.Lock()):
                if level := self._at_work.pop(node, []):
                    self._start_power_on(level, node)
                    self._second_looks[node] = asyncio.create_task(self._power_on_after_late_off(level, node))
            return Outcome(Result.DONE)
        if node == self._me:
            raise EffectError("Fence", "a node cannot fence itself")
        found = self._require_levels(node)
        async with self._turns.setdefault(node, asyncio.Lock()), self._sample_links_meanwhile(node):
            await self._cancel_power_on(node)
            failures = []
            for level in found:
                try:
                    await self.power_off(level, node)
                except EffectError as error:
                    failures.append(error.why)
                    self._tell("fence-agent-failed", {"node": str(node), "why": error.why})
                else:
                    self._start_power_on(self._at_work.pop(node), node)
                    return Outcome(Result.DONE, facts=(("agent", " ".join(each.program for each in level)),))
            self._at_work.pop(node, None)
        raise EffectError("Fence", "; ".join(failures))

    @contextlib.asynccontextmanager
    async def _sample_links_meanwhile(self, node: NodeId) -> AsyncIterator[None]:
        """Read the links once while the agents run, so that the silence of a dead node counts from their start."""

        async def sample_links() -> None:
            with contextlib.suppress(EffectError):
                await self._linked(node)

        task = asyncio.create_task(sample_links())
        try:
            yield
        finally:
            task.cancel()

    async def power_off(self, level: Level, node: NodeId) -> None:
        """Switch off with every agent of a level. Raises EffectError unless the node is then certainly off.

        A supply that is already off stays off after a failure. Switching it on could undo the work of the next master.
        """
        facts = await self._fetch_and_check_metadata(level)
        self._at_work[node] = level
        for done, agent in enumerate(level):
            try:
                await self._run_agent(agent, node, "off", facts)
            except EffectError as error:
                left = f" ({done} of {len(level)} supplies of group {agent.group!r} stay off)" if done else ""
                raise EffectError("Fence", error.why + left) from error
        for agent in level[:-1]:  # the node has never lost its power if a supply came back before the last one was cut
            if await self._run_agent(agent, node, "status", facts) != OFF:
                raise EffectError("Fence", f"{agent.program}: a supply of group {agent.group!r} is on again")
        await self._wait_until_node_silent(level[-1], node)

    async def query_power_states(self, node: NodeId) -> list[Asked]:
        """Query the node's power state with each agent, without changing it. Raises EffectError if the node has no agent."""
        found = self._require_levels(node)
        asked = []
        for level in found:
            try:
                facts = await self._fetch_and_check_metadata(level)
            except EffectError as error:
                asked.append(Asked(level[0].program, False, error.why))
            else:
                asked += [await self._query_power_state(agent, node, facts) for agent in level]
        return asked

    async def restore_power(self, level: Level, node: NodeId) -> list[Agent]:
        """Switch on the supplies of a level that are off, whatever `then` says, and return their agents. Raises EffectError."""
        switched = []
        facts = await self._fetch_and_check_metadata(level)
        for agent in level:
            if await self._run_agent(agent, node, "status", facts) == OFF:
                await self._run_agent(agent, node, "on", facts)
                switched.append(agent)
        return switched

    async def validate_options(self, agent: Agent, node: NodeId, facts: Facts) -> None:
        """Let an agent check its options for this node, if it has that action. Raises EffectError."""
        self._expand_options(agent, node, facts)
        if facts.validates:
            await self._run_agent(agent, node, agent_facts.VALIDATE, {agent: facts})

    async def _query_power_state(self, agent: Agent, node: NodeId, facts: Mapping[Agent, Facts]) -> Asked:
        try:
            return Asked(agent.program, True, "off" if await self._run_agent(agent, node, "status", facts) == OFF else "on")
        except EffectError as error:
            return Asked(agent.program, False, error.why)

    async def _fetch_and_check_metadata(self, level: Level) -> dict[Agent, Facts]:
        """Return the metadata of a level's agents. Raises EffectError if the level cannot prove that a node is off."""
        if why := why_level_is_no_proof(level):
            raise EffectError("Fence", why)
        facts = {agent: await self.fetch_metadata(agent) for agent in level}
        for agent in level:
            if facts[agent].powerless:
                raise EffectError("Fence", f"{agent.program} {POWERLESS}")
        return facts

    async def fetch_metadata(self, agent: Agent) -> Facts:
        """Ask an agent for its metadata. The agent gets none of its options."""
        if is_powerless(agent_facts.resolve_program(agent.program)):
            return Facts(powerless=True)
        if not agent_facts.should_query_metadata(agent.program, agent.options):
            return Facts()
        reading, writing = os.pipe()
        os.set_blocking(reading, False)
        try:
            with contextlib.suppress(OSError):  # includes TimeoutError; the next call of the agent reports its error
                async with asyncio.timeout(min(agent.timeout_s, METADATA_S)):
                    await self._programs.run((agent.program,), {}, b"action=metadata\n", stdout=writing)
                return agent_facts.parse_metadata(os.read(reading, METADATA_BYTES))
            return Facts()
        finally:
            os.close(reading)
            os.close(writing)

    async def _run_agent(self, agent: Agent, node: NodeId, wanted: str, facts: Mapping[Agent, Facts]) -> int:
        """Run an agent and return its exit status. On failure, raises EffectError with the agent's last line of output."""
        options = self._expand_options(agent, node, facts[agent])
        stdin = "".join(f"{key}={value}\n" for key, value in (("action", wanted), *options))
        try:
            async with asyncio.timeout(agent.timeout_s):
                program = await self._programs.run((agent.program,), {}, stdin.encode())
        except TimeoutError:
            raise EffectError("Fence", f"{agent.program} {wanted}: has not ended after {agent.timeout_s:g} s") from None
        except OSError as error:
            raise EffectError(
                "Fence", f"{agent.program} {explain_start_error(error, '`corolistener fence agent add NODE PROGRAM`')}"
            ) from error
        if program.code == ON or (wanted == "status" and program.code == OFF):
            return program.code
        # fencing.py ends with a hint at -h, after one line for each mistake in the options.
        mistakes = [line.partition(MISTAKE)[2] for line in program.stderr_lines() if MISTAKE in line]
        said = "; ".join(mistakes) if mistakes and USAGE in program.last_stderr_line() else program.last_stderr_line()
        last = _mask_secrets(said, options)[-SHOWN:]
        raise EffectError("Fence", f"{agent.program} {wanted}: {describe_exit(program.code)}" + (f": {last}" if last else ""))

    def _node_label(self, node: NodeId) -> str:
        return self._names.get(node) or f"node {node}"

    def _require_levels(self, node: NodeId) -> list[Level]:
        """Return the levels of the node's agents. Raises EffectError if it has no agent."""
        if found := self._levels_for_node(node):
            return found
        word = commands.node_argument(node, dict(self._names.items()))
        mend = f"`corolistener fence agent add {word} PROGRAM` adds one"
        raise EffectError("Fence", f"no fence agent is configured for {self._node_label(node)}: {mend}")

    def _expand_options(self, agent: Agent, node: NodeId, facts: Facts) -> tuple[tuple[str, str], ...]:
        """Return the agent's options with {node} and {name} filled in. Raises EffectError if a required name is missing."""
        name = self._names.get(node, "")
        if not name and any("{name}" in value for _, value in agent.options):
            raise EffectError(
                "Fence", f"{agent.program}: its options need the name of node {node}, which has none in corosync.conf"
            )
        options = facts.options_to_pass(agent.options)
        return tuple((key, value.replace("{node}", str(node)).replace("{name}", name)) for key, value in options)

    async def _wait_until_node_silent(self, agent: Agent, node: NodeId) -> None:
        """Wait until the node is no longer heard. Raises EffectError if it still is after LINK_S, or if the state of the links
        is unknown."""
        loop = asyncio.get_running_loop()
        end = loop.time() + LINK_S
        why = "corosync does not say whether a link to it is still connected"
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
        raise EffectError("Fence", f"{agent.program} says that {self._node_label(node)} is off, but {why}")

    def _start_power_on(self, level: Level, node: NodeId) -> None:
        """Begin powering on a fenced node. The node still counts as fenced, even if the power-on fails."""

        async def power_on(agents: Level) -> None:
            for agent in agents:
                try:
                    await self._run_agent(agent, node, "on", {agent: await self.fetch_metadata(agent)})
                except EffectError as error:
                    self._tell("power-on-failed", {"node": str(node), "why": error.why})
                else:
                    self._tell("powered-on", {"node": str(node), "agent": agent.program})

        if agents := [agent for agent in level if agent.then == "on"]:
            self._rising[node] = asyncio.get_running_loop().create_task(power_on(agents))
            self._rising[node].add_done_callback(lambda _: self._rising.pop(node))

    async def _power_on_after_late_off(self, level: Level, node: NodeId) -> None:
        """Power on a node that a cancelled agent's command has switched off late. The first power-on found it still on."""
        await asyncio.sleep(LATE_OFF_S)
        try:
            if agents := [agent for agent in level if agent.then == "on"]:
                for agent in await self.restore_power(agents, node):
                    self._tell("powered-on", {"node": str(node), "agent": agent.program})
        except EffectError as error:
            self._tell("power-on-failed", {"node": str(node), "why": error.why})

    async def _cancel_power_on(self, node: NodeId) -> None:
        """Cancel a running attempt to power the node on. Otherwise the attempt could complete after the next power-off."""
        if (look := self._second_looks.pop(node, None)) is not None and look.cancel():
            await asyncio.wait((look,))
        if (task := self._rising.get(node)) is not None and task.cancel():
            self._tell("power-on-failed", {"node": str(node), "why": "given up"})
            await asyncio.wait((task,))


def _mask_secrets(text: str, options: Sequence[tuple[str, str]]) -> str:
    """Return the text with the agent's option values masked.

    A value need not come back as it was sent: agents strip blanks and quotes, shells join blanks, and Python escapes it.
    """
    secrets = set[str]()
    for key, value in options:
        if len(value) >= TELLTALE or SECRET.search(key):
            bare = value.strip().strip("\"'")
            secrets |= {value.strip(), bare.strip(), " ".join(bare.split()), repr(bare)[1:-1].strip()}
    secrets.discard("")
    for value in sorted(secrets, key=len, reverse=True):
        text = text.replace(value, "***")
    return text
