"""The cluster's certificate authorities (CAs), and the certificates that they issue.

A CA's private key is derived from the key that the nodes share, and is stored nowhere. So every node can issue its own
certificate, and a new shared key means new CAs. This module is imported late, because `cryptography` is large.

A random CA key would be a second secret to copy and rotate. libvirt and QEMU have separate CAs, because QEMU can read its own
key, which must not give root access through libvirt. Certificates do not expire: libvirtd would not start with an expired one,
and an intruder can issue new ones anyway.
"""

import datetime
import hmac
from collections.abc import Sequence

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from corolistener.host.resolver import parse_ip_address

BEGIN = datetime.datetime(1970, 1, 1, 0, 0, 1)
END = datetime.datetime(9999, 12, 31, 23, 59, 59)
"""The validity period of certificates. The end date means "never expires" (RFC 5280, 4.1.2.5). With a shorter period, a wrong
system clock could make a certificate invalid, and libvirtd would then refuse to start."""
SCALAR_BYTES = 31
"""Size of a CA's private key in bytes. Every number of this size is below the order of the curve P-256, as a key must be."""
PEM = serialization.Encoding.PEM


class Authority:
    """A CA, derived from the nodes' shared key and a purpose. The CA's certificates are valid only for that purpose."""

    def __init__(self, secret: bytes, purpose: str) -> None:
        seed = hmac.digest(secret, f"corolistener authority 1 {purpose}".encode(), "sha256")
        self._key = ec.derive_private_key(int.from_bytes(seed[:SCALAR_BYTES], "big") + 1, ec.SECP256R1())
        # Each CA needs a unique name: two CAs are trusted during a key rotation, and TLS libraries find a CA by name.
        which = x509.SubjectKeyIdentifier.from_public_key(self._key.public_key()).digest.hex()[:16]
        self._name = _x509_name(f"corolistener {purpose} CA {which}")

    def make_ca_certificate(self) -> bytes:
        """Return the CA's own certificate as PEM. Each call returns different bytes, with the same name and key."""
        return self._sign_as_pem(self._certificate_builder(self._name, self._key, ca=True))

    def issue_key_and_certificate(self, addresses: Sequence[str]) -> tuple[bytes, bytes]:
        """Return a new private key and a certificate for the given IP addresses or names, both as PEM.

        The certificate is valid for both a TLS server and a TLS client.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        names = [x509.DNSName(each) if (ip := parse_ip_address(each)) is None else x509.IPAddress(ip) for each in addresses]
        uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        builder = self._certificate_builder(_x509_name(addresses[0]), key, ca=False)
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False).add_extension(uses, critical=False)
        return key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()), self._sign_as_pem(
            builder
        )

    def _certificate_builder(self, name: x509.Name, key: ec.EllipticCurvePrivateKey, ca: bool) -> x509.CertificateBuilder:
        usage = x509.KeyUsage(
            digital_signature=not ca,
            key_encipherment=not ca,  # libvirt and QEMU require this flag, although TLS does not use it with EC keys
            key_cert_sign=ca,
            crl_sign=ca,
            content_commitment=False,
            data_encipherment=False,
            key_agreement=False,
            encipher_only=False,
            decipher_only=False,
        )
        return (
            x509.CertificateBuilder(self._name, name, key.public_key(), x509.random_serial_number(), BEGIN, END)
            .add_extension(x509.BasicConstraints(ca, 0 if ca else None), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
        )

    def _sign_as_pem(self, builder: x509.CertificateBuilder) -> bytes:
        return builder.sign(self._key, hashes.SHA256()).public_bytes(PEM)


def _x509_name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:64])])
