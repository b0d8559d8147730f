"""What a node's row says about isolation and about its locks on NFS (safety rules 46 and 47)."""

import json
from collections.abc import Iterable

from corolistener.core.model.later import Later
from corolistener.core.model.rows import Known

ISOLATES = "isolates"
CLIENTS = "nfs"
ADDRESSES = "nfs_addresses"
UNWATCHED = "nfs_unwatched"


def build_offer_fields(
    isolating: bool, clients: Iterable[tuple[str, str]], addresses: tuple[str, ...] = (), unwatched: tuple[str, ...] = ()
) -> Later:
    """Return the fields for `Known.later`. The last three arguments are as in `IsolationConfig`."""
    fields = []
    if isolating:
        fields.append((ISOLATES, "true"))
    if names := dict(clients):
        fields.append((CLIENTS, json.dumps(names, sort_keys=True)))
    if addresses:
        fields.append((ADDRESSES, json.dumps(addresses)))
    if unwatched:
        fields.append((UNWATCHED, json.dumps(unwatched)))
    return tuple(fields)


def isolates_its_vms(known: Known) -> bool:
    """Return whether the node isolates its VMs instead of being reset."""
    return (ISOLATES, "true") in known.later


def nfs_client_names(known: Known) -> dict[str, str]:
    """Return the node's name on the NFS server of each storage."""
    found: dict[str, str] = json.loads(dict(known.later).get(CLIENTS, "{}"))
    return found


def list_field(known: Known, field: str) -> list[str]:
    """Return ADDRESSES or UNWATCHED."""
    found: list[str] = json.loads(dict(known.later).get(field, "[]"))
    return found


def unique_nfs_client_names(known: Known, everyone: Iterable[Known]) -> dict[str, str]:
    """Like `nfs_client_names`, without the names that another node has too. That node would lose its locks."""
    others = {name for each in everyone if each.node != known.node for name in nfs_client_names(each).values()}
    return {storage: name for storage, name in nfs_client_names(known).items() if name not in others}
