"""Sets `migration_host` in qemu.conf. Blocks. A purge removes the same lines (debian/*.postrm).

If a migration names no address for the memory, as Cockpit's cannot, the target offers its host name. That needs DNS, and our
certificates do not have that name. The cluster's own migrations name the address, so libvirt ignores the setting for them.

Our value is the first ring address, whatever `vms.migrate_network` says. With a value of the user's, `virsh migrate --tls`
needs that name in QEMU's certificate, or `--tls-destination RING_ADDRESS`.
"""

import ipaddress
import re
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.host.hypervisor import libvirt_conf
from corolistener.host.undo import MOST

CONF = Path("/etc/libvirt/qemu.conf")
LINES = '\n# corolistener chose {0}, so that migrations need no DNS. You may edit the next line.\nmigration_host = "{0}"\n'
OURS = re.compile(re.escape(LINES).replace(r"\{0\}", r"([\w.:-]+)", 1).replace(r"\{0\}", r"\1").encode())
"""The comment repeats the value. If the two differ, the user has edited the setting, and it is no longer ours."""


def is_ours() -> bool:
    """Return whether qemu.conf has our lines, unedited."""
    try:
        return OURS.search(_read_text_and_owner()[0]) is not None
    except EffectError:
        return False


def hides_users_value() -> bool:
    """Return whether the user has set another value below ours. libvirt takes the first. Raises EffectError."""
    text = _read_text_and_owner()[0]
    in_force = libvirt_conf.parse_values(text) or {}
    users = libvirt_conf.parse_values(_without_our_lines(text)) or {}
    return "migration_host" in users and users["migration_host"] != in_force.get("migration_host")


def update(ring_address: str) -> tuple[bool, str]:
    """Write, renew or withdraw our lines. Return whether the file has changed, and a message or ''. Raises EffectError."""
    before, owner = _read_text_and_owner()
    text = _without_our_lines(before)
    users = libvirt_conf.parse_values(text)
    if users is None:
        raise EffectError("read", f"{CONF}: its syntax is not valid")
    if "migration_host" in users:
        message = f"keeping your migration_host in {CONF}"
    elif address := _choose_address(ring_address, users.get("migration_address", "")):
        lines = LINES.format(address).encode()
        if lines in before:
            return False, ""
        text += lines
        message = f'wrote migration_host = "{address}" into {CONF}'
    else:
        message = f"Cockpit's migrations to this host need DNS, unless you set migration_host in {CONF}"
    if text != before:
        files.rewrite_conf(CONF, text, owner)
    return text != before, message


def remove() -> bool:
    """Undo `update`, unless the user has edited these lines. Return whether the file has changed. Raises EffectError."""
    if not is_ours():
        return False
    text, owner = _read_text_and_owner()
    files.rewrite_conf(CONF, _without_our_lines(text), owner)
    return True


def _choose_address(ring_address: str, listens_on: str) -> str:
    """Return an address at which QEMU accepts migrations, or ''. `listens_on` is the user's `migration_address`, or ''."""
    address = ring_address
    if listens_on:
        try:
            listener = ipaddress.ip_address(listens_on.strip("[]"))
        except ValueError:  # a name, which may not stand for the ring address
            return ""
        if not listener.is_unspecified:
            address = str(listener)
        elif listener.version == 4 and ":" in ring_address:
            return ""
    if not re.fullmatch(r"[\w.:-]+", address, re.ASCII) or _is_localhost(address):
        return ""
    return address


def _is_localhost(address: str) -> bool:
    """Return whether libvirt would refuse to start with this `migration_host`."""
    try:
        return ipaddress.ip_address(address).is_loopback
    except ValueError:
        return address.startswith("localhost")


def _without_our_lines(text: bytes) -> bytes:
    while found := OURS.search(text):
        before = text[: found.start()]
        after = text[found.end() :]
        if after and not before.endswith(b"\n"):
            before += b"\n"
        text = before + after
    return text


def _read_text_and_owner() -> tuple[bytes, files.Owner]:
    try:
        text, look = files.read_limited(CONF, MOST)
    except FileNotFoundError:
        return b"", files.Owner(0o600)
    except OSError as error:
        raise EffectError("read", files.describe_error(error, CONF)) from None
    return text, files.owner_of(look)
