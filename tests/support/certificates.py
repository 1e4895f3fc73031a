"""Certificates for tests, made as they are needed."""

from __future__ import annotations

import datetime
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

NOW = datetime.datetime.now(datetime.UTC)


class Authority:
    """A CA, and who it vouches for. Not `strict`: without the extensions that Python 3.13 demands."""

    def __init__(self, directory: Path, name: str, *, strict: bool = True) -> None:
        self._directory, self._name, self._strict = directory, name, strict
        self._key = ec.generate_private_key(ec.SECP256R1())
        self.file = self._write(f"{name}.crt", self._certificate(self._key, name, ca=True))

    def vouch_publicly(self, name: str) -> tuple[str, str, str]:
        """As a public CA: the files of a full chain for servers only, of its key, and of the intermediate."""
        issuer = Authority(self._directory, f"{name}-issuer")
        intermediate = self._certificate(issuer._key, issuer._name, ca=True)
        Path(issuer.file).write_bytes(intermediate)

        chain, key = issuer.vouch(name, for_servers=True)
        Path(chain).write_bytes(Path(chain).read_bytes() + intermediate)
        return chain, key, issuer.file

    def vouch(
        self,
        name: str,
        *,
        days: int = 1,
        address: str = "127.0.0.1",
        uri: str = "",
        for_servers: bool = False,
    ) -> tuple[str, str]:
        """Files of a certificate for localhost and of its key; `days` below 0: it is no longer valid."""
        key = ec.generate_private_key(ec.SECP256R1())
        text = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return self._write(
            f"{name}.crt",
            self._certificate(key, name, days=days, address=address, uri=uri, for_servers=for_servers),
        ), self._write(f"{name}.key", text)

    def _certificate(
        self,
        key: ec.EllipticCurvePrivateKey,
        name: str,
        *,
        ca: bool = False,
        days: int = 1,
        address: str = "127.0.0.1",
        uri: str = "",
        for_servers: bool = False,
    ) -> bytes:
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self._name)])
        until = NOW + datetime.timedelta(days=days)
        made = (
            x509.CertificateBuilder().subject_name(subject).issuer_name(issuer).public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(min(NOW, until) - datetime.timedelta(days=1)).not_valid_after(until)
            .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        )  # fmt: skip
        if self._strict:
            for extension in (
                x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
                x509.KeyUsage(True, False, False, False, False, ca, ca, False, False),  # signing only
            ):
                made = made.add_extension(extension, critical=isinstance(extension, x509.KeyUsage))
        if for_servers:
            usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
            made = made.add_extension(usage, critical=False)
        if not ca:
            names = [x509.DNSName("localhost"), x509.IPAddress(ip_address(address))]
            names += [x509.UniformResourceIdentifier(uri)] if uri else []
            made = made.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return made.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    def _write(self, name: str, text: bytes) -> str:
        file = self._directory / name
        file.write_bytes(text)
        return str(file)
