"""Manages this node's TLS certificates for live migration, at the default paths of libvirt and QEMU. The functions block.

Each file that we write begins with the line MARK. If a TLS file of libvirt or QEMU lacks this line, we assume that an
administrator manages that program's certificates, and we leave all TLS files of that program unchanged.
"""

import contextlib
import grp
import socket
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from corolistener.effects.keys import keys
from corolistener.errors import EffectError
from corolistener.host import files, systemd
from corolistener.host.hypervisor import libvirt_conf

PKI = Path("/etc/pki")
QEMU_CONF = Path("/etc/libvirt/qemu.conf")
MARK = b"Made by corolistener from the key of the cluster.\n"
"""The first line of each file that we write. PEM parsers skip it. debian/corolistener.postrm also checks for this line."""
QEMU_GROUPS = ("libvirt-qemu", "qemu")
"""The default Unix groups of QEMU processes: the name on Debian, followed by the name on other distributions."""
LISTENERS = ("virtproxyd", "libvirtd")
"""The daemons that may serve libvirt's TLS port."""
RELOAD_S = 30.0


class Credentials(NamedTuple):
    """The TLS files of one program, relative to PKI. `certificates` and `keys` are pairs: (server, client)."""

    program: str
    ca: str
    certificates: tuple[str, str]
    keys: tuple[str, str]

    def paths(self) -> list[Path]:
        """Return the paths of the CA file, both certificates and both keys."""
        return [PKI / name for name in (self.ca, *self.certificates, *self.keys)]

    def first_foreign_file(self) -> Path | None:
        """Return the first file that corolistener did not create, or None if there is no such file."""
        return next((path for path in self.paths() if _is_foreign(path)), None)


LIBVIRT = Credentials(
    "libvirt",
    "CA/cacert.pem",
    ("libvirt/servercert.pem", "libvirt/clientcert.pem"),
    ("libvirt/private/serverkey.pem", "libvirt/private/clientkey.pem"),
)
QEMU = Credentials(
    "QEMU", "qemu/ca-cert.pem", ("qemu/server-cert.pem", "qemu/client-cert.pem"), ("qemu/server-key.pem", "qemu/client-key.pem")
)
"""QEMU's TLS files. QEMU and libvirt use separate CAs, because a guest that takes over its QEMU process can read QEMU's key. If
libvirt accepted that key, the guest could become root on every node."""
ALL = (LIBVIRT, QEMU)


def managed_credentials() -> list[Credentials]:
    """Return the programs whose certificates on this node were created by corolistener."""
    return [each for each in ALL if each.first_foreign_file() is None and any(path.exists() for path in each.paths())]


def write_tls_files(which: Credentials, key_paths: Sequence[Path], addresses: Sequence[str] = ()) -> None:
    """Write the TLS files for libvirt or QEMU. Each valid shared key has its own CA, and the files trust all these CAs.

    If `addresses` (this node's ring addresses) is given, also write a new private key and a certificate. The certificate is
    signed by the CA of the current shared key. Raises ConfigError (unusable shared key), RequestRefused or EffectError.
    """
    from corolistener.effects.keys.authority import Authority

    authorities = [Authority(secret, which.program) for secret in keys.read_valid_keys(key_paths)]
    public = files.Owner(0o644)
    _write_marked_pem(PKI / which.ca, b"".join(each.make_ca_certificate() for each in authorities), public)
    if addresses:
        key, certificate = authorities[0].issue_key_and_certificate(addresses)
        for key_name, name in zip(which.keys, which.certificates, strict=True):
            _write_marked_pem(PKI / key_name, key, _qemu_key_owner() if which == QEMU else files.Owner(0o600))
            _write_marked_pem(PKI / name, certificate, public)


def enable_libvirt_tls_port() -> str:
    """Make libvirt serve its TLS port with the current certificates, now and after a reboot. VMs keep running.

    Returns the name of the socket unit if this call enabled the unit and restarted libvirt, otherwise "". Raises EffectError.
    """
    daemon = tls_daemon_name()
    unit = f"{daemon}-tls.socket"
    before = systemd.read_unit_states([unit])
    if before.active and before.enabled:
        reload_in_libvirt()
        return ""
    systemd.add_socket(f"{daemon}.service", unit)
    return unit


def reload_in_libvirt() -> None:
    """Make a running libvirt reload its certificates. A restart would abort migrations. Raises EffectError.

    Only the server needs a reload: QEMU and the libvirt client read their certificates for each migration.
    """
    if not systemd.is_running():
        return
    daemon = tls_daemon_name()
    needed = {f"{daemon}.service", f"{daemon}-tls.socket"}
    if systemd.read_unit_states(sorted(needed)).active != needed:
        return
    words = ["virt-admin", "--connect", f"{daemon}:///system", "server-update-tls", daemon]
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=RELOAD_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise EffectError("virt-admin", str(error)) from None
    if done.returncode:
        raise EffectError("virt-admin", " ".join(done.stderr.split()))


def disable_libvirt_tls_port() -> None:
    """Disable libvirt's TLS port, so that libvirt can start without certificates. Raises EffectError."""
    daemon = tls_daemon_name()
    systemd.remove_socket(f"{daemon}.service", f"{daemon}-tls.socket")


def remove_tls_files() -> list[Path]:
    """Delete the TLS files that corolistener created, and return their paths. Raises EffectError.

    The other nodes then have no access to this node's libvirt.
    """
    made = managed_credentials()
    if LIBVIRT in made and systemd.is_running():
        disable_libvirt_tls_port()
    paths = [path for each in made for path in each.paths()]
    try:
        for path in paths:
            path.unlink(missing_ok=True)
    except OSError as error:
        raise EffectError("certificates", files.describe_error(error, PKI)) from None
    return paths


def why_handshake_fails(address: str, port: int, timeout_s: float) -> str:
    """Test the TLS handshake with libvirt at `address`, and return the reason if either side refuses a certificate.

    Returns "" if the handshake succeeds, or if libvirt does not answer in time.
    """
    try:
        with socket.create_connection((address, port), timeout_s) as plain:
            return _try_handshake(plain, address)
    except OSError:
        return ""


def _try_handshake(plain: socket.socket, address: str) -> str:
    """Return why a certificate is refused, or ''."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(PKI / LIBVIRT.ca)
        context.load_cert_chain(PKI / LIBVIRT.certificates[1], PKI / LIBVIRT.keys[1], password="")
    except (FileNotFoundError, ssl.SSLError) as error:  # PermissionError is not reported: it is normal for non-root users
        return f"this node has no usable certificate in {PKI / 'libvirt'} ({error.strerror})"
    try:
        with context.wrap_socket(plain, server_hostname=address) as line:
            accepted = line.recv(1) == b"\1"  # libvirt sends 1 if it accepts the client's certificate
    except ssl.SSLCertVerificationError as error:
        return f"its certificate is not valid here ({error.verify_message})"
    except (ssl.SSLError, ConnectionResetError):
        accepted = False
    return "" if accepted else "it refuses this node's certificate"


def tls_daemon_name() -> str:
    """Return the daemon that serves libvirt's TLS port. Raises EffectError."""
    proxy, whole = LISTENERS
    return proxy if systemd.read_unit_states(["virtqemud.socket", "virtxend.socket"]).active else whole


def _is_foreign(path: Path) -> bool:
    try:
        return not path.read_bytes().startswith(MARK)
    except FileNotFoundError:
        return path.is_symlink()
    except OSError:
        return True


def _qemu_key_owner() -> files.Owner:
    """Return the mode and owner for a private key that QEMU must read. QEMU does not run as root."""
    named = libvirt_conf.read_string(QEMU_CONF, "group").removeprefix("+")
    for name in (named, *QEMU_GROUPS):
        with contextlib.suppress(KeyError):
            return files.Owner(0o640, 0, int(name) if name.isdecimal() else grp.getgrnam(name).gr_gid)
    return files.Owner(0o600)


def _write_marked_pem(path: Path, pem: bytes, owner: files.Owner) -> None:
    try:
        for directory in reversed(path.parents):
            if not directory.exists():
                directory.mkdir()
                directory.chmod(0o755)  # set the mode regardless of the umask, because QEMU must enter the directory
        files.write_atomically(path, MARK + pem, owner, path.with_name(f".{path.name}.new"))
    except OSError as error:
        raise EffectError("certificates", files.describe_error(error, path)) from None
