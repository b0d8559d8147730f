"""Finds whether libvirt would migrate from one member to another.

libvirt has no dry run of a migration, and even an offline migration defines a VM on the target. So the command connects to both
hosts, and compares what the target compares: the host UUIDs, and the security labels of each VM with its drivers. Host names do
not matter: libvirt has not compared them since 6.2, and we always give the address for the memory. The daemon does not probe,
because libvirt logs each failed connection, and no failover depends on one.
"""

import os
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from corolistener.answers.status import Status
from corolistener.effects.vm.settings import QEMU, has_libvirt, hypervisor_kind_of, migration_target
from corolistener.host.threads import start_thread
from corolistener.settings.schema import Settings
from corolistener.text import vm_text

if TYPE_CHECKING:
    from corolistener.effects.vm.drivers.peers import Answer

Pair = tuple[int, int]
"""The source and the target of a migration."""
ROUNDS = 3
"""How many waits follow each other in `find_objections`."""
OWN_UUID = "set host_uuid in libvirtd.conf (or virtqemud.conf) of one host to the output of `uuidgen`, and restart libvirt"


class Objection(NamedTuple):
    """Why a migration would fail. Unless it is `certain`, why that is not known. `vms`: those that it is about; None: all."""

    why: str
    certain: bool = True
    vms: frozenset[str] | None = None

    def prevents_migration_of(self, vm: str) -> bool:
        return self.certain and (self.vms is None or vm in self.vms)


def can_probe(settings: Settings) -> bool:
    """Return whether this process has a hypervisor that migrates, and may read its keys."""
    uri = settings.vms.uri
    return uri is not None and bool(hypervisor_kind_of(uri).migrate_uri) and os.geteuid() == 0 and has_libvirt()


def find_objections(settings: Settings, status: Status, pairs: set[Pair], wait_s: float) -> dict[Pair, Objection]:
    """Return the objections against these migrations. Needs `can_probe`."""
    from corolistener.effects.vm.drivers import peers

    me = status["node"]["id"]
    local = {me: str(settings.vms.uri)}
    here = _ask_in_parallel(peers.query_host_facts, local, wait_s)
    if here[me].error:
        return dict.fromkeys(pairs, Objection(here[me].error, certain=False))
    try:
        uris = _peer_uris(settings, status, pairs)
    except ValueError as error:
        return dict.fromkeys(pairs, Objection(str(error)))
    remote = _ask_in_parallel(peers.query_host_facts, uris, wait_s)
    hosts = remote | here
    answered = {(source, to) for source, to in pairs if not hosts[source].error and not hosts[to].error}
    differing = {source: (uris | local)[source] for source, to in answered if hosts[source].drivers - hosts[to].drivers}
    labels = _ask_in_parallel(peers.query_vm_security_labels, differing, wait_s)
    found = {}
    for pair in pairs:
        objection = _connection_objection(status, pair, hosts[pair[0]], remote[pair[1]])
        refused = objection is not None and objection.certain
        if pair in answered and not refused and hypervisor_kind_of(settings.vms.uri) is QEMU:
            objection = find_host_mismatch(pair, hosts, labels, vm_text.node_names(status["nodes"])) or objection
        if objection is not None:
            found[pair] = objection
    return found


def _peer_uris(settings: Settings, status: Status, pairs: set[Pair]) -> dict[int, str]:
    """Return the URIs of the targets, and of the other sources. Raises ValueError."""
    vms = settings.vms
    wanted = {to for _, to in pairs} | {source for source, _ in pairs if source != status["node"]["id"]}
    nodes = (each for each in status["nodes"] if each["id"] in wanted)
    return {
        each["id"]: migration_target(vms.migrate_uri, hypervisor_kind_of(vms.uri), each["ip"], vms.migrate_tls).uri
        for each in nodes
    }


def _ask_in_parallel(question: Callable[[str], "Answer"], uris: Mapping[int, str], wait_s: float) -> dict[int, "Answer"]:
    from corolistener.effects.vm.drivers.peers import Answer

    end = time.monotonic() + wait_s
    asked = {node: start_thread(partial(question, uri)) for node, uri in uris.items()}
    found = {}
    for node, answer in asked.items():
        try:
            found[node] = answer.result(max(0.0, end - time.monotonic()))
        except TimeoutError:
            found[node] = Answer(f"no answer from {uris[node]} within {wait_s:.0f} s")
    return found


def _connection_objection(status: Status, pair: Pair, source: "Answer", to: "Answer") -> Objection | None:
    """Judge a failed connection. Away from the source, this node's own keys or routes may be the cause."""
    if not to.error:
        return Objection(source.error, certain=False) if source.error else None
    me = status["node"]["id"]
    detour = any(each["link"] == 0 and pair[1] in (each["node"], each["other"]) for each in status["health"]["links"])
    certain = to.closed or (not source.error and pair[1] != me and not detour)
    name = vm_text.node_name(vm_text.node_names(status["nodes"]), pair[1])
    return Objection(f"libvirt cannot connect to {name}: {to.error}", certain)


def find_host_mismatch(
    pair: Pair, hosts: Mapping[int, "Answer"], labels: Mapping[int, "Answer"], names: dict[int, str]
) -> Objection | None:
    """Compare two hosts as libvirt's QEMU driver does."""
    source, to = pair
    if hosts[source].uuid == hosts[to].uuid:
        both = vm_text.join_words([vm_text.node_name(names, each) for each in sorted(pair)])
        return Objection(f"{both} have the same host UUID {hosts[to].uuid}: {OWN_UUID}")
    missing = hosts[source].drivers - hosts[to].drivers
    if not missing:
        return None
    why = f"{vm_text.node_name(names, to)} lacks the security driver {vm_text.join_words(sorted(missing))}"
    confined = frozenset(vm for vm, drivers in labels[source].labels.items() if drivers & missing)
    return Objection(f"{why}: give all hosts the same security_driver in qemu.conf", not labels[source].error, confined)
