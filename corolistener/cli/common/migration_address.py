"""Makes libvirt offer this node's address to migrations that name none. `host/hypervisor/migration_host.py` says why."""

from corolistener.cli.common.parser import complain
from corolistener.effects.vm.settings import QEMU, has_libvirt
from corolistener.errors import EffectError
from corolistener.host import systemd
from corolistener.host.hypervisor import migration_host
from corolistener.host.threads import start_thread

ANSWER_S = 20.0
"""How long libvirt may take to list its jobs. The start of corosync may wait for this."""


def write(ring_address: str) -> bool:
    """Update qemu.conf, and return whether it has changed. A failure is only reported: the cluster works without the line."""
    try:
        changed, message = migration_host.update(ring_address)
    except EffectError as error:
        mend = "correct that, and run `corolistener config keygen --tls`"
        complain(f"migration_host is not set, so Cockpit's migrations to this host need DNS ({error}): {mend}")
        return False
    if message:
        print(message)
    return changed


def restart_libvirt_if_idle() -> None:
    """Make libvirt read qemu.conf, which takes a restart. If that could abort a migration or a backup, only say what to do."""
    if not systemd.is_running():
        print("restart libvirtd, because systemd does not run here; VMs keep running")
        return
    is_idle = _is_libvirt_idle()  # first: at a boot, this waits for a libvirt that may have read the old file
    running = sorted(systemd.read_unit_states(["libvirtd", QEMU.daemon]).active)
    if not running:
        return
    if is_idle:
        systemd.restart_running(*running)
        print("restarted libvirt, so that it reads qemu.conf; VMs keep running")
    else:
        mend = f"run `systemctl restart {' '.join(running)}` when no migration or backup runs"
        complain(f"libvirt is busy, and has not read the new qemu.conf: {mend}")


def _is_libvirt_idle() -> bool:
    if not has_libvirt():
        return False
    from corolistener.effects.vm.drivers import restarting

    try:
        return not start_thread(lambda: restarting.may_abort_a_job("qemu:///system")).result(ANSWER_S)
    except TimeoutError:
        return False
