"""Takes our resources out of the kernel. Their volumes stay."""

import contextlib
from functools import partial

from corolistener.effects.mirror import names, run_files
from corolistener.effects.mirror.run_files import Record
from corolistener.effects.mirror.tools import Tools
from corolistener.errors import EffectError
from corolistener.host.threads import detached


async def down(tools: Tools, record: Record) -> None:
    """DRBD refuses while the device is open. Raises EffectError and OSError."""
    await tools.run("drbdsetup", "down", names.resource(record.name))
    await detached(partial((names.STATE / f"drbd-minor-{names.minor(record.slot)}.lkbd").unlink, missing_ok=True))
    run_files.forget(record.name)


async def all_down() -> list[str]:
    """For a host that has left for good, and has no daemon. Return a line about each mirror that stays up."""
    lines = []
    with contextlib.closing(Tools()) as tools:
        for name, record in sorted(run_files.records().items()):
            try:
                await down(tools, record)
                run_files.forbid(name)
            except (EffectError, OSError) as error:
                mend = f"stop its VM, and run `drbdsetup down {names.resource(name)}`"
                lines.append(f"the mirror {name} stays up on this machine ({error}): {mend}")
    return lines
