"""Finds out whether all writes to a path go through one known connection of NFSv4.1 or 4.2. Only local files are read."""

import contextlib
import glob
import ipaddress
import socket
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from corolistener.host import storage_probe
from corolistener.host.local_node import own_addresses
from corolistener.host.nfs.client import KERNEL_PORT, Server
from corolistener.host.nfs.stats import MOUNT_STATS, read_nfs4_fields

PORT = 2049
NEEDED = ("hard", "proto=tcp", "sec=sys")
FORBIDDEN = ("noresvport", "max_connect", "xprtsec")
"""With these options, the kernel uses other ports or addresses, or a protocol that our client does not speak."""
UNIQUIFIERS = ("/sys/fs/nfs/net/nfs_client/identifier", "/sys/module/nfs/parameters/nfs4_unique_id")
LOWEST_PORT = "/proc/sys/sunrpc/min_resvport"
SWITCHES = "/sys/kernel/sunrpc/xprt-switches"
"""Has a directory for each set of connections over which the kernel spreads its calls to one server."""


class Share(NamedTuple):
    """`path`: the place on the server. `client`: the name that Linux gives this machine there at a new mount."""

    server: Server
    path: str
    client: str


def require_isolatable_share(path: str) -> Share:
    """Return the share of a path. Raises OSError with the reason if it does not suit an isolation."""
    mount = storage_probe.mount_of(path)
    options = dict(each.partition("=")[::2] for each in mount.options)
    if not path.startswith("/") or mount.kind not in storage_probe.NFS or options.get("vers") not in ("4.1", "4.2"):
        raise OSError(f"{path} is not mounted with NFS 4.1 or 4.2")
    if missing := [each for each in NEEDED if each not in mount.options]:
        raise OSError(f"{path} is not mounted with {missing[0]}")
    if wrong := [each for each in FORBIDDEN if each in options]:
        raise OSError(f"{path} is mounted with {wrong[0]}")
    server = Server(options["addr"], int(options.get("port", 0)) or PORT)
    if why := _why_writes_bypass_block(server, mount.point):
        raise OSError(f"{path}: {why}")
    export = mount.source.partition(":")[2]
    below = storage_probe.resolve_local_links(path).removeprefix(mount.point)
    return Share(server, export + below, _kernel_client_name(options["vers"]))


def is_isolatable(path: str) -> bool:
    try:
        require_isolatable_share(path)
    except OSError:
        return False
    return True


def are_isolatable_on_one_server(paths: Iterable[str]) -> bool:
    """Return whether all paths suit an isolation, and have the same server."""
    try:
        return len({require_isolatable_share(path).server for path in paths}) == 1
    except OSError:
        return False


def _why_writes_bypass_block(server: Server, point: str) -> str:
    address = ipaddress.ip_address(server.address)
    if address.is_loopback or address in own_addresses():
        return "its server is this machine"
    if int(_read_text(LOWEST_PORT) or KERNEL_PORT) < KERNEL_PORT:
        return f"sunrpc.min_resvport is below {KERNEL_PORT}"
    if read_nfs4_fields(MOUNT_STATS, point).get("pnfs", "").startswith("LAYOUT"):
        return "with pNFS, writes go to other servers"
    if others := _trunked_addresses(server):
        return f"with trunking, writes also go to {min(others)}"
    return ""


def _trunked_addresses(server: Server) -> set[str]:
    """Return the further addresses that the kernel uses for a server. No table of mounts shows `trunkdiscovery`."""
    found = set()
    for switch in glob.glob(f"{SWITCHES}/switch-*"):
        texts = map(_read_text, glob.glob(f"{switch}/xprt-*/dstaddr"))
        addresses = {each.partition("\n")[0] for each in texts}  # some kernels append a NUL
        if server.address in addresses:
            found |= addresses
    return found - {server.address, "", "<closed>"}


def _kernel_client_name(version: str) -> str:
    uniquifiers = [text for text in map(_read_text, UNIQUIFIERS) if text not in ("", "(null)")]
    return f"Linux NFSv{version} " + "/".join([*uniquifiers[:1], socket.gethostname()])


def _read_text(path: str) -> str:
    with contextlib.suppress(OSError):
        return Path(path).read_text(errors="replace").strip()
    return ""
