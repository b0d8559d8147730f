"""Decides who may read: the address, TLS, the token and the Host header."""

import base64
import binascii
import hmac
import ipaddress
import re
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from corolistener.errors import ConfigError
from corolistener.host import files

TOKEN_LEAST = 24
TOKEN_MOST = 256
TOKEN = re.compile(rb"[!-~]{%d,%d}" % (TOKEN_LEAST, TOKEN_MOST))
HOST = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9_.-]+?)\.?)(?::[0-9]{1,5})?")


@dataclass(frozen=True, slots=True)
class Access:
    """`names`: the host names under which the page is offered, besides localhost. `token` is empty if none is needed.

    `socket` is the path of a Unix socket that replaces `address` and `port`.
    """

    address: str
    port: int
    names: Sequence[str] = ()
    tls: ssl.SSLContext | None = None
    token: bytes = field(default=b"", repr=False)
    socket: str | None = None

    def accepts_host(self, host: str, reached: str) -> bool:
        """Return whether a Host header means this server. `reached` is the address that the client has connected to.

        Another site can point its own name to this machine (DNS rebinding), so other names are refused. The port is not
        compared, because a tunnel changes it.
        """
        if (match := HOST.fullmatch(host.lower())) is None:
            return False
        name = match[1] or match[2]
        if name in self.names or name == "localhost":
            return True
        try:
            address = ipaddress.ip_address(name)
        except ValueError:
            return False
        return address.is_loopback or address == ipaddress.ip_address(reached.partition("%")[0])

    def is_authorized(self, authorization: str) -> bool:
        """Return whether an Authorization header has the token: as a bearer token, or as the password of any user."""
        scheme, _, value = authorization.partition(" ")
        given = value.strip().encode(errors="replace")
        if scheme.lower() == "basic":
            try:
                given = base64.b64decode(given, validate=True).partition(b":")[2]
            except binascii.Error:
                given = b""
        elif scheme.lower() != "bearer":
            given = b""
        return not self.token or hmac.compare_digest(given, self.token)


def read_token(path: str) -> bytes:
    """Return the token in a file. Raises ConfigError, whose text never has the file's content."""
    try:
        data, look = files.read_limited(Path(path), 4096)
    except OSError as error:
        raise ConfigError(path, 0, f"the token cannot be read: {error.strerror}") from None
    if look.st_mode & 0o007:
        raise ConfigError(path, 0, f"other users may read or change this token (mode {look.st_mode & 0o777:04o}): chmod 600 it")
    if not TOKEN.fullmatch(token := data.strip()):
        expected = f"one word of {TOKEN_LEAST} to {TOKEN_MOST} ASCII characters"
        raise ConfigError(path, 0, f"expected a token: {expected}, such as the output of `openssl rand -hex 24`")
    return token


def read_tls(certificate: str, key: str) -> ssl.SSLContext:
    """Return the context for TLS 1.2 and later. Raises ConfigError."""
    for path in (certificate, key):
        try:
            files.read_limited(Path(path), 1 << 20)
        except OSError as error:
            raise ConfigError(path, 0, f"cannot be read: {error.strerror}") from None
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(certificate, key, password=lambda: "")  # OpenSSL would ask for it on the terminal
    except OSError:
        why = f"expected a certificate in PEM format that belongs to the key in {key}, and a key without a password"
        raise ConfigError(certificate, 0, why) from None
    return context
