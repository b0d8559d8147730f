"""Asks a libvirtd for the facts by which it refuses a live migration (cli/common/migration_probe). Blocks, changes nothing."""

import contextlib
import errno
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import urlsplit
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.connections import Connection, libvirt_error_message

CREDENTIALS = [libvirt.VIR_CRED_AUTHNAME, libvirt.VIR_CRED_PASSPHRASE]


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer of one libvirtd.

    - `error`: why there is none, or ''. `closed`: True if nothing listens on its port.
    - `uuid`, `drivers`: the host's UUID, and its security drivers.
    - `labels`: the security drivers that each running VM needs on a target.
    """

    error: str = ""
    closed: bool = False
    uuid: str = ""
    drivers: frozenset[str] = frozenset()
    labels: dict[str, set[str]] = field(default_factory=dict)


def query_host_facts(uri: str) -> Answer:
    """Return `uuid` and `drivers`."""
    return _connect_and_ask(uri, _read_host_facts)


def query_vm_security_labels(uri: str) -> Answer:
    """Return `labels`. That takes a call for each VM."""
    return _connect_and_ask(uri, _read_security_labels)


def connect(uri: str) -> Connection:
    """Connect as libvirtd does for a migration: with the credentials in auth.conf, and no prompt. Raises libvirtError."""
    libvirt.registerErrorHandler(lambda *_: None, None)
    if urlsplit(uri).scheme.endswith("+ssh"):
        uri += "&no_tty=1" if "?" in uri else "?no_tty=1"
    return libvirt.openAuth(uri, [CREDENTIALS, lambda *_: -1, None])


def _connect_and_ask(uri: str, question: Callable[[Connection], Answer]) -> Answer:
    try:
        with contextlib.closing(connect(uri)) as connection:
            return question(connection)
    except libvirt.libvirtError as error:
        return Answer(libvirt_error_message(error), closed=error.get_int1() == errno.ECONNREFUSED)


def _read_host_facts(connection: Connection) -> Answer:
    top = ElementTree.fromstring(connection.getCapabilities())
    drivers = frozenset(each.text or "" for each in top.iterfind("host/secmodel/model"))
    return Answer(uuid=top.findtext("host/uuid", ""), drivers=drivers - {"none"})


def _read_security_labels(connection: Connection) -> Answer:
    found = {}
    for domain in connection.listAllDomains(libvirt.VIR_CONNECT_LIST_DOMAINS_ACTIVE):
        with contextlib.suppress(libvirt.libvirtError):  # it may have ended meanwhile
            top = ElementTree.fromstring(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_MIGRATABLE))
            found[domain.name()] = {each.attrib["model"] for each in top.iterfind("seclabel[@model]")}
    return Answer(labels=found)
