"""Prepares this node for live migration with TLS. Used by `init`, `join` and `config keygen --tls`."""

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from corolistener.cli.common import migration_address
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import Document, parse
from corolistener.effects.keys import certificates
from corolistener.effects.keys.certificates import LIBVIRT, QEMU, Credentials
from corolistener.effects.vm import settings as vm_settings
from corolistener.effects.vm.settings import hypervisor_kind_of
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import systemd
from corolistener.host.hypervisor import migration_host
from corolistener.host.local_node import find_own_node_id
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings


def needed_credentials(found: Settings) -> list[Credentials]:
    """Return the programs (libvirt, QEMU) that need TLS certificates with these settings."""
    vms = found.vms
    if vms.uri is None:
        return []
    transport = urlsplit(vms.migrate_uri).scheme.partition("+")[2]
    uses = {LIBVIRT: transport in ("", "tls"), QEMU: vms.migrate_tls and hypervisor_kind_of(vms.uri).own_files}
    return [each for each in uses if uses[each]]


def set_migration_host(found: Settings, document: Document) -> bool:
    """Put this node's address into qemu.conf if it runs QEMU. Return whether the file has changed. Raises RequestRefused."""
    if found.vms.uri is None or hypervisor_kind_of(found.vms.uri) is not vm_settings.QEMU:
        return False
    return migration_address.write(_own_ring_addresses(document)[0])


def has_restarted_driver(opened: bool) -> bool:
    """Return whether `set_up_certificates`, which has returned `opened`, has restarted the daemon that runs the VMs.

    With modular daemons, it has restarted only virtproxyd.
    """
    return opened and certificates.tls_daemon_name() == "libvirtd"


def set_up_certificates(found: Settings, key_paths: Sequence[Path], document: Document) -> bool:
    """Create the certificates, open libvirt's TLS port, and print each step. Certificates installed by an administrator are
    kept. `document` is corosync.conf.

    Returns whether libvirt was restarted to open its TLS port. Raises RequestRefused, ConfigError, EffectError.
    """
    made = []
    for each in needed_credentials(found):
        if (foreign := each.first_foreign_file()) is not None:
            print(f"keeping the certificates of {each.program}, because corolistener did not create {foreign}")
            continue
        addresses = _own_ring_addresses(document)
        certificates.write_tls_files(each, key_paths, addresses)
        print(f"wrote {each.program}'s certificates for {', '.join(addresses)} in {certificates.PKI}")
        made.append(each)
    if LIBVIRT not in made:
        return False
    if not systemd.is_running():
        print("restart libvirtd with --listen, because systemd does not run here")
        return False
    if unit := certificates.enable_libvirt_tls_port():
        print(f"enabled {unit}, and restarted libvirt; VMs keep running")
    return bool(unit)


def renew_for_new_addresses(key_paths: Sequence[Path], me: NodeId, before: bytes, after: bytes) -> None:
    """Renew our certificates and `migration_host` if the corosync.conf `after` gives this node other addresses than `before`.

    Raises RequestRefused, ConfigError, EffectError.
    """
    addresses = _node_addresses_in(after, me)
    if not addresses or addresses == _node_addresses_in(before, me):
        return
    for each in certificates.managed_credentials():
        certificates.write_tls_files(each, key_paths, addresses)
        print(f"wrote {each.program}'s certificates for {', '.join(addresses)} in {certificates.PKI}")
        if each == LIBVIRT:
            certificates.reload_in_libvirt()
    if migration_host.is_ours() and migration_address.write(addresses[0]):
        migration_address.restart_libvirt_if_idle()


def _node_addresses_in(text: bytes, me: NodeId) -> tuple[str, ...]:
    try:
        node = read_facts(parse(text)).node(me)
    except ConfigError:
        return ()
    return node.addresses if node is not None else ()


def _own_ring_addresses(document: Document) -> tuple[str, ...]:
    facts = read_facts(document)
    me = find_own_node_id(facts.nodes)
    if me is None or (node := facts.node(me)) is None:
        raise RequestRefused("no-place", f"{document.path}: no address of this machine is in the nodelist: correct that first")
    return node.addresses
