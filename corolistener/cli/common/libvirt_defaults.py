"""Restores the defaults of libvirt that the setup of releases before 0.4.0 has changed. A purge does the same in postrm."""

from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files, systemd
from corolistener.settings.schema import shipped_file_path

QEMU_CONF = "/etc/libvirt/qemu.conf"
LINES = b"\n# corolistener: the end of an instance here must not take its images from an instance on another node.\n"
LINES += b"dynamic_ownership = 0\n"
MOST = 1 << 20
GUESTS = "libvirt-guests.service"
DROP_IN = f"{GUESTS}.d/corolistener.conf"
COMMAND = "`corolistener hooks restore-libvirt`"


def has_earlier_setup_lines() -> bool:
    """Return whether qemu.conf has the lines of an earlier setup, unedited."""
    try:
        return LINES in files.read_limited(Path(QEMU_CONF), MOST)[0]
    except OSError:
        return False


def restore_ownership() -> None:
    """Remove those lines. libvirt must then be restarted. Raises EffectError."""
    if not has_earlier_setup_lines():
        return
    path = Path(QEMU_CONF).resolve()
    try:
        text, look = files.read_limited(path, MOST)
        before, _, after = text.partition(LINES)
        if after and not before.endswith(b"\n"):
            before += b"\n"
        files.write_atomically(path, before + after, files.owner_of(look), path.with_suffix(".new"))
    except OSError as error:
        raise EffectError("write", files.describe_error(error, path)) from None
    print(f"removed dynamic_ownership = 0 from {QEMU_CONF}")


def has_guests_drop_in() -> bool:
    """Return whether libvirt-guests has the drop-in that hides the managed VMs from it."""
    return any(Path(directory, DROP_IN).exists() for directory in systemd.UNIT_DIRECTORIES)


def restore_guests() -> None:
    """Enable libvirt-guests, unless it is masked. Raises EffectError."""
    if not has_guests_drop_in():
        print(
            *systemd.install_missing_files({Path("/etc/systemd/system", DROP_IN): Path(shipped_file_path(f"conf/{DROP_IN}"))})
        )
    if systemd.enable_and_start(GUESTS):
        print("enabled libvirt-guests: it shuts the VMs that are not protected down with the host")
