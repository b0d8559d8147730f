"""Warns of this host's settings that weaken a proof (limits.md#what-can-lose-data-or-run-a-vm-twice).

The VMs do fail over. So the warnings have no code, and cause no mail, and no `no` of `plan`.
"""

import os
from collections.abc import Iterator

from corolistener.cli.checks.findings import WARNING, Finding, Found
from corolistener.core.model.config import ProofKind
from corolistener.effects.fencing import watchdog_bmc as bmc
from corolistener.effects.fencing import watchdog_sysfs as sysfs
from corolistener.effects.fencing.watchdog_device import preferred_device_path
from corolistener.effects.isolation import reconnection
from corolistener.settings.schema import Fencing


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
