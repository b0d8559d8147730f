"""Lists the resources that a VM definition requires (core/model/needs), and checks which files and devices this node has."""

import contextlib
import ipaddress
import os
import re
import socket
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from xml.etree.ElementTree import Element

from corolistener.core.model.need_texts import resources_for_cpu

KVM = "/dev/kvm"
HUGEPAGES = Path("/sys/kernel/mm/hugepages")
KIB = {"": 1, "k": 1, "kib": 1, "m": 1024, "mib": 1024, "g": 1024**2, "gib": 1024**2}
ON_DISK = ("file ", "directory ", "hugepages ", "hugepage-memory ", "bridge ", "device ", "address ")
"""Name prefixes of the resources that a VM can require and that can be checked without libvirt, such as files."""
ENDS = ("serial", "parallel", "console", "channel", "redirdev", "smartcard")
"""Character devices of a VM that are connected to a file, socket or device on the node."""
FILES = ("os/kernel", "os/initrd", "os/dtb", "os/loader", "os/acpi/table", "devices/emulator", "devices/rng/backend")
FILE_ATTRIBUTES = (
    *(("devices/*/rom", "file"), ("sysinfo/entry", "file"), ("devices/graphics/gl", "rendernode")),
    *(("devices/interface/script", "path"), ("devices/interface[@type='vhostuser']/source[@mode='client']", "path")),
    *(("devices/interface[@type='vdpa']/source", "dev"), ("devices/shmem/server", "path")),
    *(("devices/disk/source/reservations/source", "path"), ("devices/disk[@type='vhostuser']/source", "path")),
    ("devices/filesystem/binary", "path"),
)
CREATED = (
    *(("devices/*/log", "file"), ("devices/graphics", "socket"), ("devices/graphics/listen", "socket")),
    *(("devices/interface[@type='vhostuser']/source[@mode='server']", "path"), ("devices/audio[@type='file']", "path")),
)
"""The attributes that name a file which QEMU creates, so that only its directory must exist."""
PRIVATE = re.compile(r"/(?:var/lib|run|var/run)/libvirt/qemu/(?:channel/(?:target/)?(?:domain-)?|domain-)[0-9]+-")
"""Matches the paths in the directories that libvirt creates for each instance."""
PATH = re.compile(r"(?:^|(?:^|,)(?:[a-z.-]*(?:file|filename|path)=|data=|unix:|file:))(/(?!dev/fd)(?:[^,]|,,)+)")
"""Matches the paths of the host in an argument of QEMU."""
READING = {"acpitable", "bios", "blockdev", "cdrom", "device", "drive", "dtb", "fw_cfg", "hda", "initrd", "kernel", "smbios"}
READING |= {"option-rom", "pflash", "readconfig"}
"""The options of QEMU whose files must exist."""
DEVICES = {"devices/vsock": "/dev/vhost-vsock", "launchSecurity[@type='sev']": "/dev/sev"}
SETS = {
    "/sys/devices/system/cpu/cpu": (("vcpu", "cpuset"), ("cputune/*", "cpuset")),
    "/sys/devices/system/node/node": (("numatune/*", "nodeset"),),
}
"""The attributes that name processors and NUMA nodes of the host, by the beginning of their directories."""
ADDRESSES = (
    *(("devices/*/source[@mode='bind']", "host"), ("devices/interface[@type='server']/source", "address")),
    ("devices/interface/source/local", "address"),
)
"""The attributes that name an address on which QEMU listens."""
CONSOLES = (("devices/graphics", "listen"), ("devices/graphics/listen[@type='address']", "address"))
"""The same for consoles. These addresses are no needs, because an instance gets another one (effects/vm/starting)."""


def required_resources(top: Element) -> Iterator[str]:
    """Yield the resources that a VM definition requires. Omits disks, and omits devices that bind the VM to its node."""
    if top.get("type") == "kvm":
        yield f"file {KVM}"
        yield from sorted(resources_for_cpu(required_cpu(top)))
    machine = top.find("os/type")
    if machine is not None and machine.get("machine"):
        yield f"machine {machine.get('machine')}"
    yield from _file_needs(top)
    yield from _hugepage_needs(top)
    yield from _network_needs(top)
    yield from _pinning_needs(top)
    yield from (f"address {each}" for each in _host_ip_addresses(top, ADDRESSES))
    yield from _libvirt_resource_needs(top)
    yield from _command_line_needs(top)
    for path in _attribute_values(top, CREATED):
        yield from _parent_directory_needs(path)
    for tag in ENDS:
        for end in top.iterfind(f"devices/{tag}"):
            yield from _character_device_needs(end)


def _attribute_values(top: Element, attributes: Iterable[tuple[str, str]]) -> list[str]:
    """Return the values of these attributes, each given as (path of the element, key)."""
    return [value for tag, key in attributes for each in top.iterfind(tag) if (value := each.get(key))]


def _parent_directory_needs(path: str) -> Iterator[str]:
    """Yield the directory in which QEMU creates the file `path`, unless libvirt creates that directory."""
    if path.startswith("/") and not PRIVATE.match(path):
        yield f"directory {os.path.dirname(path)}"


def _pinning_needs(top: Element) -> Iterator[str]:
    """Yield the highest processor and the highest NUMA node to which the VM is pinned. Every host has number 0."""
    for directory, attributes in SETS.items():
        parts = [part for value in _attribute_values(top, attributes) for part in value.split(",") if "^" not in part]
        if highest := max((int(number) for part in parts for number in re.findall("[0-9]{1,9}", part)), default=0):
            yield f"directory {directory}{highest}"


def console_addresses(top: Element) -> tuple[str, ...]:
    """Return the host's IP addresses on which the VM's consoles listen."""
    return tuple(dict.fromkeys(_host_ip_addresses(top, CONSOLES)))


def _host_ip_addresses(top: Element, attributes: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield the values of these attributes that are IP addresses of one host."""
    for text in _attribute_values(top, attributes):
        with contextlib.suppress(ValueError):  # a host name may mean another address on each node
            address = ipaddress.ip_address(text)
            if not (address.is_unspecified or address.is_loopback or address.is_multicast):
                yield text


def _libvirt_resource_needs(top: Element) -> Iterator[str]:
    """Yield the pools, the secrets and the security drivers that libvirt must have."""
    yield from (f"pool {each}" for each in _attribute_values(top, (("devices/disk[@device='disk']/source", "pool"),)))
    for uuid in _attribute_values(top, (("devices/disk//secret", "uuid"), ("devices/tpm/backend/encryption", "secret"))):
        yield f"secret {uuid}"
    yield from (f"secret-for {each.get('type')} {each.get('usage')}" for each in top.iterfind("devices/disk//secret[@usage]"))
    yield from (f"security-driver {each}" for each in _attribute_values(top, (("seclabel", "model"),)) if each != "none")


def _command_line_needs(top: Element) -> Iterator[str]:
    """Yield the files that `<qemu:commandline>` names. If QEMU may create one, only its directory is needed."""
    for option, value in pairwise(_attribute_values(top, (("{*}commandline/{*}arg", "value"),))):
        for path in PATH.findall(value) if option != "-append" else ():
            if option.lstrip("-") in READING:
                yield f"file {path.replace(',,', ',')}"
            else:
                yield from _parent_directory_needs(path.replace(",,", ","))


def _file_needs(top: Element) -> Iterator[str]:
    """Yield the files that the definition names by absolute path."""
    paths = [each.text or "" for tag in FILES for each in top.iterfind(tag)]
    paths += _attribute_values(top, FILE_ATTRIBUTES) + [path for tag, path in DEVICES.items() if top.find(tag) is not None]
    yield from (f"file {path.strip()}" for path in paths if path.strip().startswith("/"))


def _hugepage_needs(top: Element) -> Iterator[str]:
    """Yield the sizes of the huge pages that back the VM's memory, and how much memory they must provide together."""
    for page in top.iterfind("memoryBacking/hugepages"):
        sizes = [_page_size_kib(each) for each in page.iterfind("page")]
        yield from (f"hugepages {size} KiB" for size in sizes if size)
        yield from () if sizes else ("hugepages of any size",)
        memory = top.findtext("memory[@unit='KiB']", "")
        if memory.isdecimal() and page.find("page[@nodeset]") is None:
            yield f"hugepage-memory {memory} KiB"


def _network_needs(top: Element) -> Iterator[str]:
    """Yield the bridges, networks, devices and filters of the VM's network interfaces."""
    for interface in top.iterfind("devices/interface"):
        source = interface.find("source")
        for kind, key, word in (("bridge", "bridge", "bridge"), ("network", "network", "network"), ("direct", "dev", "device")):
            if source is not None and interface.get("type") == kind and source.get(key):
                yield f"{word} {source.get(key)}"
    yield from (f"filter {each.get('filter')}" for each in top.iterfind("devices/interface/filterref[@filter]"))
    yield from (f"device {each}" for each in _attribute_values(top, (("devices/interface/target[@managed='no']", "dev"),)))
    yield from (
        f"network {each}" for each in _attribute_values(top, (("devices/graphics/listen[@type='network']", "network"),))
    )


def required_cpu(top: Element) -> str:
    """Return the VM's CPU model and its features, marked + (required) or - (not required).

    Returns '' if libvirt does not compare the VM's CPU with the node's CPU.
    """
    cpu = top.find("cpu[@mode='custom']")
    if top.get("type") != "kvm" or cpu is None or cpu.get("check") == "none" or not (model := cpu.findtext("model")):
        return ""
    features = [(each.get("policy", "require") == "require", each.get("name", "")) for each in cpu.iterfind("feature")]
    return " ".join((model.strip(), *(f"{'+' if required else '-'}{name}" for required, name in sorted(features))))


def _page_size_kib(page: Element) -> int:
    size = page.get("size", "")
    return int(size) * KIB.get(page.get("unit", "").lower(), 0) if re.fullmatch("[0-9]{1,9}", size) else 0


def _character_device_needs(end: Element) -> Iterator[str]:
    """Yield the resource that a serial port or channel requires: a device, or the directory in which QEMU creates a file."""
    source = end.find("source")
    path = source.get("path", "") if source is not None else ""
    if source is None or not path.startswith("/") or path.startswith("/dev/pts/"):
        return
    created = end.get("type") == "file" or (end.get("type") == "unix" and source.get("mode") != "connect")
    if created:
        yield from _parent_directory_needs(path)
    elif end.get("type") in ("dev", "pipe") or (end.get("type") == "unix" and source.find("reconnect[@enabled='yes']") is None):
        yield f"file {path}"


def exists_on_this_node(need: str) -> bool:
    """Whether the needed file, directory, huge pages, address or network device exists on this node. Blocks if a disk hangs."""
    kind, _, name = need.partition(" ")
    match kind:
        case "file":
            return os.path.exists(name)
        case "directory":
            return os.path.isdir(name)
        case "hugepages":
            size = name.removesuffix(" KiB") if name.endswith(" KiB") else "*"
            return any(map(_read_page_count, HUGEPAGES.glob(f"hugepages-{size}kB/nr_hugepages")))
        case "hugepage-memory":
            sizes = {path: re.sub("[^0-9]", "", path.parent.name) for path in HUGEPAGES.glob("hugepages-*kB/nr_hugepages")}
            wanted = name.removesuffix(" KiB")
            return wanted.isdecimal() and sum(_read_page_count(path) * int(size) for path, size in sizes.items()) >= int(wanted)
        case "address":
            return can_listen_on(name)
        case _:
            try:
                return bool(socket.if_nametoindex(name))
            except OSError:
                return False


def can_listen_on(address: str) -> bool:
    """Whether this node has the address."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def _read_page_count(path: Path) -> int:
    try:
        return int(path.read_text())
    except (OSError, ValueError):
        return 0
