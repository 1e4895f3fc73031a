"""An owner's certificates: those of two private CAs, and one as a public CA issues it."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

ISSUERS: Final = {
    "ca": "ca", "server": "ca", "client": "ca",
    "other-ca": "other-ca", "other-server": "other-ca", "other-client": "other-ca",
    "root": "root", "intermediate": "root", "public": "intermediate",
}  # fmt: skip
CLIENT_OF: Final = {"ca": "client", "other-ca": "other-client"}


def write_certificates(folder: Path) -> None:
    """Writes NAME.crt and NAME.key for each name in ISSUERS."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ISSUERS}
    now = datetime.now(UTC)
    pem = serialization.Encoding.PEM
    for name, issuer in ISSUERS.items():
        builder = (
            x509.CertificateBuilder()
            .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
            .issuer_name(x509.Name.from_rfc4514_string(f"CN={issuer}"))
            .public_key(keys[name].public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1))
            .not_valid_after(now + timedelta(days=90))
            .add_extension(x509.BasicConstraints(name in ISSUERS.values(), None), critical=True)
        )
        chain = b""
        if name == "public":
            usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
            builder = builder.add_extension(usage, critical=False)
            chain = (folder / f"{issuer}.crt").read_bytes()

        certificate = builder.sign(keys[issuer], hashes.SHA256())
        key = keys[name].private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (folder / f"{name}.crt").write_bytes(certificate.public_bytes(pem) + chain)
        (folder / f"{name}.key").write_bytes(key)


@cache
def showing(folder: Path, name: str) -> ssl.SSLContext:
    """For a client with this certificate, or with none for ''. It takes any server's."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if name:
        context.load_cert_chain(folder / f"{name}.crt", folder / f"{name}.key")
    return context


def name_in(certificate: bytes) -> str:
    """The subject of a certificate in DER format."""
    return x509.load_der_x509_certificate(certificate).subject.rfc4514_string()
