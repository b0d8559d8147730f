"""Finds missing packages that libvirt's trial does not notice: ROM files, QEMU's modules, and programs. All functions block."""

import os
import re
import shutil
import subprocess
import sysconfig
from collections.abc import Iterator
from xml.etree.ElementTree import Element

WATCHED = (
    "/var/lib/dpkg/status",
    "/usr/bin",
    "/usr/libexec",
    "/usr/lib/qemu",
    f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/qemu",
    "/usr/lib64/qemu",
    "/usr/lib64/qemu-kvm",
    "/usr/lib/ipxe/qemu",
    "/usr/share/OVMF",
    "/usr/share/seabios",
    "/usr/share/qemu",
    "/usr/share/qemu/firmware",
    "/usr/share/qemu/vhost-user",
    "/etc/qemu/firmware",
    "/etc/libvirt/secrets",
)
"""A change of one of these repeats all trials at once. The regular repetition finds any other change."""
PROGRAMS = {"devices/interface/backend[@type='passt']": "passt", ".//*[@placement='auto']": "numad"}
FIRMWARE = re.compile(r'"filename":"(/usr/[^"\\]+)","node-name":"libvirt-pflash0-')
VIDEO = re.compile(r'"driver":"([\w-]+)","id":"video[0-9]+"')
PROTOCOL = re.compile(r'"driver":"(rbd|iscsi|gluster|nfs|ssh|https?|ftps?)"')
"""These three match in the command line that libvirt has built."""

UNPRIVILEGED = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
EMPTY_MACHINE = ("-accel", "tcg,tb-size=1", "-m", "32", "-S", "-nodefaults", "-no-user-config", "-display", "none")
END = "end-of-trial"
"""QEMU does not know this last device. So it exits by itself before the machine is complete, even if the daemon has died."""
NO_BIOS = "could not load PC BIOS"
MISSING = re.compile(rf"(?:failed to find romfile|{NO_BIOS}|Unknown driver) .*|'(?!{END})[\w-]+' is not a valid device model.*")
"""QEMU's errors that count. Any other error may be due to the empty machine."""
QEMU_S = 30.0

Command = tuple[str, ...]
Stamp = list[tuple[int, int, int]]


def read_change_stamp() -> Stamp:
    """Return a value that changes if a package is installed or removed."""
    found = []
    for path in WATCHED:
        try:
            status = os.stat(path)
        except OSError:
            continue
        found.append((status.st_dev, status.st_ino, status.st_ctime_ns))
    return found


def find_missing_part(top: Element, native: str, memo: dict[Command, str]) -> str:
    """Return what the definition `top` would miss, or ''. `native`: libvirt's command line for it. `memo`: QEMU's answers."""
    for path, program in PROGRAMS.items():
        if top.find(path) is not None and not shutil.which(program):
            return f"{program} is not installed"
    for file in FIRMWARE.findall(native):
        if not os.path.exists(file):
            return f"the firmware {file} is not installed"
    own_firmware = top.find("os/loader") is not None or top.find("os[@firmware]") is not None
    for command in _qemu_probe_commands(top, native):
        if command not in memo:
            memo[command] = _ask_qemu(command)
        why = memo[command]
        if why and not (own_firmware and why.startswith(NO_BIOS)):
            return f"QEMU: {why}"
    return ""


def _qemu_probe_commands(top: Element, native: str) -> Iterator[Command]:
    """Yield a command for each part that may need a package. No command names a disk or a server, so VMs share them."""
    emulator = top.findtext("devices/emulator")
    kind = top.find("os/type[@machine]")
    if not emulator or kind is None:
        return
    machine = (emulator, "-machine", kind.attrib["machine"], *EMPTY_MACHINE)
    yield machine
    for device in (*VIDEO.findall(native), *_network_cards_with_rom(top)):
        yield (*machine, "-device", device)
    for protocol in PROTOCOL.findall(native):
        yield (*machine, "-drive", f"if=none,driver={protocol}")


def _network_cards_with_rom(top: Element) -> Iterator[str]:
    """Yield QEMU's names for the network cards that load their default ROM."""
    for interface in top.iterfind("devices/interface/address[@type='pci']/.."):
        if any(interface.find(f"rom[{other}]") is not None for other in ("@enabled='no'", "@file", "@bar='off'")):
            continue
        for model in interface.iterfind("model[@type]"):
            yield re.sub("^virtio(-.*transitional)?$", "virtio-net-pci", model.attrib["type"])


def _ask_qemu(command: Command) -> str:
    """Run the command, and return QEMU's error about a missing part, or ''."""
    try:
        done = subprocess.run(
            [*UNPRIVILEGED, *command, "-device", END],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            cwd="/",
            env={"PATH": os.defpath},
            timeout=QEMU_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    found = MISSING.search(done.stderr.decode(errors="replace"))
    return found[0] if found else ""
