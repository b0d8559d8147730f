"""Detects other cluster managers that control VMs on this machine. Also lists Pacemaker's IP addresses. Blocks.

If two programs manage the same VM, the VM could run twice.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from corolistener.errors import ConfigError

PROCESSES = Path("/proc")
PACEMAKER = Path("/var/lib/pacemaker/cib/cib.xml")
DAEMON = "pacemakerd"
VMS = ("VirtualDomain", "Xen")
ADDRESSES = ("IPaddr2", "IPaddr")
"""Pacemaker's resource agents for VMs and for IP addresses."""
IP = "instance_attributes/nvpair[@name='ip']"
PROXMOX = Path("/etc/pve/ha/resources.cfg")
"""The configuration file of Proxmox's ha-manager. The file exists only while Proxmox runs."""


class Rival(NamedTuple):
    """Another program that manages VMs. `mend` explains how to take the VMs away from that program without stopping them."""

    name: str
    vms: tuple[str, ...]
    mend: str

    def __str__(self) -> str:
        shown = ", ".join(self.vms[:3]) + (", ..." if len(self.vms) > 3 else "")
        return f"{self.name} also manages VMs ({shown}), so a VM could run twice: {self.mend}"


def find_rivals() -> Iterator[Rival]:
    """Yield the other running programs that manage VMs. Raises ConfigError if their configuration cannot be read."""
    if vms := tuple(each.get("id", "?") for each in _pacemaker_resources(VMS)):
        mend = "`crm_attribute --name maintenance-mode --update true`, then `systemctl disable --now pacemaker` on every node"
        yield Rival("Pacemaker", vms, f"{mend}; the VMs keep running")
    if vms := tuple(re.findall(r"^vm:\s*(\S+)", _read_text(PROXMOX), re.MULTILINE)):
        yield Rival("Proxmox's ha-manager", vms, "`ha-manager remove vm:ID` for each; the VMs keep running")


def pacemaker_addresses() -> dict[str, str]:
    """Map each IP address that Pacemaker manages to its resource id. Raises ConfigError as `find_rivals` does."""
    return {
        given.get("value", "?"): each.get("id", "?") for each in _pacemaker_resources(ADDRESSES) for given in each.iterfind(IP)
    }


def _pacemaker_resources(agents: tuple[str, ...]) -> list[ElementTree.Element]:
    """Return the Pacemaker resources that use one of these resource agents, or [] if Pacemaker is not running."""
    text = _read_text(PACEMAKER) if _is_process_running(DAEMON) else ""
    try:
        primitives = ElementTree.fromstring(text).iter("primitive") if text else ()
    except ElementTree.ParseError as error:
        raise ConfigError(
            str(PACEMAKER), error.position[0], f"Pacemaker is running, but its configuration is not valid XML: {error}"
        ) from None
    return [each for each in primitives if each.get("type") in agents]


def _is_process_running(program: str) -> bool:
    """Return whether a process of this name runs."""
    for path in PROCESSES.glob("[0-9]*/comm"):
        try:
            if path.read_text(errors="replace").strip() == program:
                return True
        except OSError:  # the process has ended
            continue
    return False


def _read_text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except OSError as error:
        raise ConfigError(str(path), 0, error.strerror or str(error)) from None
