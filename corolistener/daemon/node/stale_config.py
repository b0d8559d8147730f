"""Fetches corosync.conf if the local corosync exits because the other nodes have a newer file, or logs why that fails.

corosync exits when it joins a cluster with a higher config_version. Its unit runs `config pull` before each start, but that
can fail, for example if the unit's sandbox hides the program, and corosync starts nevertheless.
"""

import asyncio
from dataclasses import replace

from corolistener.core.model.view import NO_RING
from corolistener.daemon.node.node import Node
from corolistener.effects.peer.pull import TIMEOUT_S, Answered, PullResult, query_other_nodes
from corolistener.errors import CorolistenerError
from corolistener.host.programs import Programs, describe_exit, own_command_line
from corolistener.host.threads import run_in_thread
from corolistener.host.ticks import sleep_until_tick

LOOK_S = 2.0
ASK_AGAIN_S = 15.0
TELL_AGAIN_S = 60.0
SOON_S = 2.0
FETCH_S = 60.0
FETCHED = "the file was fetched; if corosync does not start by itself, run `systemctl start corosync`"
WAY_OUT = "mend that, run `corolistener config pull`, then `systemctl start corosync`"


def ask_peers_for_config(node: Node) -> tuple[Answered, ...]:
    """Ask the other nodes for their corosync.conf, and return the answers that arrive within SOON_S. Blocks."""
    asked = _compare_with_peers(node, SOON_S)
    return asked.answers if asked is not None else ()


async def keep_fetching_newer_config(node: Node) -> None:
    """While corosync is unreachable, fetch a newer corosync.conf of another node, and log that. Runs until cancelled."""
    while True:
        await node.turned.wait_until(lambda: node.core.ring == NO_RING)
        await sleep_until_tick(LOOK_S)
        if node.core.ring == NO_RING:
            behind = await run_in_thread(lambda: _compare_with_peers(node, TIMEOUT_S))
            if node.core.ring != NO_RING:
                continue  # the ring brings the file
            if behind is None or behind.chosen is None or behind.local is None:
                await asyncio.sleep(ASK_AGAIN_S)
                continue
            who = next(answer.node for answer in behind.answers if answer.id == behind.chosen)
            versions = {"version": behind.local.version, "newest": behind.chosen.version}
            if failure := await _run_config_pull(node, behind.chosen.version):
                node.log.say("config-behind", **versions, node=who, why=f"the file cannot be fetched: {failure}; {WAY_OUT}")
                await asyncio.sleep(TELL_AGAIN_S)
            else:
                node.log.say("config-behind", **versions, node=who, why=FETCHED)


async def _run_config_pull(node: Node, version: int) -> str:
    """Run `config pull`, which also renews certificates. Return why the file is still older than `version`, or ''."""
    try:
        async with asyncio.timeout(FETCH_S):
            program = await Programs().run([*own_command_line(node.settings.path), "config", "pull"], {}, b"")
            present = await run_in_thread(node.config_file.versions.read_current_version)
            if present.id.version >= version:
                return ""
    except TimeoutError:
        return f"`config pull` has not ended within {FETCH_S:g} s"
    except (OSError, CorolistenerError) as error:
        return str(error)
    return program.last_stderr_line().removeprefix("corolistener: ") or describe_exit(program.code)


def _compare_with_peers(node: Node, timeout_s: float) -> PullResult | None:
    """Compare corosync.conf with the files of the other nodes. Return None if the comparison fails."""
    try:
        return query_other_nodes(replace(node.pull_parameters(), timeout_s=timeout_s))
    except CorolistenerError:
        return None
