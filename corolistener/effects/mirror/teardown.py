"""Takes our resources out of the kernel. Their volumes stay."""

import contextlib
from functools import partial

from corolistener.effects.mirror import names, run_files
from corolistener.effects.mirror.run_files import Record
from corolistener.effects.mirror.tools import Tools
from corolistener.errors import EffectError
from corolistener.host.threads import run_in_thread


async def take_resource_down(tools: Tools, record: Record) -> None:
    """DRBD refuses while the device is open. Raises EffectError and OSError."""
    await tools.run("drbdsetup", "down", names.drbd_resource(record.name))
    await run_in_thread(partial((names.STATE / f"drbd-minor-{names.drbd_minor(record.slot)}.lkbd").unlink, missing_ok=True))
    run_files.remove_resource_files(record.name)


async def take_all_resources_down() -> list[str]:
    """For a host that has left for good, and has no daemon. Return a line about each mirror that stays up."""
    lines = []
    with contextlib.closing(Tools()) as tools:
        for name, record in sorted(run_files.read_records().items()):
            try:
                await take_resource_down(tools, record)
                run_files.remove_permit(name)
            except (EffectError, OSError) as error:
                mend = f"stop its VM, and run `drbdsetup down {names.drbd_resource(name)}`"
                lines.append(f"the mirror {name} stays up on this machine ({error}): {mend}")
    return lines
