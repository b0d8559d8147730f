"""The program through which the kernel calls DRBD's handlers. With any other than drbdadm, no permit has an effect."""

from pathlib import Path

PARAMETER = Path("/sys/module/drbd/parameters/usermode_helper")


def objection(program: str) -> str:
    """Return why mirrors cannot work with this helper, or ''."""
    if program.endswith("/drbdadm"):
        return ""
    mend = "remove that option from /etc/modprobe.d and /etc/modules, and reboot"
    return f"DRBD's usermode_helper is {program!r}, not drbdadm: {mend}"


def present() -> str | None:
    """Return the helper of the loaded module; None if it is not loaded."""
    try:
        return PARAMETER.read_text(errors="replace").removesuffix("\n")
    except FileNotFoundError:
        return None


def present_objection() -> str:
    """Like `objection`, for the loaded module."""
    program = present()
    return "" if program is None else objection(program)
