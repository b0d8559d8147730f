"""Finds which resources required by VMs are missing in libvirt: networks, filters, secrets, CPUs, machine types, drivers.

With QEMU, a trial start (effects/vm/trial) judges the needs `secret-for` and `machine`. Definitions still list them, for the
members of earlier releases.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from xml.etree.ElementTree import Element, SubElement

import libvirt

from corolistener.effects.vm.connections import Connection, libvirt_error_code

PLAIN = ("486", "-vme", "-pse")
"""A minimal CPU model that every x86 node supports. To test one CPU feature, we add the feature to this model."""
USAGES = {"ceph": libvirt.VIR_SECRET_USAGE_TYPE_CEPH, "iscsi": libvirt.VIR_SECRET_USAGE_TYPE_ISCSI}
SECRETS = Path("/etc/libvirt/secrets")
MODELS = "host/secmodel/model"


def needs_missing_in_libvirt(connection: Connection, needs: Iterable[str]) -> frozenset[str]:
    """Return the required resources that libvirt lacks. Checks only libvirt's resources. Blocks. Raises libvirtError."""
    missing = set[str]()
    for need in sorted(needs):
        kind, _, name = need.partition(" ")
        if kind in ("network", "pool", "filter", "secret", "security-driver") and not _has_resource(connection, kind, name):
            missing.add(need)
        if kind == "cpu" and not _is_cpu_compatible(connection, *name.split()):
            missing.add(need)
        if (
            kind == "cpu-feature"
            and not _is_cpu_compatible(connection, *PLAIN, f"+{name}")
            and _is_cpu_compatible(connection, *PLAIN)
        ):
            missing.add(need)
        if kind in ("secret-for", "machine") and connection.getType() != "QEMU" and not _has_resource(connection, kind, name):
            missing.add(need)
    return frozenset(missing)


def _has_resource(connection: Connection, kind: str, name: str) -> bool:
    """Whether libvirt has this active network or pool, this filter, this secret with a value, or this security driver.

    Also returns False if the responsible driver or daemon (virtnetworkd) is missing, because a VM could not start then either.
    """
    if kind == "machine":
        capabilities = ElementTree.fromstring(connection.getCapabilities())
        machines = {each.text or "" for each in capabilities.iterfind("guest/arch//machine")}
        return not machines or name in machines
    try:
        if kind == "network":
            return bool(connection.networkLookupByName(name).isActive())
        if kind == "pool":
            return bool(connection.storagePoolLookupByName(name).isActive())
        if kind == "secret":
            return _secret_has_value(connection.secretLookupByUUIDString(name))
        if kind == "security-driver":
            return name in [each.text for each in ElementTree.fromstring(connection.getCapabilities()).iterfind(MODELS)]
        if kind == "secret-for":
            usage, _, what = name.partition(" ")
            return usage not in USAGES or _secret_has_value(connection.secretLookupByUsage(USAGES[usage], what))
        connection.nwfilterLookupByName(name)
    except libvirt.libvirtError:
        return False
    return True


def _secret_has_value(secret: Any) -> bool:
    """libvirt answers no question about the value of a private secret, but keeps it in a file unless it is ephemeral."""
    flags = ElementTree.fromstring(secret.XMLDesc()).attrib
    if flags.get("private") != "yes":
        return bool(secret.value())
    suffixes = [each.suffix for each in SECRETS.glob(f"{secret.UUIDString()}.*")]
    return suffixes != [".xml"]


def _is_cpu_compatible(connection: Connection, model: str = "", *features: str) -> bool:
    cpu = Element("cpu", match="minimum")
    SubElement(cpu, "model").text = model
    for each in features:
        SubElement(cpu, "feature", policy="require" if each.startswith("+") else "disable", name=each[1:])
    xml = ElementTree.tostring(cpu, "unicode")
    # Ask the hypervisor first, because KVM emulates some features that the processor lacks, for example x2apic.
    with contextlib.suppress(libvirt.libvirtError):
        if connection.compareHypervisorCPU(None, None, None, "kvm", xml) != libvirt.VIR_CPU_COMPARE_INCOMPATIBLE:
            return True
    try:
        return int(connection.compareCPU(xml)) != int(libvirt.VIR_CPU_COMPARE_INCOMPATIBLE)
    except libvirt.libvirtError as error:
        # this error means that libvirt does not know the model
        return libvirt_error_code(error) != int(libvirt.VIR_ERR_INTERNAL_ERROR)
