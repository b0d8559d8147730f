"""Connects the effect for mirrors to the settings, the keys and libvirt."""

from collections.abc import Callable
from pathlib import Path

from corolistener.core.model.config import Cluster
from corolistener.effects.keys.keys import AUTHKEY, load_key
from corolistener.effects.mirror import network
from corolistener.effects.mirror.steps import Site
from corolistener.errors import ConfigError, EffectError
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings, shipped_hook_path


def build_mirror_site(me: NodeId, settings: Callable[[], Settings], cluster: Callable[[], Cluster]) -> Site:
    """Describe this host. Threads call `settings` and `cluster`. A host without VMs may lack libvirt's library."""
    vms = settings().vms

    def replication_address() -> str:
        entry = cluster().find_node(me)
        cloud = settings().address
        return network.find_mirror_address(vms.mirror_network or "", entry.address if entry else "", cloud.ip if cloud else "")

    def load_cluster_key() -> bytes:
        try:
            return load_key((AUTHKEY, Path(settings().cluster.key_file)))
        except ConfigError as error:
            raise EffectError("mirror", str(error)) from None

    def find_disk_users(paths: set[str]) -> list[str]:
        if not vms.uri:
            return []
        from corolistener.effects.vm import disk_users

        return disk_users.vms_naming_paths(vms.uri, paths)

    def resize_guest_disks(paths: set[str], size: int) -> None:
        if vms.uri:
            from corolistener.effects.vm import disk_users

            disk_users.resize_raw_disks_in_guests(vms.uri, paths, size)

    return Site(
        me=me,
        group=vms.mirror_group or "",
        handler=shipped_hook_path("mirror"),
        address=replication_address,
        key=load_cluster_key,
        users=find_disk_users,
        grown=resize_guest_disks,
        limit_mib=lambda: settings().vms.resync_bandwidth_mib,
    )
