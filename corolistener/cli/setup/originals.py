"""What this machine had before `init` or `join`, for `leave --forget`. A purge reads the same files (debian/*.postrm)."""

import contextlib
import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from corolistener.cli.common import libvirt_defaults
from corolistener.cli.hooks import hooks
from corolistener.cli.setup import qdevice_client
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.first import is_distributions
from corolistener.coroconf.tree import parse
from corolistener.effects.vm.settings import hypervisor_kind_of
from corolistener.errors import ConfigError, EffectError
from corolistener.host import files, lvm_filter, sleep, systemd
from corolistener.host.hypervisor import migration_host
from corolistener.settings.schema import Settings

AUTOSTART = Path("/etc/libvirt/qemu/autostart")


def backup_paths(conf: Path) -> tuple[Path, Path]:
    """Return the copy of the distribution's corosync.conf, and the list of the VMs that libvirt started at boot."""
    return conf.with_name(f"{conf.name}.before-init"), conf.with_name("autostart.before-init")


def unfinished_mark(conf: Path) -> Path:
    """Return the file that exists while a set-up runs. A killed command cannot roll back, and leaves this file behind."""
    return conf.with_name("setup.unfinished")


def save_backups(conf: Path) -> None:
    """Write both files. The saved versions of corosync.conf do not serve, because old ones are deleted. Raises EffectError."""
    copy, listed = backup_paths(conf)
    try:
        with contextlib.suppress(FileNotFoundError, ConfigError):
            if is_distributions(read_facts(parse(conf.read_bytes()))):
                shutil.copy2(conf, copy)
        names = [os.fsencode(link.stem) + b"\n" for link in sorted(AUTOSTART.glob("*.xml"))]
        if names and not listed.exists():
            listed.write_bytes(b"".join(names))
    except OSError as error:
        raise EffectError("keep", files.describe_error(error, conf)) from None


def restore(found: Settings, last: bool) -> None:
    """Restore the files of other programs. The cluster's corosync.conf must be gone. Raises EffectError, ConfigError.

    Only the `last` node gets its autostart back: on any other, the VMs run elsewhere.
    """
    conf = Path(found.cluster.corosync_conf)
    copy, listed = backup_paths(conf)
    try:
        hooks.remove_libvirt_hook(found.vms.uri)
        if copy.exists():
            copy.rename(conf)
            print(f"restored the earlier {conf}")
        if last and listed.exists():
            _restore_autostart(os.fsdecode(listed.read_bytes()).split("\n"))
        listed.unlink(missing_ok=True)
        unfinished_mark(conf).unlink(missing_ok=True)
    except OSError as error:
        raise EffectError("restore", files.describe_error(error, conf)) from None
    qdevice_client.remove_autostart()
    sleep.allow()
    if lvm_filter.remove():
        print(f"removed the global_filter from {lvm_filter.CONF}")
    if migration_host.remove():
        print(f"removed migration_host from {migration_host.CONF}")
    earlier_release = libvirt_defaults.has_earlier_setup_lines()
    libvirt_defaults.restore_ownership()
    if systemd.is_running() and found.vms.uri is not None:
        if earlier_release:
            systemd.enable_and_start(libvirt_defaults.GUESTS)
        systemd.restart_running("libvirtd", hypervisor_kind_of(found.vms.uri).daemon)


def vms_without_autostart(conf: Path, last: bool, names: Iterable[str]) -> list[str]:
    """Return those of these VMs that libvirt will not start at boot after `restore`."""
    listed = backup_paths(conf)[1]
    started = {link.stem for link in AUTOSTART.glob("*.xml")}
    if last and listed.exists():
        started.update(os.fsdecode(listed.read_bytes()).split("\n"))
    return sorted(set(names) - started)


def _restore_autostart(names: list[str]) -> None:
    for name in names:
        definition = AUTOSTART.with_name(f"{name}.xml")
        link = AUTOSTART / definition.name
        if definition.exists() and not link.is_symlink():
            link.symlink_to(definition)
            print(f"libvirt starts {name} at boot again")
