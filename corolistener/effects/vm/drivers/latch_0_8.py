"""Works beside 0.8.0, which guards migrations with a latch. 0.10.0 deletes this module and its calls.

The latch is a block node that makes QEMU refuse to run the guest after a migration, a save or a snapshot. A daemon that is
upgraded during a migration can leave it in its guest.
"""

import json

import libvirt_qemu

from corolistener.effects.vm import jobs
from corolistener.effects.vm.connections import Domain
from corolistener.effects.vm.domain_xml import COPY_KEY

UNLATCHED = ' unlatched="yes"'
NODES = ("corolistener-latch", "corolistener-latch-spare")


def with_waiting_label(live: str) -> str:
    """Return the XML whose label makes a target with 0.8.0 wait for the source's report. None resumes a VM without a label."""
    return live.replace(UNLATCHED, "").replace(f"<{COPY_KEY}:copy ", f"<{COPY_KEY}:copy{UNLATCHED} ")


def may_be_in(name: str) -> bool:
    """Return whether the instance may have a latch that guards no migration. Asking QEMU would taint every other VM."""
    return jobs.has_got_monitor_command(name) and jobs.outgoing_phase(name) is None


def remove(domain: Domain) -> None:
    """Remove the latch of an instance that runs, or is about to. QEMU's answer for a missing node raises no error."""
    for node in NODES if may_be_in(domain.name()) else ():
        libvirt_qemu.qemuMonitorCommand(domain, json.dumps({"execute": "blockdev-del", "arguments": {"node-name": node}}), 0)
