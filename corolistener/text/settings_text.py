"""Says on which nodes the shared settings are not in effect, and what to do about it."""

from collections.abc import Collection, Iterable, Iterator
from typing import Literal

from corolistener.answers.changes import SettingsUser, SharedSettings

Topic = Literal["overrides", "restart", "behind", "away"]
AGENTS = "fencing.agent"
WATCHDOG = "fencing.watchdog"
"""Begins the keys that a restart does not apply, because the new process takes over the armed watchdog."""


def node_remarks(state: SharedSettings, path: str, keys: Collection[str] | None = None) -> list[tuple[Topic, str]]:
    """Return one line for each remark, with the nodes that it is about.

    `path` is that of a node's own file. If `keys` are given, other overrides are left out.
    """
    found: dict[tuple[Topic, str], list[str]] = {}
    restart = _restart_advice(state)
    for node in state["nodes"]:
        for remark in (*_key_remarks(node, path, keys, restart), *_version_remarks(node, state["version"])):
            found.setdefault(remark, []).append(node["name"] or f"node {node['id']}")
    return [(topic, f"{', '.join(names)}: {text}") for (topic, text), names in found.items()]


def _restart_advice(state: SharedSettings) -> str:
    """Return how to restart the daemons now. `settings restart` is refused while a node is away."""
    if all(node["member"] for node in state["nodes"]):
        return "run `corolistener settings restart`, which restarts one daemon after the other"
    return "run `systemctl restart corolistener` there, on one node after the other"


def keys_applied_by_restart(waiting: Iterable[str]) -> list[str]:
    """Return those of the waiting keys that a restart of the daemon applies."""
    return [key for key in waiting if not key.startswith(WATCHDOG)]


def _key_remarks(node: SettingsUser, path: str, keys: Collection[str] | None, restart: str) -> Iterator[tuple[Topic, str]]:
    overrides = [key for key in node["overrides"] if keys is None or key in keys]
    if AGENTS in overrides:
        yield "overrides", f"{path} has fence agents too, which are tried first"
    if named := ", ".join(key for key in overrides if key != AGENTS):
        yield "overrides", f"{path} overrides {named}: to use the shared value, remove that line and reload corolistener"
    if named := ", ".join(keys_applied_by_restart(node["restart"])):
        yield "restart", f"to apply {named}, {restart}"
    if named := ", ".join(key for key in node["restart"] if key.startswith(WATCHDOG)):
        yield "restart", f"to apply {named}, stop and start corolistener on one node after the other; a stop moves the VMs"


def _version_remarks(node: SettingsUser, version: int) -> Iterator[tuple[Topic, str]]:
    if node["current"] is False:
        yield "behind", f"does not use version {version} yet" + (f": {node['why']}" if node["why"] else "")
    elif version and not node["member"]:
        yield "away", f"away; fetches version {version} when it is back"
    elif version and node["current"] is None:
        yield "behind", "has not reported its version"
