"""The program through which the kernel calls DRBD's handlers. With any other than drbdadm, no permit has an effect."""

from pathlib import Path

PARAMETER = Path("/sys/module/drbd/parameters/usermode_helper")


def why_helper_is_unusable(program: str) -> str:
    """Return why mirrors cannot work with this helper, or ''."""
    if program.endswith("/drbdadm"):
        return ""
    mend = "remove that option from /etc/modprobe.d and /etc/modules, and reboot"
    return f"DRBD's usermode_helper is {program!r}, not drbdadm: {mend}"


def loaded_helper_path() -> str | None:
    """Return the helper of the loaded module; None if it is not loaded."""
    try:
        return PARAMETER.read_text(errors="replace").removesuffix("\n")
    except FileNotFoundError:
        return None


def why_loaded_helper_is_unusable() -> str:
    """Like `why_helper_is_unusable`, for the loaded module."""
    program = loaded_helper_path()
    return "" if program is None else why_helper_is_unusable(program)
