"""Since when libvirt's hook exists. libvirt looks for hooks at its start, but needs no restart after an update of one.

An update replaces the file, so it leaves the times of both files in the run directory. A boot restarts libvirt anyway.
"""

import contextlib
from pathlib import Path

NAME = "libvirt-hook.since"


def installed_at(hook: Path, run: str) -> float:
    """Return when the hook was installed, or last changed by another program, in seconds since 1970. Raises OSError."""
    changed_at = hook.stat().st_ctime
    with contextlib.suppress(OSError, ValueError):
        updated_at, former_installed_at = map(float, Path(run, NAME).read_text(encoding="utf-8").split())
        if updated_at == changed_at:
            return former_installed_at
    return changed_at


def record_update(hook: Path, run: str, former_installed_at: float) -> None:
    """Record that the hook has just replaced an older one. If that fails, `check` only advises a needless restart."""
    with contextlib.suppress(OSError):
        Path(run, NAME).write_text(f"{hook.stat().st_ctime} {former_installed_at}\n", encoding="utf-8")
