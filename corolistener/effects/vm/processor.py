"""Asks libvirt which processor a guest with `host-passthrough` gets on this node (core/placement/processors). Blocks."""

import os
from xml.etree import ElementTree

import libvirt

from corolistener.core.model.vm import Processor
from corolistener.effects.vm.connections import Connection
from corolistener.effects.vm.needs import KVM

KNOWN_FEATURES = "/usr/share/libvirt/cpu_map/x86_features.xml"
EXPANDED = libvirt.VIR_CONNECT_BASELINE_CPU_EXPAND_FEATURES | libvirt.VIR_CONNECT_BASELINE_CPU_MIGRATABLE


def read_processor(connection: Connection) -> Processor | None:
    """Return this node's processor as KVM offers it. Returns None without KVM, and on other architectures than x86."""
    if not os.path.exists(KVM) or connection.getType() != "QEMU":
        return None
    try:
        capabilities = ElementTree.fromstring(connection.getDomainCapabilities(virttype="kvm"))
        model = capabilities.find("cpu/mode[@name='host-model'][vendor]")
        if model is None:
            return None
        cpu = ElementTree.Element("cpu")
        cpu.extend(model)
        xml = ElementTree.tostring(cpu, "unicode")
        expanded = ElementTree.fromstring(connection.baselineHypervisorCPU(None, None, None, "kvm", [xml], EXPANDED))
    except libvirt.libvirtError:
        return None
    features = frozenset(each.attrib["name"] for each in expanded.iterfind("feature[@policy='require']"))
    return Processor(model.findtext("vendor", ""), features, _known_features() - features)


def _known_features() -> frozenset[str]:
    try:
        return frozenset(each.attrib["name"] for each in ElementTree.parse(KNOWN_FEATURES).iterfind("feature"))
    except (OSError, ElementTree.ParseError):
        return frozenset()
