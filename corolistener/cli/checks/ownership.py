"""Checks that QEMU's user gets the disks of its VMs, and keeps them while an instance ends on another node (safety rule 8)."""

import contextlib
import os
import pwd
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING

from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.cli.common import libvirt_defaults
from corolistener.core.model import findings as codes
from corolistener.effects.vm.settings import GIVES, PROTECTS, QEMU, hypervisor_kind_of
from corolistener.host import storage_probe
from corolistener.host.hypervisor import libvirt_conf
from corolistener.integrations.libvirt_hook.sources import parse_uid_and_gid
from corolistener.settings.schema import Settings

if TYPE_CHECKING:
    from corolistener.effects.vm.audit import Use

OPENS = 'while [ $# -gt 0 ]; do test "$1" "$2" && { test "$1" != -w || test -r "$2"; }; echo $?; shift 2; done'
"""Asks the kernel, and so an NFS server too. An `open` could recall a delegation, and makes udev renew a device."""


def uses_shared_files(settings: Settings) -> bool:
    """Return whether QEMU may use files on shared storage. Network disks (RBD, iSCSI) have no owner."""
    shared = any(each.startswith(("/", "pool:")) for each in settings.vms.shared_storage)
    return shared and settings.vms.uri is not None and hypervisor_kind_of(settings.vms.uri).own_files


def is_dynamic_ownership_off() -> bool:
    """Return whether libvirt is known to leave the owners of disks alone."""
    return not libvirt_conf.has_dynamic_ownership(libvirt_defaults.QEMU_CONF)


def check_dynamic_ownership(found: Found) -> Iterator[Finding]:
    """Check that libvirt gives files to QEMU's user, and that our hook keeps it from taking shared images back."""
    if not uses_shared_files(found.settings):
        return
    harm = "with dynamic_ownership = 0, new disks, snapshots, backups and TPMs fail with 'Permission denied'"
    if is_dynamic_ownership_off() and libvirt_defaults.has_earlier_setup_lines():
        yield Finding(
            WARNING, "vms", f"{harm}: {libvirt_defaults.COMMAND} restores libvirt's defaults", libvirt_defaults.QEMU_CONF
        )
    elif is_dynamic_ownership_off():
        mend = f"corolistener does not need that line; remove it, and run {libvirt_defaults.COMMAND}"
        yield Finding(NOTE, "vms", f"{harm}: {mend}", libvirt_defaults.QEMU_CONF)
    elif (hook := _read_libvirt_hook()) and PROTECTS not in hook:
        harm = "libvirt's hook is too old, so libvirt takes a shared image from a VM that runs elsewhere"
        yield Finding(ERROR, "vms", f"{harm}: `corolistener hooks install`", libvirt_defaults.QEMU_CONF, code=codes.HOOK)


def _read_libvirt_hook() -> str:
    """Return the text of libvirt's hook, or ''. Another check reports a missing hook."""
    hook = Path(libvirt_defaults.QEMU_CONF).parent / "hooks" / QEMU.hook
    return hook.read_text(errors="replace") if os.access(hook, os.X_OK) else ""


def check_disk_access(uses: Sequence["Use"]) -> Iterator[Finding]:
    """Report each of these disks that exists, and that QEMU's user could not open at the start of its VM."""
    gives = GIVES in _read_libvirt_hook()
    there = [use for use in uses if os.path.exists(use.path)]
    tried = [use for use in there if not (gives and _is_given_block_device(use))]
    wrong = [each for user in sorted({use.user for use in tried}) for each in _check_access_as_user(user, tried)]
    yield from wrong or ([Finding(OK, "vms", "QEMU's user can open the disks of all VMs")] if there else [])


def _is_given_block_device(use: "Use") -> bool:
    return use.given and Path(use.path).is_block_device()


def _try_as_user(user: str, uid: int, gid: int, tests: Sequence[tuple[str, str]]) -> list[bool]:
    """Return the results of `test` for these options and paths."""
    words = ["/bin/sh", "-c", OPENS, "sh", *(word for test in tests for word in test)]
    groups = os.getgrouplist(user, gid)
    said = subprocess.check_output(
        words, user=uid, group=gid, extra_groups=groups, cwd="/", text=True, timeout=local_timeout_s()
    )
    return [status == "0" for status in said.split()]


def _does_chown_give_access(user: str, uid: int, gid: int, directory: str) -> bool:
    """Try libvirt's step on a file of our own. An NFS server that maps owners by name may refuse it, or choose `nobody`."""
    if not storage_probe.mount_of(directory).remote:
        return True
    try:
        file = tempfile.NamedTemporaryFile(dir=directory, prefix=".corolistener-check-")  # noqa: SIM115
    except OSError:  # a full share says nothing about owners
        return True
    with file:
        with contextlib.suppress(OSError):  # libvirt goes on too
            os.chown(file.name, uid, gid)
        return _try_as_user(user, uid, gid, [("-w", file.name)])[0]


def _check_access_as_user(label: str, uses: Sequence["Use"]) -> Iterator[Finding]:
    """Try the disks of one user. In libvirt's `label`, USER:GROUP, a plus sign marks a number."""
    try:
        uid, gid = parse_uid_and_gid(label)
    except KeyError:
        yield Finding(
            ERROR, "vms", f"a VM must run as {label}, and this node has no such user or group", code=codes.DISK_UNUSABLE
        )
        return
    user = str(uid)
    with contextlib.suppress(KeyError):
        user = pwd.getpwuid(uid).pw_name
    own = [use for use in uses if use.user == label]
    opens = _try_as_user(user, uid, gid, [("-w" if use.writes else "-r", use.path) for use in own])
    closed = [use for use, can in zip(own, opens, strict=True) if not can]
    reaches = _try_as_user(user, uid, gid, [("-e", use.path) for use in closed]) if closed else []
    chowns = not is_dynamic_ownership_off()
    does_chown_work = cache(partial(_does_chown_give_access, user, uid, gid))
    for use, is_reached in zip(closed, reaches, strict=True):
        if chowns and is_reached and os.access(use.path, os.W_OK):
            if does_chown_work(os.path.dirname(os.path.realpath(use.path))):
                continue
            mend = "the NFS server does not keep the owner that libvirt sets; see docs/guide/storage.md#owners-of-disks"
        elif _is_given_block_device(use):
            mend = "`corolistener hooks install`"
        else:
            mend = f"chown {user} it, and let that user enter its directory"
        text = f"{use.vm} does not start here, because QEMU's user {user} cannot open this disk: {mend}"
        yield Finding(ERROR, "vms", text, use.path, code=codes.DISK_UNUSABLE, vm=use.vm)
