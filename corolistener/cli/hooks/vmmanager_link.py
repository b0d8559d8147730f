"""Links this program to the path at which VMmanager's scripts call it."""

import sys
from pathlib import Path

from corolistener.errors import ConfigError

PLACE = Path("/usr/local/mgr5/sbin/corolistener")


def _program() -> Path:
    return Path(sys.executable).with_name("corolistener")


def _is_due() -> bool:
    linked = PLACE.exists() and PLACE.resolve() == _program().resolve()
    return PLACE.parent.is_dir() and _program().is_file() and not linked


def plan() -> list[str]:
    """Return the line that announces what `make` will change, if anything."""
    if _is_due() and not PLACE.exists():
        return [f"link {PLACE} to this program, for VMmanager's scripts"]
    return []


def make() -> None:
    """Create the link if VMmanager is installed, and print the result. Another program there stays. Raises ConfigError."""
    if not _is_due():
        return
    if PLACE.exists():
        print(f"{PLACE} is another program, and is left as it is: `ln -sb {_program()} {PLACE}` replaces it", file=sys.stderr)
        return
    try:
        PLACE.unlink(missing_ok=True)  # a dangling link
        PLACE.symlink_to(_program())
    except OSError as error:
        raise ConfigError(str(PLACE), 0, error.strerror or str(error)) from None
    print(f"linked {PLACE} to {_program()}")
