"""Replaces systemd's keeper after an update, once no VM depends on it (hold.md#why-a-second-process).

The package leaves the old keeper running, and creates the file OUTDATED. The file stays until a daemon has done this work.
"""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

from corolistener.daemon.process.log import Log
from corolistener.effects.keeper import ending, process
from corolistener.errors import EffectError
from corolistener.host import programs, systemd
from corolistener.host.threads import run_in_thread
from corolistener.host.ticks import sleep_until_tick

OUTDATED = "keeper.outdated"
"""In the unit's RUNTIME_DIRECTORY, because the package does not know `[paths] run`."""
LOOK_S = 1.0
CALM_LOOKS = 5
"""A daemon that crashes at its first decisions still needs the old keeper."""
TRIAL_S = 60.0
RETRY_S = 600.0
LOAD = f"import sys; sys.path.append(sys.argv[1]); from {process.__name__} import load; load()"


async def renew_if_outdated(dispensable: Callable[[], bool], log: Log) -> None:
    """Replace an outdated keeper, and then wait until cancelled. `dispensable` returns whether the keeper may be away now."""
    directory = os.environ.get("RUNTIME_DIRECTORY")
    while directory is not None and await run_in_thread(Path(directory, OUTDATED).exists):
        try:
            await _replace_keeper(dispensable)
            await run_in_thread(Path(directory, OUTDATED).unlink)
            log.say("keeper-replaced")
        except (EffectError, OSError) as error:
            log.say("keeper-outdated", why=error)
            await asyncio.sleep(RETRY_S)
    await asyncio.Event().wait()


async def _replace_keeper(dispensable: Callable[[], bool]) -> None:
    """Wait until the keeper is dispensable, check that the new keeper loads, and restart it. The trial comes after the wait,
    because the files may change during a wait of hours."""
    while True:
        await _wait_until_dispensable(dispensable)
        await _run_trial_start([*programs.own_command_line(None), "keeper", "--help"])
        await _run_trial_start([*ending.PYTHON, "-c", LOAD, ending.TOP])
        if dispensable():
            await run_in_thread(systemd.restart_keeper)
            return


async def _wait_until_dispensable(dispensable: Callable[[], bool]) -> None:
    looks = 0
    while looks < CALM_LOOKS:
        await sleep_until_tick(LOOK_S)
        looks = looks + 1 if dispensable() else 0


async def _run_trial_start(words: list[str]) -> None:
    """Run the imports of one stage of the keeper's start. Raises EffectError or OSError."""
    try:
        async with asyncio.timeout(TRIAL_S):
            program = await programs.Programs().run(words, {}, b"")
    except TimeoutError:
        raise EffectError("the new keeper", f"does not load within {TRIAL_S:.0f} s") from None
    if program.code:
        raise EffectError("the new keeper", program.last_stderr_line() or programs.describe_exit(program.code))
