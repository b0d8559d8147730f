"""Lists the resources that a VM definition requires (core/model/needs), and checks which files and devices this node has."""

import os
import re
import socket
from collections.abc import Iterator
from pathlib import Path
from xml.etree.ElementTree import Element

from corolistener.core.model.needs import of_cpu

KVM = "/dev/kvm"
HUGEPAGES = Path("/sys/kernel/mm/hugepages")
KIB = {"": 1, "k": 1, "kib": 1, "m": 1024, "mib": 1024, "g": 1024**2, "gib": 1024**2}
ON_DISK = ("file ", "directory ", "hugepages ", "bridge ", "device ")
"""Name prefixes of the resources that a VM can require and that can be checked without libvirt, such as files."""
ENDS = ("serial", "parallel", "console", "channel")
"""Character devices of a VM that are connected to a file, socket or device on the node."""
FILES = ("os/kernel", "os/initrd", "os/dtb", "os/loader", "os/acpi/table", "devices/emulator", "devices/rng/backend")
FILE_ATTRIBUTES = (
    *(("devices/*/rom", "file"), ("sysinfo/entry", "file"), ("devices/graphics/gl", "rendernode")),
    *(("devices/interface/script", "path"), ("devices/interface[@type='vhostuser']/source[@mode='client']", "path")),
)


def needs_of(top: Element) -> Iterator[str]:
    """Yield the resources that a VM definition requires. Omits disks, and omits devices that bind the VM to its node."""
    if top.get("type") == "kvm":
        yield f"file {KVM}"
        yield from sorted(of_cpu(cpu_of(top)))
    machine = top.find("os/type")
    if machine is not None and machine.get("machine"):
        yield f"machine {machine.get('machine')}"
    yield from _files(top)
    yield from _hugepages(top)
    yield from _networks(top)
    yield from (f"secret {each.get('uuid')}" for each in top.iterfind("devices/disk//secret[@uuid]"))
    yield from (f"directory {os.path.dirname(each.get('file', ''))}" for each in top.iterfind("devices/*/log[@file]"))
    for tag in ENDS:
        for end in top.iterfind(f"devices/{tag}"):
            yield from _end(end)


def _files(top: Element) -> Iterator[str]:
    """Yield the files that the definition names by absolute path."""
    paths = [each.text or "" for tag in FILES for each in top.iterfind(tag)]
    paths += [each.get(key, "") for tag, key in FILE_ATTRIBUTES for each in top.iterfind(tag)]
    yield from (f"file {path.strip()}" for path in paths if path.strip().startswith("/"))


def _hugepages(top: Element) -> Iterator[str]:
    """Yield the sizes of the huge pages that back the VM's memory."""
    for page in top.iterfind("memoryBacking/hugepages"):
        sizes = [_kib(each) for each in page.iterfind("page")]
        yield from (f"hugepages {size} KiB" for size in sizes if size)
        yield from () if sizes else ("hugepages of any size",)


def _networks(top: Element) -> Iterator[str]:
    """Yield the bridges, networks, devices and filters of the VM's network interfaces."""
    for interface in top.iterfind("devices/interface"):
        source = interface.find("source")
        for kind, key, word in (("bridge", "bridge", "bridge"), ("network", "network", "network"), ("direct", "dev", "device")):
            if source is not None and interface.get("type") == kind and source.get(key):
                yield f"{word} {source.get(key)}"
    yield from (f"filter {each.get('filter')}" for each in top.iterfind("devices/interface/filterref[@filter]"))


def cpu_of(top: Element) -> str:
    """Return the VM's CPU model and its features, marked + (required) or - (not required).

    Returns '' if libvirt does not compare the VM's CPU with the node's CPU.
    """
    cpu = top.find("cpu[@mode='custom']")
    if top.get("type") != "kvm" or cpu is None or cpu.get("check") == "none" or not (model := cpu.findtext("model")):
        return ""
    features = [(each.get("policy", "require") == "require", each.get("name", "")) for each in cpu.iterfind("feature")]
    return " ".join((model.strip(), *(f"{'+' if required else '-'}{name}" for required, name in sorted(features))))


def _kib(page: Element) -> int:
    size = page.get("size", "")
    return int(size) * KIB.get(page.get("unit", "").lower(), 0) if re.fullmatch("[0-9]{1,9}", size) else 0


def _end(end: Element) -> Iterator[str]:
    """Yield the resource that a serial port or channel requires: a device, or the directory in which QEMU creates a file."""
    source = end.find("source")
    path = source.get("path", "") if source is not None else ""
    if source is None or not path.startswith("/") or path.startswith("/dev/pts/"):
        return
    created = end.get("type") == "file" or (end.get("type") == "unix" and source.get("mode") != "connect")
    if created:
        yield f"directory {os.path.dirname(path)}"
    elif end.get("type") in ("dev", "pipe") or (end.get("type") == "unix" and source.find("reconnect[@enabled='yes']") is None):
        yield f"file {path}"


def state_of(top: Element) -> Iterator[tuple[str, str]]:
    """Yield (description, path) for the state files of a VM other than disks. libvirt recreates missing state files."""
    nvram = top.find("os/nvram")
    if nvram is not None:
        source = nvram.find("source")
        path = (nvram.text or "").strip() or (source.get("file", "") if source is not None else "")
        if path:
            yield "firmware variables", path
    if top.find("devices/tpm/backend[@type='emulator']") is not None:
        yield "TPM state", f"/var/lib/libvirt/swtpm/{top.findtext('uuid', '')}"


def on_disk(need: str) -> bool:
    """Whether the needed file, directory, huge pages or network device exists on this node. Blocks if a disk hangs."""
    kind, _, name = need.partition(" ")
    match kind:
        case "file":
            return os.path.exists(name)
        case "directory":
            return os.path.isdir(name)
        case "hugepages":
            size = name.removesuffix(" KiB") if name.endswith(" KiB") else "*"
            return any(map(_pages, HUGEPAGES.glob(f"hugepages-{size}kB/nr_hugepages")))
        case _:
            try:
                return bool(socket.if_nametoindex(name))
            except OSError:
                return False


def _pages(path: Path) -> int:
    try:
        return int(path.read_text())
    except (OSError, ValueError):
        return 0
