"""What a host needs for mirrors. `init` and `join` refuse what `check` reports. Nothing is changed, and no mirror is opened."""

import ipaddress
import os
import re
import shutil
import subprocess
from collections.abc import Collection, Iterator
from pathlib import Path

from corolistener.cli.common import modules
from corolistener.core.model.mirrors import DIRECTORY
from corolistener.effects.mirror import helper, names, resident, resource_file, run_files
from corolistener.effects.vm.settings import XEN, hypervisor_kind_of
from corolistener.errors import EffectError
from corolistener.host import lvm_filter, volume_groups
from corolistener.host.local_node import own_addresses
from corolistener.host.programs import ENVIRONMENT

PACKAGES = {"lvm": "lvm2", "drbdsetup": "drbd-utils"}
LOADED = Path("/proc/drbd")
MODULES = Path("/lib/modules")
ONLY_IN_DRBD_9 = b"/drbd_transport_tcp.ko"


def unmet_requirements(uri: str | None, group: str, network: str | None) -> Iterator[str]:
    """Yield each reason for which this machine can hold no mirrors, with its remedy. Raises EffectError."""
    if hypervisor_kind_of(uri) is XEN:
        yield "mirrors work only with QEMU: give Xen a shared storage"
    if network and not any(each in ipaddress.ip_network(network) for each in own_addresses()):
        yield f"this machine has no address in {network}, the network for mirrors: give it one that stays without a carrier"
    if missing := [package for program, package in PACKAGES.items() if not is_installed(program)]:
        yield f"mirrors need {' and '.join(missing)}: `{modules.install_command(' '.join(missing))}`"
    if not _has_drbd_module():
        yield f"Linux {os.uname().release} has no module drbd, which mirrors need: boot a kernel that has it"
    elif why := helper.why_loaded_helper_is_unusable() or _module_options_objection():
        yield why
    if is_installed("lvm") and os.geteuid() == 0:
        yield from _unmet_lvm_requirements(group)


def _unmet_lvm_requirements(group: str) -> Iterator[str]:
    groups = volume_groups.list_usable()
    if Path(DIRECTORY).name in groups:
        yield f"the volume group mirror has {DIRECTORY}, which mirrors need: rename it with vgrename"
    if group not in groups:
        others = f", only {', '.join(groups)}" if groups else ""
        mend = f"if it had one, look for its disk; otherwise `vgcreate {group} DEVICE` makes it, and overwrites that device"
        yield why_group_not_own(group) or f"this machine has no volume group {group}{others}: {mend}"


def why_group_not_own(group: str, storages: Collection[str] = ()) -> str:
    """Return why a group is not this host's own, with the remedy, or ''. `storages` are shared. Raises EffectError."""
    why = ""
    if f"/dev/{group}" in storages:
        why = "is a shared storage"
    elif is_installed("lvm") and os.geteuid() == 0:
        why = volume_groups.why_not_own(group)
    return why and f"the volume group {group} {why}: mirrors need a group on this host's own disks"


def drbd_9_risk() -> str:
    """Return which installed kernels would load DRBD 9, or ''. The advice depends on the loaded version. Raises OSError."""
    lists = sorted(MODULES.glob("*/modules.dep"))
    kernels = [each.parent.name for each in lists if ONLY_IN_DRBD_9 in each.read_bytes()]
    if not kernels:
        return ""
    if LOADED.exists() and not LOADED.read_text().startswith("version: 8."):
        return "this host runs DRBD 9, with which mirrors were never tried; DRBD 8.4 cannot attach the copies that it has made"
    harm = "mirrors were never tried with it, and it cannot attach those that DRBD 8.4 has made"
    return f"DRBD 9 is installed for Linux {', '.join(kernels)}: {harm}; remove it, such as drbd-dkms, before the next boot"


def dead_disk_risk() -> str:
    """Return why DRBD could serve an older copy after a disk of this host has died, with the remedy, or ''.

    Needs root. Raises EffectError and OSError.
    """
    if not LOADED.exists() or not is_installed("drbdsetup"):
        return ""
    if not LOADED.read_text().startswith("version: 8."):
        return "only DRBD 8.4 is known not to serve an older copy after a disk has died: use the module of Debian's kernel"
    harm = "DRBD could serve an older copy if a disk dies"
    restart = "`systemctl restart corolistener`"
    attached = _read_attached_options()
    for name, options in attached.items():
        if resource_file.ON_IO_ERROR not in options:
            return f"{harm}, because {name} lacks its handler: run {restart}, and see `journalctl -k` if this stays"
    if not attached or resident.is_installed():
        return ""
    mend = restart if resident.SHELL.exists() else f"`{modules.install_command('mksh')}`, then {restart}"
    return f"{harm} that also has this host's system, because its handler is not in memory: run {mend}"


def _read_attached_options() -> dict[str, str]:
    """Return the options of each mirror that has its disk, as the kernel has them."""
    shown = re.findall(
        r'^resource "?([^\s"]+)"? \{(.*?)^\}', _run_program("drbdsetup", "show").stdout, re.MULTILINE | re.DOTALL
    )
    ours = {names.drbd_resource(name): name for name in run_files.read_records()}
    return {ours[resource]: options for resource, options in shown if resource in ours and "meta-disk" in options}


def is_installed(program: str) -> bool:
    """Return whether the daemon would find a program."""
    return shutil.which(program, path=ENVIRONMENT["PATH"]) is not None


def _has_drbd_module() -> bool:
    if LOADED.exists():
        return True
    return is_installed("modprobe") and _run_program("modprobe", "--dry-run", "drbd").returncode == 0


def _module_options_objection() -> str:
    """Judge the helper that the module gets when it is loaded next."""
    options = _run_program("modprobe", "--show-depends", "drbd").stdout if is_installed("modprobe") else ""
    named = re.findall(r'usermode[_-]helper="?([^\s"]*)', options)
    return helper.why_helper_is_unusable(named[-1]) if named else ""


def _run_program(*words: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(words, capture_output=True, text=True, env=ENVIRONMENT, timeout=lvm_filter.LIMIT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise EffectError(words[0], str(error)) from None
