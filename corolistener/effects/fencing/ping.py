"""The effect of lanes `ping:NODE`: asks the VMs of a lost node for a sign of life, with one call of fping."""

import asyncio
from collections.abc import Collection
from functools import partial

from corolistener.core.model import addresses
from corolistener.core.protocol.actions import PingVms
from corolistener.core.protocol.events import Outcome, Result
from corolistener.errors import EffectError
from corolistener.host.programs import Programs, describe_exit
from corolistener.host.threads import run_in_thread
from corolistener.host.vm_addresses import resolve_vm_addresses

FPING = ("fping", "--alive", "--retry=1", "--timeout=300", "--interval=1")
"""Reads its targets from standard input, and prints those that have answered. It gets IP addresses only, never a VM's name."""
ALL_ALIVE = 0
SOME_SILENT = 1
LIMIT_S = 10.0


async def ping_vms(action: PingVms) -> Outcome:
    """Return a fact for each VM: ALIVE, SILENT or UNKNOWN (core/model/addresses). Raises EffectError if fping fails."""
    targets = await run_in_thread(partial(resolve_vm_addresses, {vm.name: addresses.addresses_of(vm) for vm in action.vms}))
    wanted = {each for found in targets.values() for each in found}
    alive = await _run_fping(wanted) if wanted else set()
    signs = {name: addresses.ALIVE if alive & {*found} else addresses.SILENT for name, found in targets.items() if found}
    return Outcome(Result.DONE, facts=tuple((name, signs.get(name, addresses.UNKNOWN)) for name in targets))


async def _run_fping(targets: Collection[str]) -> set[str]:
    """Return the targets that have answered. Raises EffectError."""
    try:
        async with asyncio.timeout(LIMIT_S):
            ended, output = await Programs().run_with_output(FPING, "\n".join([*sorted(targets), ""]).encode())
    except TimeoutError:
        raise EffectError("PingVms", f"fping has not ended after {LIMIT_S:.0f} s") from None
    except OSError as error:
        raise EffectError("PingVms", f"fping cannot be run: {error.strerror}; install the package fping") from None
    if ended.code not in (ALL_ALIVE, SOME_SILENT):
        raise EffectError("PingVms", f"fping: {describe_exit(ended.code)}: {ended.last_stderr_line()}")
    return set(output.splitlines()).intersection(targets)
