"""Changes single keys and fence agents in a TOML text, and keeps its comments. The text must be valid settings."""

import tomllib
from collections.abc import Mapping, Sequence
from typing import Any

import tomlkit
from tomlkit.items import AoT, InlineTable


def with_values(text: str, values: Mapping[str, object]) -> str:
    """Return the text with these values for the keys, which are written as `table.key`. None removes a key."""
    wanted = tomllib.loads(text)
    document: Any = tomlkit.parse(text)
    for name, value in values.items():
        for tables in (wanted, document):
            _set_or_remove_key(tables, *name.split(".", 1), value=value)
    return _dump_verified(document, wanted)


def with_agents(text: str, agents: Sequence[Mapping[str, Any]]) -> str:
    """Return the text with exactly these fence agents. Those that stay keep their order, and new agents follow them."""
    wanted = tomllib.loads(text)
    document: Any = tomlkit.parse(text)
    before = wanted.get("fencing", {}).get("agent", [])
    _set_or_remove_key(wanted, "fencing", "agent", value=list(agents) or None)
    tables = document.get("fencing", {}).get("agent")
    if isinstance(tables, AoT):
        for position in reversed([position for position, agent in enumerate(before) if agent not in agents]):
            del tables[position]
    return _dump_verified(document, wanted, "".join(_format_agent_table(agent) for agent in agents if agent not in before))


def without_fencing_of(text: str, node: int, name: str) -> str:
    """Return the text in which no fence agent names this node.

    An agent without another node stays, under a name that no node has, because `fence agent remove` goes by position.
    """
    wanted = tomllib.loads(text)
    document: Any = tomlkit.parse(text)
    for position, agent in enumerate(wanted.get("fencing", {}).get("agent", ())):
        others = [each for each in agent["nodes"] if each not in (node, name)]
        if others != agent["nodes"]:
            agent["nodes"] = others or [f"removed-{name or node}"]
            document["fencing"]["agent"][position]["nodes"] = agent["nodes"]
    return text if wanted == tomllib.loads(text) else _dump_verified(document, wanted, "")


def _set_or_remove_key(tables: Any, table: str, key: str, *, value: object) -> None:
    if value is not None:
        tables.setdefault(table, {})
        tables[table][key] = value
    elif key in tables.get(table, ()):
        del tables[table][key]
        if not tables[table]:  # an empty [database] has a meaning
            del tables[table]


def _format_agent_table(agent: Mapping[str, Any]) -> str:
    lines = (f"{key} = {_format_toml_value(value)}\n" for key, value in agent.items())
    return "\n[[fencing.agent]]\n" + "".join(lines)


def _format_toml_value(value: Any) -> str:
    if not isinstance(value, dict):
        return str(tomlkit.item(value).as_string())
    table: InlineTable = tomlkit.inline_table()
    table.update(value)
    return table.as_string()


def _dump_verified(document: Any, wanted: dict[str, Any], more: str = "") -> str:
    """Return the edited text if it means what is wanted. Some layouts cannot be edited in place, and lose their comments."""
    text = (tomlkit.dumps(document).rstrip() + "\n" + more).lstrip("\n")
    try:
        return text if tomllib.loads(text) == wanted else tomlkit.dumps(wanted)
    except tomllib.TOMLDecodeError:
        return tomlkit.dumps(wanted)
