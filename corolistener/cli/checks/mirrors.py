"""Checks of the setup for mirrors. The diagnosis judges the state of their copies. No check opens a mirror."""

import contextlib
import os
from collections.abc import Iterator

from corolistener.cli.checks import drbd, mirror_host, mirror_images
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Check, Finding, Found
from corolistener.diagnosis.mirrors import creation_obstacles
from corolistener.diagnosis.rule import Names
from corolistener.effects.vm.settings import has_libvirt
from corolistener.host import drbd_kernel, lvm_filter
from corolistener.settings.schema import Settings
from corolistener.text.render import THIRD_NODE

TOPIC = "mirrors"
QDEVICE = "corolistener config qdevice HOST --no-tls"
UNTIED = (
    "two hosts survive a planned reboot or a failed disk, but if one dies or is cut off, all writes to mirrors wait for"
    " `corolistener fence --confirm NODE`"
)


def build_checks(found: Found) -> list[Check]:
    """Return the checks that the settings call for."""
    vms = found.settings.vms
    if vms.mirror_group is None and not vms.has_mirrors():
        return []
    return [
        Check(TOPIC, _check_host_requirements, "LVM"),
        Check(TOPIC, _check_further_mirrors),
        Check(TOPIC, _check_lvm_filter, "LVM"),
        Check(TOPIC, _check_rival_lvm_filter),
        Check(TOPIC, _check_drbd_9_risk),
        Check(TOPIC, _check_dead_disk_risk, "DRBD"),
        Check(TOPIC, _check_read_error_risk),
        Check(TOPIC, _check_tie_breaker),
        Check(TOPIC, _check_scrub_schedule),
        Check(TOPIC, _check_mirror_bypasses, "libvirt"),
        Check(TOPIC, mirror_images.check_snapshot_space),
        Check(TOPIC, mirror_images.check_disk_formats, "libvirt"),
    ]


def lacks_tie_breaker(settings: Settings, nodes: int, device: bool) -> bool:
    """Return whether a pair with mirrors needs an operator after the loss of a host. `device`: True with a quorum device."""
    arbiter = settings.disk.device is not None and settings.disk.arbiter
    return settings.vms.has_mirrors() and nodes <= 2 and not (device or arbiter or settings.agents)


def _check_host_requirements(found: Found) -> Iterator[Finding]:
    vms = found.settings.vms
    if vms.mirror_group is None:
        yield Finding(NOTE, TOPIC, "this node holds no mirrors: `corolistener init --mirror GROUP` changes that")
    elif reasons := list(mirror_host.unmet_requirements(vms.uri, vms.mirror_group, vms.mirror_network)):
        yield from (Finding(ERROR, TOPIC, why) for why in reasons)
    elif why := mirror_host.why_group_not_own(vms.mirror_group, vms.shared_storage):
        yield Finding(WARNING, TOPIC, why)
    elif os.geteuid() == 0:
        yield Finding(OK, TOPIC, f"this node has DRBD and the volume group {vms.mirror_group}")


def _check_further_mirrors(found: Found) -> Iterator[Finding]:
    """Note why no further mirror can be made. Before the first mirror, that is a problem of the diagnosis."""
    if found.status is not None and found.status.get("mirrors"):
        for fault in creation_obstacles(found.status, Names(found.status)):
            yield Finding(NOTE, TOPIC, f"{fault.text}; {fault.remedy}")


def _check_lvm_filter(found: Found) -> Iterator[Finding]:
    group = found.settings.vms.mirror_group
    if group is None or not mirror_host.is_installed("lvm") or lvm_filter.hides_mirrors():
        return
    harm = "this machine's LVM opens mirrors, so it can hang, or activate a guest's volumes and prevent its migration"
    if lvm_filter.can_add():
        mend = f"`corolistener init --mirror {group}` adds a filter"
    else:
        mend = f'begin your global_filter in /etc/lvm with {lvm_filter.RULE}, and remove any "a|.*|" from it'
    yield Finding(WARNING, TOPIC, f"{harm}: {mend}")


def _check_rival_lvm_filter(found: Found) -> Iterator[Finding]:
    if os.geteuid() == 0 and (path := lvm_filter.find_conflicting_filter()):
        harm = f"your global_filter competes with corolistener's in {lvm_filter.CONF}, and LVM uses only one"
        mend = f"""begin yours with {lvm_filter.RULE}, remove any "a|.*|" from it, and delete corolistener's two lines"""
        yield Finding(WARNING, TOPIC, f"{harm}: {mend}", str(path))


def _check_drbd_9_risk(found: Found) -> Iterator[Finding]:
    if found.settings.vms.mirror_group is not None and (risk := mirror_host.drbd_9_risk()):
        yield Finding(WARNING, TOPIC, risk)


def _check_dead_disk_risk(found: Found) -> Iterator[Finding]:
    if found.settings.vms.mirror_group is not None and os.geteuid() == 0 and (risk := mirror_host.dead_disk_risk()):
        yield Finding(WARNING, TOPIC, risk)


def _check_read_error_risk(found: Found) -> Iterator[Finding]:
    if found.settings.vms.mirror_group is not None and (risk := drbd_kernel.read_error_risk()):
        yield Finding(WARNING, TOPIC, risk)


def _check_tie_breaker(found: Found) -> Iterator[Finding]:
    facts = found.facts
    if facts is not None and len(facts.nodes) == 2 and lacks_tie_breaker(found.settings, 2, facts.qdevice):
        mend = f"run `{THIRD_NODE}` on a third machine, add fence agents, or run `{QDEVICE}`"
        yield Finding(WARNING, TOPIC, f"without a tie-breaker, {UNTIED}: {mend}")


def _check_scrub_schedule(found: Found) -> Iterator[Finding]:
    if found.settings.vms.mirror_verify_days is None:
        mend = "`corolistener settings set vms.mirror_verify_days=30` does that monthly"
        yield Finding(NOTE, TOPIC, f"nothing scrubs the mirrors, so a bad sector is found only when it is needed: {mend}")


def _check_mirror_bypasses(found: Found) -> Iterator[Finding]:
    vms = found.settings.vms
    mirrors = found.status.get("mirrors") if found.status is not None else None
    if not mirrors or vms.uri is None or vms.mirror_group is None or not has_libvirt() or os.geteuid() != 0:
        return
    from corolistener.effects.vm.audit import list_disk_uses
    from corolistener.effects.vm.connections import Fault

    with contextlib.suppress(Fault):  # another check reports that libvirt does not answer
        disks = [(each.vm, each.path) for each in list_disk_uses(vms.uri, ())]
        yield from drbd.check_mirror_bypasses(disks, mirrors, vms.mirror_group)
