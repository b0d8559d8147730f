"""Checks a new fence agent with the daemon's own rules, and its options with the agent's metadata. No device is contacted."""

import asyncio
import difflib
import os
import re
import shlex
from collections.abc import Iterator, Mapping

from corolistener.core.model.config import ProofKind
from corolistener.coroconf.powerless import is_powerless
from corolistener.effects.fencing import agent_facts, agents, trial
from corolistener.effects.fencing.agent_facts import Facts, normalize_option_name
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import trust
from corolistener.settings.schema import Agent, Settings

HAS_METADATA = re.compile(rb"<resource-agent|from fencing import")
"""Only such a program is run. Another script may ignore `action`, and would switch a healthy node off."""
TYPO = 0.75
"""An unknown option that is at least this similar to a missing option is refused. Agents ignore other unknown options."""


def fetch_metadata(agent: Agent) -> Facts:
    """Return the agent's metadata. Raises RequestRefused or ConfigError if the daemon would never use the program."""
    for objection in trust.untrusted_program_errors([agent.program]):
        raise objection
    if not os.path.exists(agent.program):
        raise RequestRefused("refused", f"{agent.program}: no program exists; `corolistener fence agent programs` lists them")

    facts = asyncio.run(trial.fetch_metadata(agent)) if agent_facts.source_contains(agent.program, HAS_METADATA) else Facts()
    if facts.powerless or is_powerless(agent.program) or is_powerless(agent_facts.resolve_program(agent.program)):
        raise RequestRefused("refused", f"{agent.program} {agents.POWERLESS}")
    return facts


def validate_agent(agent: Agent, names: Mapping[int, str]) -> list[str]:
    """Return remarks about the options. Raises RequestRefused if the agent cannot work. `names`: the nodelist's names by id."""
    facts = fetch_metadata(agent)
    listing = f"`corolistener fence agent options {shlex.quote(agent.program)}` lists the options"
    unknown = _find_unknown_options(agent, facts, listing)
    try:
        asyncio.run(trial.validate_options(agent, names, facts))
    except EffectError as error:
        ignored = f"; it has no option {', '.join(unknown)}" if unknown else ""
        raise RequestRefused("bad-request", f"{error.why}{ignored}; {listing}") from None
    remarks = [f"{agent.program} has no option {', '.join(unknown)}, and ignores that; {listing}"] if unknown else []
    if agent_facts.treats_missing_as_off(agent.options):
        remarks.append("with missing_as_off, a wrong plug name counts as proof that a node is off")
    return remarks


def _find_unknown_options(agent: Agent, facts: Facts, listing: str) -> list[str]:
    """Return the options that the metadata lacks. Raises RequestRefused for a mistyped or a missing option."""
    given = {normalize_option_name(name) for name, _ in agent.options}
    known = {name for each in facts.parameters for name in each.names}
    missing = [each for each in facts.parameters if given.isdisjoint(each.names)]
    unknown = sorted(given - known) if known else []
    for name in unknown:
        for meant in difflib.get_close_matches(name, [it for each in missing for it in each.names], 1, TYPO):
            raise RequestRefused("bad-request", f"{agent.program} has no option {name!r}; did you mean {meant!r}?")
    # An agent that validates knows better than its metadata, which cannot say "one of these two".
    if not facts.validates and (required := [each.names[0] for each in missing if each.required]):
        raise RequestRefused("bad-request", f"{agent.program} needs {', '.join(required)}; {listing}")
    return unknown


def reasons_not_used(agent: Agent, settings: Settings, names: Mapping[int, str]) -> Iterator[str]:
    """Yield why the settings do not use an agent that they contain. A later command can change that."""
    if ProofKind.AGENT not in settings.fencing.proofs:
        yield "no fence agent is used until fencing.proofs contains `agent`"
    levels = (level for node in agent.nodes for level in agents.agent_levels(settings.agents, int(node), names[int(node)]))
    for why in dict.fromkeys(agents.why_level_is_no_proof(level) for level in levels if agent in level):
        if why:
            yield f"not used yet: {why}"
