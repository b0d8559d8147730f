"""Builds the answer to a change of corosync.conf, and changes the shared settings that depend on it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial

from corolistener.answers.changes import (
    Changed,
)
from corolistener.core.model.config import ConfigId
from corolistener.core.model.edits import AddNode, AddNodes, Change, RemoveNode
from corolistener.daemon.node.node import Node
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import files
from corolistener.host.threads import run_in_thread
from corolistener.settings import shared
from corolistener.wire.control.arguments import replace_control_characters

TRIES = 8
AGAIN_S = 0.25


def answer_to_change(local: Node, change: Change, fields: dict[str, str]) -> Changed:
    """Return the answer for the client. `fields` are those of the core's answer."""
    done: Changed = {"version": int(fields["version"])}
    if "needed" in fields:
        done["votes"] = int(fields["votes"])
        done["needed"] = int(fields["needed"])
    if local.core.config_file_states().on_probation:
        done["probation_ms"] = local.config.timing.rollback_ms
    elif isinstance(change, RemoveNode):
        done["probation_ms"] = 0  # programs may rely on the key in this answer
    nodes = local.status()["nodes"]
    members = [node for node in nodes if node["member"]]
    done["stored"] = sum((node["config_version"] or 0) >= done["version"] for node in members)
    done["of"] = len(members)
    ids = {node["ip"]: node["id"] for node in nodes}
    if isinstance(change, AddNode):
        done["id"] = change.id or ids.get(_first_address(change.address), 0)
    if isinstance(change, AddNodes):
        done["ids"] = [ids.get(_first_address(node.address), 0) for node in change.nodes]
    return done


def _first_address(addresses: str) -> str:
    """Return the first of a node's ring addresses, which are separated by commas."""
    return addresses.partition(",")[0].strip()


async def stage_next_settings(local: Node, text: str, current: ConfigId) -> ConfigId:
    """Store the successor of the shared settings `current` on this node, and return its id. Raises RequestRefused."""
    try:
        offered = shared.add_version_header(
            text, current.version + 1, replace_control_characters(local.core.nodes_and_votes().node_name(local.config.me))
        )
        await run_in_thread(partial(local.shared.validate_and_stage, offered))
    except ConfigError as error:
        raise RequestRefused("refused", f"{error}; nothing was changed") from None
    except OSError as error:
        raise RequestRefused(
            "refused", f"{files.describe_error(error, local.shared.store.path)}; nothing was changed"
        ) from None
    return shared.version_and_checksum(offered)


@contextlib.asynccontextmanager
async def retire_fence_agents_after(
    local: Node, change: Change, change_settings: Callable[[ConfigId, ConfigId], Awaitable[None]]
) -> AsyncIterator[None]:
    """Take a node out of the shared fence agents, after the block has removed it.

    For a successor with its id or name, they would report the old machine as off, and a VM could run twice. A node that
    has never been a member keeps the agents that were prepared for it. `node remove` reports an agent that is left.
    """
    if not isinstance(change, RemoveNode) or not local.settings.shared.agents or not local.core.boot_id_of(change.id):
        yield
        return
    name = next((each["name"] for each in local.status()["nodes"] if each["id"] == change.id), "")
    yield
    for _ in range(TRIES):
        with contextlib.suppress(RequestRefused, ConfigError, OSError):
            base = await run_in_thread(local.shared.store.read_installed)
            current = local.core.shared_settings_reports()[0]
            if shared.version_and_checksum(base) != current:
                raise RequestRefused("conflict", "this node lacks the shared settings in force; ask on another node")
            text = shared.toml_body(base, str(local.shared.store.path))
            edited = await run_in_thread(partial(_without_fence_agents_of, text, change.id, name))
            if edited != text:
                await change_settings(await stage_next_settings(local, edited, current), current)
            return
        await asyncio.sleep(AGAIN_S)


def _without_fence_agents_of(text: str, node: int, name: str) -> str:
    from corolistener.settings import editing  # tomlkit is heavy, and rarely needed

    return editing.without_fencing_of(text, node, name)
