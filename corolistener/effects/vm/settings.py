"""The administrator's settings for VMs: the hypervisor, which VMs the cluster manages, and the resource limits per node."""

from dataclasses import dataclass
from enum import Enum
from urllib.parse import parse_qsl, urlencode, urlsplit, urlunsplit

UNSAFE = "unsafe"
MIGRATE_URIS = {"QEMU": "qemu+tls://{address}/system", "Xen": "xen+tls://{address}/"}
"""The default `migrate_uri` for each hypervisor. Like libvirt's default, it uses TLS with server and client certificates."""


class Manage(Enum):
    """Selects the VMs that the cluster manages. A VM with `manage="no"` in its metadata is never managed."""

    SHARED = "shared"
    """Manage the VMs whose disks are all on shared storage. Such VMs can be started on another node."""
    TAGGED = "tagged"
    """VMs with `manage="yes"` in their metadata."""
    ALL = "all"


@dataclass(frozen=True, slots=True)
class VmSettings:
    """The settings in the section [vms].

    - `shared_storage`: the declared shared storages. Each is a directory ("/srv/shared"), "pool:NAME", "rbd:POOL", "rbd" (any
      pool) or "iscsi".
    - `migrate_uri`: the URI of another node's libvirtd, in which `{address}` stands for that node's ring address. If empty,
      MIGRATE_URIS applies. The URI parameter `unsafe=1` is only for labs: it allows a migration even if libvirt cannot verify
      that the disks are shared or uncached. This parameter is our own, and is removed before libvirt gets the URI.
    - `migrate_tls`: True if QEMU encrypts the VM's memory in transit. TLS in `migrate_uri` encrypts only the traffic between
      the libvirt daemons.
    - `volume_groups`: the shared storages that the storage hook activates and watches (effects/vm/volumes).
    - `locks`: the directory of the lock files that bound the number of hanging tests of a storage; '' for no bound.
    """

    uri: str = "qemu:///system"
    manage: Manage = Manage.SHARED
    shared_storage: tuple[str, ...] = ()
    reserved_memory_percent: int = 10
    max_per_node: int | None = None
    migrate_uri: str = ""
    migrate_tls: bool = False
    volume_groups: tuple[str, ...] = ()
    locks: str = ""


@dataclass(frozen=True, slots=True)
class Target:
    """The destination of a migration.

    - `uri`: the URI of the destination's libvirtd.
    - `data`: the address that receives the VM's memory.
    - `unsafe`: True if libvirt skips its safety check of the disks.
    - `tls`: True if the memory is encrypted in transit.
    """

    uri: str
    data: str
    unsafe: bool
    tls: bool = False


def target(migrate_uri: str, kind: str, address: str, tls: bool = False) -> Target:
    """Return the migration target for the node at `address`.

    `kind` is libvirt's name of the hypervisor. Only QEMU supports `tls`. Raises ValueError if `migrate_uri` is empty and the
    hypervisor has no default URI.
    """
    template = migrate_uri or MIGRATE_URIS.get(kind, "")
    if not template:
        raise ValueError(f"a {kind} hypervisor has no default migration URI: set migrate_uri")
    bracketed = f"[{address}]" if ":" in address else address
    parts = urlsplit(template.replace("{address}", bracketed))
    words = parse_qsl(parts.query, keep_blank_values=True)
    unsafe = any(key == UNSAFE and value not in ("", "0") for key, value in words)
    query = urlencode([pair for pair in words if pair[0] != UNSAFE], safe="/")
    return Target(urlunsplit(parts._replace(query=query)), f"tcp://{bracketed}", unsafe, tls and kind == "QEMU")
