"""The administrator's settings for VMs: the hypervisor, which VMs are ours, and how much of a node they may use."""

from dataclasses import dataclass
from enum import Enum
from urllib.parse import parse_qsl, urlencode, urlsplit, urlunsplit

UNSAFE = "unsafe"
MIGRATE_URIS = {"QEMU": "qemu+tls://{address}/system", "Xen": "xen+tls://{address}/"}
"""The default for `migrate_uri`: libvirtd's own port with certificates on both sides, as in libvirt's own default."""


class Manage(Enum):
    """Selects the VMs that the cluster manages. A VM with `manage="no"` in its metadata is never managed."""

    SHARED = "shared"
    """VMs with all disks on shared storage, which can therefore be started on another node."""
    TAGGED = "tagged"
    """VMs with `manage="yes"` in their metadata."""
    ALL = "all"


@dataclass(frozen=True, slots=True)
class VmSettings:
    """The settings in the section [vms].

    `shared_storage`: directories ("/srv/shared"), "pool:NAME", "rbd:POOL", "rbd" (any pool), "iscsi".

    `migrate_uri`: the URI of another node's libvirtd; `{address}` becomes that node's ring address. Empty: MIGRATE_URIS. The
    parameter `unsafe=1` in it is only for labs: it also migrates VMs whose disks libvirt cannot prove to be shared or uncached.
    It is our own parameter and is not passed to libvirt.
    `migrate_tls`: QEMU encrypts the memory in transit. `migrate_uri` encrypts only the traffic between the libvirtds.
    """

    uri: str = "qemu:///system"
    manage: Manage = Manage.SHARED
    shared_storage: tuple[str, ...] = ()
    reserved_memory_percent: int = 10
    max_per_node: int | None = None
    migrate_uri: str = ""
    migrate_tls: bool = False


@dataclass(frozen=True, slots=True)
class Target:
    """Where a VM migrates to. `uri`: the other libvirtd. `data`: the address that receives the memory. `unsafe`: libvirt does
    not check the disks. `tls`: the memory is encrypted."""

    uri: str
    data: str
    unsafe: bool
    tls: bool = False


def target(migrate_uri: str, kind: str, address: str, tls: bool = False) -> Target:
    """The target for one address. `kind` is libvirt's name of the hypervisor; only QEMU supports `tls`. Raises ValueError if
    `migrate_uri` is empty and has no default."""
    template = migrate_uri or MIGRATE_URIS.get(kind, "")
    if not template:
        raise ValueError(f"a {kind} hypervisor does not migrate by itself: set migrate_uri")
    bracketed = f"[{address}]" if ":" in address else address
    parts = urlsplit(template.replace("{address}", bracketed))
    words = parse_qsl(parts.query, keep_blank_values=True)
    unsafe = any(key == UNSAFE and value not in ("", "0") for key, value in words)
    query = urlencode([pair for pair in words if pair[0] != UNSAFE], safe="/")
    return Target(urlunsplit(parts._replace(query=query)), f"tcp://{bracketed}", unsafe, tls and kind == "QEMU")
