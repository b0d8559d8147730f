"""Links this program to the path at which VMmanager's scripts call it."""

import sys
from pathlib import Path

from corolistener.errors import ConfigError

PLACE = Path("/usr/local/mgr5/sbin/corolistener")


def _own_program_path() -> Path:
    return Path(sys.executable).with_name("corolistener")


def _is_link_missing() -> bool:
    linked = PLACE.exists() and PLACE.resolve() == _own_program_path().resolve()
    return PLACE.parent.is_dir() and _own_program_path().is_file() and not linked


def plan_lines() -> list[str]:
    """Return the line that announces what `create_if_needed` will change, if anything."""
    if _is_link_missing() and not PLACE.exists():
        return [f"link {PLACE} to this program, for VMmanager's scripts"]
    return []


def create_if_needed() -> None:
    """Create the link if VMmanager is installed, and print the result. Another program there stays. Raises ConfigError."""
    if not _is_link_missing():
        return
    if PLACE.exists():
        print(
            f"{PLACE} is another program, and is left as it is: `ln -sb {_own_program_path()} {PLACE}` replaces it",
            file=sys.stderr,
        )
        return
    try:
        PLACE.unlink(missing_ok=True)  # a dangling link
        PLACE.symlink_to(_own_program_path())
    except OSError as error:
        raise ConfigError(str(PLACE), 0, error.strerror or str(error)) from None
    print(f"linked {PLACE} to {_own_program_path()}")
