"""Prepares this node for live migration with TLS. Used by `init`, `join` and `config keygen --tls`."""

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import Document, parse
from corolistener.effects.keys import certificates
from corolistener.effects.keys.certificates import LIBVIRT, QEMU, Credentials
from corolistener.effects.vm.settings import hypervisor_kind_of
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import systemd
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
    """Renew our certificates if this node has other ring addresses in the corosync.conf `after` than in `before`.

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
