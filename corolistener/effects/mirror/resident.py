"""Keeps DRBD's handler in memory, so that it also runs when the host's system is on the disk that has failed.

DRBD ignores a handler that cannot be run, and would then serve a stale peer (safety rule 52, point 11).

The module's `usermode_helper` becomes a script of ours, which passes all other calls to the former helper. If the handler can
start no program, it resets the host at once. While the start of a program hangs, the handler and the guest wait.
"""

import os
from pathlib import Path

from corolistener.effects.mirror import helper, names
from corolistener.host import files, kernel

DIRECTORY = Path("/run/corolistener-drbd")
"""A file system of its own, because Debian mounts /run with `noexec`. It is a ramfs, because a tmpfs can be swapped out."""
SHELL = Path("/bin/mksh-static")
"""It opens no library."""
DEFAULT_HELPER = "/sbin/drbdadm"
MS_NOSUID = 2
MS_NODEV = 4
SCRIPT = """#!{directory}/sh
# The kernel calls this as `drbdadm EVENT minor-N`. Only the failure of a mirror's disk does not go to the real drbdadm.
if [ "$1" = local-io-error ]; then
    resource=
    for file in {run}/*.conf; do
        # An unreadable file was in swap on the failed disk. Without a name, the handler cannot disconnect, and resets the host.
        if ! read -r line <"$file" && [ -e "$file" ]; then
            resource=${{resource:-unknown}}
        fi
        while read -r line; do
            [ "$line" != "device minor ${{2#minor-}};" ] || resource=${{file##*/}}
        done <"$file"
    done
    if [ -n "$resource" ]; then
        export DRBD_RESOURCE="${{resource%.conf}}" DRBD_MINOR="${{2#minor-}}"
        exec {directory}/sh {directory}/mirror "$1"
    fi
fi
read -r original <{directory}/original
exec "$original" "$@"
"""


def _wrapper_path() -> Path:
    """Return the path of the script that the kernel calls instead of drbdadm. `helper.why_helper_is_unusable` accepts this
    name."""
    return DIRECTORY / "drbdadm"


def is_installed() -> bool:
    return helper.loaded_helper_path() == str(_wrapper_path()) and _wrapper_path().exists()


def install(handler: str) -> None:
    """Make a copy of the handler the kernel's helper, until the next boot. Blocks, and raises OSError."""
    present = helper.loaded_helper_path()
    if present is None or helper.why_helper_is_unusable(present) or not SHELL.exists():
        return
    DIRECTORY.mkdir(exist_ok=True)
    if not os.path.ismount(DIRECTORY):
        kernel.system_call("mount", b"corolistener", os.fsencode(DIRECTORY), b"ramfs", MS_NOSUID | MS_NODEV, b"mode=755")
    if present != str(_wrapper_path()):
        _write_executable("original", f"{present}\n".encode())
    elif not (DIRECTORY / "original").exists():  # the directory was unmounted
        _write_executable("original", f"{DEFAULT_HELPER}\n".encode())
    _write_executable("sh", SHELL.read_bytes())
    _write_executable("mirror", Path(handler).read_bytes())
    _write_executable(_wrapper_path().name, SCRIPT.format(directory=DIRECTORY, run=names.RUN).encode())
    helper.PARAMETER.write_text(str(_wrapper_path()))


def _write_executable(name: str, data: bytes) -> None:
    files.write_atomically(DIRECTORY / name, data, files.Owner(0o700), DIRECTORY / "new")
