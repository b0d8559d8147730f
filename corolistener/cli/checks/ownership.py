"""Turns off libvirt's `dynamic_ownership` during the setup, and checks that it is off (safety rule 8).

With libvirt's default, the end of any instance gives its images back to root, even while the VM runs on another node.
With the value 0, nothing gives a file to QEMU's user, and only our hook gives it the block devices.
"""

import contextlib
import grp
import os
import pwd
import re
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from corolistener.cli.checks.findings import ERROR, NOTE, OK, Finding, Found
from corolistener.cli.checks.patience import local_s
from corolistener.effects.vm.settings import GIVES, QEMU, kind_of
from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.settings.schema import Settings

if TYPE_CHECKING:
    from corolistener.effects.vm.audit import Use

QEMU_CONF = "/etc/libvirt/qemu.conf"
SETTING = re.compile(rb"^[ \t]*dynamic_ownership[ \t]*=[ \t]*([0-9]+)", re.MULTILINE)
LINES = b"\n# corolistener: the end of an instance here must not take its images from an instance on another node.\n"
LINES += b"dynamic_ownership = 0\n"
MOST = 1 << 20
OWNER = "images must then belong to QEMU's user (Debian: chown libvirt-qemu IMAGE)"
OPENS = 'while [ $# -gt 0 ]; do test -r "$2" && test "$1" "$2"; echo $?; shift 2; done'
"""Asks the kernel, and so an NFS server too. An `open` could recall a delegation, and makes udev renew a device."""


def matters(settings: Settings) -> bool:
    """Return whether QEMU may use files on shared storage. Network disks (RBD, iSCSI) have no owner."""
    shared = any(each.startswith(("/", "pool:")) for each in settings.vms.shared_storage)
    return shared and settings.vms.uri is not None and kind_of(settings.vms.uri).own_files


def turn_off(settings: Settings) -> bool:
    """Add the setting, unless the file has a value already. Return True if libvirt must be restarted. Raises EffectError."""
    path = Path(QEMU_CONF).resolve()
    if not matters(settings) or not path.parent.is_dir():
        return False
    try:
        text, look = files.read(path, MOST) if path.exists() else (b"", None)
        if SETTING.search(text):
            return False
        files.put(path, text + LINES, files.owner_of(look) if look else files.Owner(0o600), path.with_suffix(".new"))
    except OSError as error:
        raise EffectError("write", files.words(error, path)) from None
    print(f"wrote dynamic_ownership = 0 into {QEMU_CONF}; {OWNER}")
    return True


def _changes_owners() -> bool:
    """Return whether libvirt changes the owners of disks. Raises OSError."""
    try:
        value = SETTING.search(files.read(Path(QEMU_CONF), MOST)[0])  # libvirt uses the first value
    except FileNotFoundError:
        return True
    return value is None or bool(value[1].strip(b"0"))


def is_off() -> bool:
    """Return whether libvirt is known to leave the owners of disks alone."""
    try:
        return not _changes_owners()
    except OSError:
        return False


def check(found: Found) -> Iterator[Finding]:
    """Check that libvirt leaves the owners of shared images alone."""
    if not matters(found.settings):
        return
    try:
        changes = _changes_owners()
    except OSError as error:
        yield Finding(NOTE, "vms", f"cannot check that dynamic_ownership is 0: {error.strerror}", QEMU_CONF)
        return
    if changes:
        harm = "libvirt takes a shared image from the VM that runs elsewhere when an old instance ends here"
        yield Finding(ERROR, "vms", f"{harm}: write dynamic_ownership = 0 and restart libvirtd; {OWNER}", QEMU_CONF)
    else:
        yield Finding(OK, "vms", "libvirt does not change the owners of images", QEMU_CONF)


def disks(uses: Sequence["Use"]) -> Iterator[Finding]:
    """Report each of these disks that exists, and that QEMU's user could not open at the start of its VM."""
    hook = Path(QEMU_CONF).parent / "hooks" / QEMU.hook
    gives = os.access(hook, os.X_OK) and GIVES in hook.read_text(errors="replace")
    there = [use for use in uses if os.path.exists(use.path)]
    tried = [use for use in there if not (gives and _is_given(use))]
    wrong = [each for user in sorted({use.user for use in tried}) for each in _closed(user, tried)]
    yield from wrong or [Finding(OK, "vms", "QEMU's user can open the disks of all VMs")] * bool(there)


def _is_given(use: "Use") -> bool:
    return use.given and Path(use.path).is_block_device()


def _closed(label: str, uses: Sequence["Use"]) -> Iterator[Finding]:
    """Try the disks of one user. In libvirt's `label`, USER:GROUP, a plus sign marks a number."""
    user, _, group = label.replace("+", "").partition(":")
    try:
        uid = int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
        gid = int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
    except KeyError:
        yield Finding(ERROR, "vms", f"a VM must run as {label}, and this node has no such user or group")
        return
    with contextlib.suppress(KeyError):
        user = pwd.getpwuid(uid).pw_name
    own = [use for use in uses if use.user == label]
    words = ["/bin/sh", "-c", OPENS, "sh", *(word for use in own for word in ("-w" if use.writes else "-r", use.path))]
    groups = os.getgrouplist(user, gid)
    said = subprocess.check_output(words, user=uid, group=gid, extra_groups=groups, cwd="/", text=True, timeout=local_s())
    for use, status in zip(own, said.split(), strict=True):
        if status != "0":
            mend = (
                "`corolistener hooks install`" if _is_given(use) else f"chown {user} it, and let that user enter its directory"
            )
            text = f"{use.vm} does not start here, because QEMU's user {user} cannot open this disk: {mend}"
            yield Finding(ERROR, "vms", text, use.path)
