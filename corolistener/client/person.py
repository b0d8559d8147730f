"""Finds the person behind a process of root, for the history.

The client looks the name up, not the daemon, because a directory service may hang. The daemon believes it only on the admin
socket, whose clients could also edit the store.
"""

import os

UNSET = 2**32 - 1
"""The login uid of a process that no login has started."""


def find_user() -> str:
    """Return the user who has become root through sudo, doas, pkexec, su or Cockpit; '' if there is none."""
    for variable in ("SUDO_USER", "DOAS_USER"):
        if (name := os.environ.get(variable, "root")) not in ("", "root"):
            return name.encode(errors="replace").decode()
    for uid in (os.environ.get("PKEXEC_UID", ""), _read_login_uid()):
        if uid.isascii() and uid.isdecimal() and len(uid) <= 10 and 0 < int(uid) < UNSET:
            return _look_up_name(int(uid))
    return ""


def _read_login_uid() -> str:
    try:
        with open("/proc/self/loginuid", encoding="ascii") as file:
            return file.read().strip()
    except OSError:
        return ""


def _look_up_name(uid: int) -> str:
    import pwd

    try:
        return pwd.getpwuid(uid).pw_name.encode(errors="replace").decode()
    except KeyError:
        return f"uid {uid}"
