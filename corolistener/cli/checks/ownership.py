"""Turns off libvirt's `dynamic_ownership` during the setup, and checks that it is off (safety rule 8).

With libvirt's default, the end of any instance gives its images back to root, even while the VM runs on another node.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from corolistener.cli.checks.findings import ERROR, NOTE, OK, Finding, Found
from corolistener.effects.vm.settings import kind_of
from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.settings.schema import Settings

QEMU_CONF = "/etc/libvirt/qemu.conf"
SETTING = re.compile(rb"^[ \t]*dynamic_ownership[ \t]*=[ \t]*([0-9]+)", re.MULTILINE)
LINES = b"\n# corolistener: the end of an instance here must not take its images from an instance on another node.\n"
LINES += b"dynamic_ownership = 0\n"
MOST = 1 << 20
OWNER = "images must then belong to QEMU's user (Debian: chown libvirt-qemu IMAGE)"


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


def check(found: Found) -> Iterator[Finding]:
    """Check that libvirt leaves the owners of shared images alone."""
    if not matters(found.settings):
        return
    try:
        value = SETTING.search(files.read(Path(QEMU_CONF), MOST)[0])  # libvirt uses the first value
    except FileNotFoundError:
        value = None
    except OSError as error:
        yield Finding(NOTE, "vms", f"cannot check that dynamic_ownership is 0: {error.strerror}", QEMU_CONF)
        return
    if value is not None and not value[1].strip(b"0"):
        yield Finding(OK, "vms", "libvirt does not change the owners of images", QEMU_CONF)
    else:
        harm = "libvirt takes a shared image from the VM that runs elsewhere when an old instance ends here"
        yield Finding(ERROR, "vms", f"{harm}: write dynamic_ownership = 0 and restart libvirtd; {OWNER}", QEMU_CONF)
