"""Checks for nodes that run VMs: libvirt and its hook, shared storage, the watchdog and fence agents."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from corolistener.cli.checks import fencing, host, locks, ownership
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Check, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.cli.common import hook_age, libvirt_defaults, migration_probe
from corolistener.core.model import findings as codes
from corolistener.core.model.config import ProofKind
from corolistener.effects.fencing import watchdog_bmc as bmc
from corolistener.effects.fencing import watchdog_sysfs as sysfs
from corolistener.effects.fencing.watchdog_device import preferred_device_path
from corolistener.effects.isolation import reconnection
from corolistener.effects.vm.settings import QEMU, describe_missing_libvirt, has_libvirt, hypervisor_kind_of
from corolistener.host import kernel, systemd
from corolistener.host.hypervisor import libvirt_conf, migration_host
from corolistener.host.local_node import find_own_node_id
from corolistener.host.other_managers import find_rivals
from corolistener.host.storage_probe import resolve_and_automount
from corolistener.settings.schema import Fencing, Settings
from corolistener.text import vm_text

HOOKS = "/etc/libvirt/hooks"
CONNECT = "import libvirt, sys; libvirt.registerErrorHandler(lambda *_: None, None); libvirt.openReadOnly(sys.argv[1]).close()"
PROC = Path("/proc")


def build_checks(found: Found) -> list[Check]:
    """Return the VM checks; [] if this node has no hypervisor.

    Each shared storage directory gets a separate check, because access to any of the directories can hang.
    """
    if found.settings.vms.uri is None:
        return []
    groups = found.settings.vms.volume_groups()  # their directories exist only while a volume is active
    paths = [each for each in found.settings.vms.shared_storage if each.startswith("/")]
    declared = [each for each in paths if each not in groups and not found.settings.vms.is_mirror_storage(each)]
    return [
        Check("vms", _check_libvirt_connection, found.settings.vms.uri, grave=True),
        *(Check("vms", partial(_check_shared_storage, each), f"the shared storage {each}", grave=True) for each in declared),
        Check("vms", _check_libvirt_hook, "the directory of libvirt's hooks"),
        Check("vms", _check_dom0_memory, "the hypervisor's boot options"),
        Check("vms", _check_open_file_access),
        Check("vms", ownership.check_dynamic_ownership, libvirt_defaults.QEMU_CONF),
        Check("vms", _check_libvirt_guests, "systemd"),
        Check("vms", check_settings, libvirt_defaults.QEMU_CONF),
        Check("vms", check_migration_host, libvirt_defaults.QEMU_CONF),
        Check("vms", _check_other_vm_managers),
        Check("vms", fencing.check_watchdog, "the watchdog's driver"),
        Check("vms", check_weak_proofs, "the kernel"),
        Check("vms", _check_hosts_have_agents, "the resolver"),
        Check("vms", check_vm_requirements),
        Check(
            "peers",
            _check_migration_to_peers,
            "libvirt on the other nodes",
            more_s=migration_probe.ROUNDS * local_timeout_s(),
            noisy=True,
        ),
    ]


def _check_libvirt_connection(found: Found) -> Iterator[Finding]:
    """Connect to libvirt in a separate process, because a libvirtd that hangs must not block the check."""
    if not has_libvirt():
        yield Finding(ERROR, "vms", describe_missing_libvirt())
        return
    uri = str(found.settings.vms.uri)
    words = [sys.executable, "-c", CONNECT, uri]
    done = subprocess.run(words, capture_output=True, text=True, timeout=local_timeout_s(), check=False)
    if done.returncode:
        why = (done.stderr.strip().splitlines() or ["no connection"])[-1].removeprefix("libvirt.libvirtError: ")
        yield Finding(ERROR, "vms", f"{uri}: {why}")
    else:
        yield Finding(OK, "vms", f"{uri} answers")


def _check_shared_storage(path: str, found: Found) -> Iterator[Finding]:
    """Check that a shared storage exists, and how it is mounted. Only look for the path. The daemon reads it, because a read
    that hangs could keep this command from exiting."""
    if os.path.exists(path):
        yield Finding(OK, "vms", f"the shared storage {'directory' if os.path.isdir(path) else 'device'} exists", path)
        yield from locks.check_nfs_mount(hypervisor_kind_of(found.settings.vms.uri), resolve_and_automount(path))
    else:
        yield Finding(WARNING, "vms", "no such directory or device: VMs that are stored in it cannot start on this node", path)


def check_vm_requirements(found: Found) -> Iterator[Finding]:
    """Warn if this node lacks something that a VM requires."""
    if found.status is None or "vms" not in found.status:
        return
    own = next((node for node in found.status["vms"]["nodes"] if node["id"] == found.status["node"]["id"]), None)
    for name in own["blocked"] if own else ():
        yield Finding(
            WARNING, "vms", f"{name} cannot start here, because a different VM has its name: rename or undefine that VM"
        )
    for need in (own["lacks"] if own else None) or ():
        verb = "do not start here, or cannot be migrated to this node" if need.startswith("cpu") else "do not start here"
        more = " that is active and has its bridge or card" if need.startswith("network ") else ""
        yield Finding(WARNING, "vms", f"some VMs {verb}: there is no {need}{more}")


def _check_migration_to_peers(found: Found) -> Iterator[Finding]:
    """Ask libvirt about a migration to each other hypervisor. A failover needs none, so the warnings have no code."""
    status = found.status
    if status is None or "vms" not in status or not migration_probe.can_probe(found.settings):
        return
    me = status["node"]["id"]
    others = [each["id"] for each in status["vms"]["nodes"] if each["id"] != me and each["here"] and each["cpus"]]
    against = migration_probe.find_objections(found.settings, status, {(me, to) for to in others}, local_timeout_s())
    for (_, to), objection in sorted(against.items()):
        if objection.certain:
            yield Finding(WARNING, "peers", f"a live migration to {found.node_name(to)} would fail: {objection.why}")
        else:
            yield Finding(NOTE, "peers", f"it is not known whether VMs migrate to {found.node_name(to)}: {objection.why}")
    if fine := [found.node_name(to) for to in others if (me, to) not in against]:
        yield Finding(OK, "peers", f"libvirt connects to {vm_text.join_words(fine)}; host UUIDs and security drivers fit")


def _check_dom0_memory(found: Found) -> Iterator[Finding]:
    """Check that Xen's own tool works, and that dom0 leaves memory for a failover."""
    if not (words := hypervisor_kind_of(found.settings.vms.uri).boot_line):
        return
    try:
        line = subprocess.run(words, capture_output=True, text=True, timeout=local_timeout_s(), check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        yield Finding(ERROR, "vms", f"`{' '.join(words)}` fails, and the daemon needs {words[0]}: run this as root in dom0")
        return
    if "dom0_mem=" not in line:
        text = "Domain-0 has all memory that no guest uses, so no VM fits on this node: boot Xen with dom0_mem=4G,max:4G"
        yield Finding(ERROR, "vms", text)


def _check_open_file_access(found: Found) -> Iterator[Finding]:
    """Check that the kernel lets the daemon read through the files that a QEMU has open."""
    if hypervisor_kind_of(found.settings.vms.uri) is not QEMU:
        return
    try:
        with kernel.Process(os.getpid()) as process, open(os.devnull, "rb") as file:
            os.close(process.copy_descriptor(file.fileno()))
    except OSError:
        text = "a VM with a stale file open is not restarted, because that test needs Linux 5.6"
        yield Finding(WARNING, "vms", f"{text}: if `status` shows I/O errors of a VM, relocate the VM")


def libvirt_hook_path(settings: Settings) -> str:
    """Return the path of our hook for this node's hypervisor."""
    return f"{HOOKS}/{hypervisor_kind_of(settings.vms.uri).hook}"


def _check_libvirt_hook(found: Found) -> Iterator[Finding]:
    """Check that our libvirt hook is installed, and that libvirt was started after the installation.

    libvirt looks for hooks only at startup.
    """
    hook = libvirt_hook_path(found.settings)
    kind = hypervisor_kind_of(found.settings.vms.uri)
    if not os.access(hook, os.X_OK):
        harm = "users can start VMs on the wrong node, and libvirt may take an image from a VM that runs elsewhere"
        text = f"libvirt's hook is not installed, so {harm}: `corolistener hooks install`"
        yield Finding(WARNING if kind.locks else ERROR, "vms", text, hook, code=codes.HOOK)
        return
    written = hook_age.installed_at(Path(hook), found.settings.paths.run)
    if older := [name for name, since in _libvirt_daemon_start_times(kind.daemon).items() if since < written]:
        text = f"{' and '.join(older)} started before this hook was written, and may not call it"
        yield Finding(WARNING, "vms", f"{text}: systemctl try-restart {' '.join(older)}; VMs keep running", hook)


def _libvirt_daemon_start_times(modular: str) -> dict[str, float]:
    """Return the running libvirt daemons with their start times, in seconds since 1970."""
    found = {}
    boot = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)  # btime in /proc/stat has only whole seconds
    for process in PROC.glob("[0-9]*"):
        try:
            name, _, rest = (process / "stat").read_text().partition("(")[2].rpartition(")")
        except OSError:  # the process has ended
            continue
        if name in ("libvirtd", modular):
            found[name] = boot + int(rest.split()[19]) / os.sysconf("SC_CLK_TCK")
    return found


def _check_libvirt_guests(found: Found) -> Iterator[Finding]:
    """Check that libvirt-guests shuts the unmanaged VMs down with the host, and only those."""
    if host.is_unit_enabled("libvirt-guests"):
        if not libvirt_defaults.has_guests_drop_in():
            yield Finding(WARNING, "vms", f"libvirt-guests would shut managed VMs down too: {libvirt_defaults.COMMAND}")
    elif systemd.is_running() and systemd.knows_unit(libvirt_defaults.GUESTS):
        text = "libvirt-guests is not enabled, so VMs that are not protected are killed when this host shuts down"
        yield Finding(NOTE, "vms", f"{text}: {libvirt_defaults.COMMAND}")


def _check_other_vm_managers(found: Found) -> Iterator[Finding]:
    """Check that no other program starts VMs here."""
    for rival in find_rivals():
        yield Finding(ERROR, "vms", str(rival))


def _check_hosts_have_agents(found: Found) -> Iterator[Finding]:
    """Check that each other node with VMs has a fence agent."""
    nodes = found.facts.nodes if found.facts is not None else ()
    me = find_own_node_id(nodes)
    served = {node for agent in found.settings.agents for node in agent.nodes}
    hosts = [node for node in nodes if node.nodeid != me and not found.is_without_vms(node.nodeid)]
    without = [node.name or str(node.nodeid) for node in hosts if not {node.nodeid, node.name} & served]
    if without and _is_timeout_a_proof(found):
        yield Finding(NOTE, "vms", f"no fence agent for {', '.join(without)}: failover waits for the watchdog's timeout")
    elif without:
        text = f"no fence agent for {', '.join(without)}: failover must wait for a watchdog or an operator's confirmation"
        yield Finding(WARNING, "vms", text)


def _is_timeout_a_proof(found: Found) -> bool:
    figures = found.status["failover"]["endurance"] if found.status and "failover" in found.status else None
    return figures is not None and figures["failover_ms"] is not None


# -- Checks that libvirt leaves the VMs to the cluster when the host shuts down.


SETTINGS = ("auto_shutdown_try_save", "auto_shutdown_try_shutdown", "auto_shutdown_poweroff")
"""They act on logind's announcement, before systemd stops the daemon. The end of a VM then looks like its user's wish."""


def check_settings(found: Found) -> Iterator[Finding]:
    """Warn of each such setting that is on. A managed VM can be persistent or transient, so every scope counts."""
    if hypervisor_kind_of(found.settings.vms.uri) is not QEMU:
        return
    for name in SETTINGS:
        scope = libvirt_conf.read_string(libvirt_defaults.QEMU_CONF, name)
        if scope not in ("", "none"):
            harm = "libvirt stops VMs at a shutdown of this host before they can migrate, and they stay off"
            text = f'with {name} = "{scope}", {harm}: remove that line, and restart libvirt'
            yield Finding(WARNING, "vms", text, libvirt_defaults.QEMU_CONF)


# -- Checks that our line in qemu.conf hides no setting of the user's.


def check_migration_host(_: Found) -> Iterator[Finding]:
    """Warn if the user has appended a `migration_host` after the setup."""
    if migration_host.is_ours() and migration_host.hides_users_value():
        harm = "libvirt ignores your migration_host, because corolistener's comes first"
        mend = "`corolistener config keygen --tls` removes corolistener's"
        yield Finding(WARNING, "vms", f"{harm}: {mend}", str(migration_host.CONF))


# -- Warns of this host's settings that weaken a proof (limits.md#what-can-lose-data-or-run-a-vm-twice).
#
# The VMs do fail over. So the warnings have no code, and cause no mail, and no `no` of `plan`.


def check_weak_proofs(found: Found) -> Iterator[Finding]:
    """Yield one warning for each such setting."""
    fencing = found.settings.fencing
    if ProofKind.SUSPEND in fencing.proofs:
        text = "with the proof `suspend`, a VM runs twice if a lost node fails to suspend it"
        yield Finding(WARNING, "vms", f"{text}: set up a watchdog or fence agents, and remove it from fencing.proofs")
    if _uses_ipmi_watchdog(fencing) and not bmc.can_be_asked():
        text = "the BMC cannot be asked whether its watchdog is armed, so a VM could run twice"
        yield Finding(WARNING, "vms", f"{text}: run `modprobe ipmi_devintf`, and list that module in /etc/modules-load.d")
    if reconnection.LockRecovery(found.settings.paths.run).is_enabled_by_others():
        text = "a VM's old writes can land on NFS after its failover: write N to this file, and remove the option of the module"
        yield Finding(WARNING, "locks", text, str(reconnection.RECOVER))


def _uses_ipmi_watchdog(fencing: Fencing) -> bool:
    """ipmi_watchdog works only as /dev/watchdog, and has no identity in sysfs."""
    device = preferred_device_path(fencing.watchdog_device, fencing.watchdog_module)
    if fencing.watchdog == "off" or not bmc.PARAMETERS.exists() or not os.path.exists(device):
        return False
    return os.stat(device).st_rdev == sysfs.FIRST and not sysfs.read_attribute(sysfs.FIRST, "identity")
