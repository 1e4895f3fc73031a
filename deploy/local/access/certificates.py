"""Generates the CA of a cluster and the certificates of its processes (tls_files.py)."""

from __future__ import annotations

import errno
import ipaddress
import os
import re
import secrets
import socket
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID

from deploy.local.access.tls_files import member_file, tls_directory
from deploy.spec.plan import ClusterPlan
from node.cluster.announcement import announced, reachable
from node.network.listeners import addresses_for_members, addresses_to_bind

Signer = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey  # Helm's templates make an RSA key

VALID: Final = timedelta(days=3650)
MEMBERS_VALID: Final = 10 * VALID  # it is a shared secret, like the gossip key, and nobody renews it
EARLIER: Final = timedelta(days=1)  # backdates certificates, because clocks differ
KEY_BYTES: Final = 32
_OWN_SUBJECT: Final = re.compile(r"CN=Grapevine (node|[0-9a-f]{8})")
_OWN_EXTENSIONS: Final = (
    x509.BasicConstraints, x509.SubjectKeyIdentifier, x509.AuthorityKeyIdentifier, x509.KeyUsage,
)  # fmt: skip


def certify_cluster(plan: ClusterPlan) -> None:
    """As `make_certificates`, for all names and addresses of a local cluster. The user's own one stays."""
    if is_foreign(tls_directory(plan.directory) / "node.crt"):
        make_authority(plan.directory)
        return
    config = plan.config
    bound = addresses_to_bind(config)
    names = [*plan.certified_hosts, announced(config, "node").host, reachable(bound), *bound]
    names += [*addresses_for_members(config), config.text("cluster-announce-hostname")]
    make_certificates(plan.directory, (each for each in names if each not in ("", "0.0.0.0", "::")))


def make_certificates(directory: Path, names: Iterable[str]) -> None:
    """Writes a new certificate for the processes. Creates the CA and the gossip key if they are missing.

    Args:
        names: the hosts and addresses that clients use, besides this machine's own.
    Raises:
        OSError: something could not be written.
    """
    make_authority(directory)
    own = ("localhost", "127.0.0.1", "::1", socket.gethostname())
    write_certificate(directory, tls_directory(directory), (*own, *names))


def make_authority(directory: Path) -> None:
    """Creates the CA and the gossip key if they are missing.

    Raises:
        OSError: something could not be written.
    """
    files = tls_directory(directory)
    files.mkdir(parents=True, exist_ok=True)
    if not (files / "gossip.keys").exists():
        _write(files / "gossip.keys", secrets.token_hex(KEY_BYTES).encode() + b"\n")
    if not (files / "ca.crt").exists():
        key = ec.generate_private_key(ec.SECP256R1())
        ca = _certificate(f"Grapevine {secrets.token_hex(4)}", key.public_key(), None, key)
        _write(files / "ca.key", _pem(key))
        _write(files / "ca.crt", _public(ca))  # last, so that ca.crt implies that ca.key exists


def make_member_file(directory: Path) -> None:
    """Creates the cluster's `tls-member-file` if it is missing. Raises OSError."""
    if (file := member_file(directory)).exists():
        return
    file.parent.mkdir(parents=True, exist_ok=True)
    key = ec.generate_private_key(ec.SECP256R1())
    shown = _certificate("Grapevine member", key.public_key(), None, key, is_for_members=True)
    _write(file, _public(shown) + _pem(key))


def write_certificate(directory: Path, target: Path, names: Iterable[str]) -> None:
    """Writes a new node.key and node.crt into `target`, signed by the CA of the cluster in `directory`.

    Args:
        names: the hosts and addresses that it is valid for.
    Raises:
        OSError: the CA cannot be used, or something could not be written.
    """
    ca, ca_key = _read_authority(directory)
    key = ec.generate_private_key(ec.SECP256R1())
    shown = _certificate("Grapevine node", key.public_key(), ca, ca_key, dict.fromkeys(names))
    _write(target / "node.key", _pem(key))
    _write(target / "node.crt", _public(shown))


def renew_authority(directory: Path) -> None:
    """Gives a generated CA a new term. It keeps its name and key, so old and new files verify each other.

    Raises:
        OSError: the CA cannot be used, or something could not be written.
    """
    file = tls_directory(directory) / "ca.crt"
    ca, key = _read_authority(directory)
    renewed = _certificate(ca.subject.rfc4514_string().removeprefix("CN="), key.public_key(), None, key)
    _write(file, b"".join(map(_public, [renewed, *read_certificates(file)[1:]])))


def read_certificates(file: Path) -> list[x509.Certificate]:
    """The certificates in a PEM file; none if it is missing or damaged. Raises OSError."""
    try:
        return x509.load_pem_x509_certificates(file.read_bytes())
    except FileNotFoundError, ValueError:
        return []


def is_foreign(file: Path) -> bool:
    """Whether the user has put a certificate there, even one that we cannot read. Raises OSError."""
    if chain := read_certificates(file):
        return not is_generated(chain[0])
    return file.exists() and file.stat().st_size > 0


def is_generated(certificate: x509.Certificate) -> bool:
    """Whether this module has made it. A user may copy our subject, but other tools order extensions anew."""
    kinds = tuple(type(each.value) for each in certificate.extensions)
    has_own_subject = _OWN_SUBJECT.fullmatch(certificate.subject.rfc4514_string()) is not None
    return has_own_subject and kinds in (_OWN_EXTENSIONS, (*_OWN_EXTENSIONS, x509.SubjectAlternativeName))


def _read_authority(directory: Path) -> tuple[x509.Certificate, Signer]:
    files = tls_directory(directory)
    try:
        ca = x509.load_pem_x509_certificate((files / "ca.crt").read_bytes())
        ca_key = serialization.load_pem_private_key((files / "ca.key").read_bytes(), None)
    except FileNotFoundError as error:
        text = "a new certificate needs the CA and its key. Copy this file from where the CA was made"
        raise FileNotFoundError(errno.ENOENT, text, error.filename) from None
    except ValueError, TypeError:  # not PEM, or a key with a passphrase
        ca_key = None
    if not isinstance(ca_key, Signer) or ca_key.public_key() != ca.public_key():
        raise OSError(errno.EINVAL, "ca.crt and ca.key are not a CA and its unencrypted key", str(files))
    return ca, ca_key


def _certificate(
    name: str,
    key: ec.EllipticCurvePublicKey | rsa.RSAPublicKey,
    issuer: x509.Certificate | None,
    signer: Signer,
    names: Iterable[str] = (),
    *,
    is_for_members: bool = False,
) -> x509.Certificate:
    """Signs a certificate. With `issuer` None, it is a self-signed CA, which only members also show."""
    now = datetime.now(UTC)
    end = now + (MEMBERS_VALID if is_for_members else VALID)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if issuer is None else issuer.subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - EARLIER)
        .not_valid_after(end if issuer is None else issuer.not_valid_after_utc)
        .add_extension(x509.BasicConstraints(ca=issuer is None, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(_authority_identifier(issuer, signer), critical=False)
        .add_extension(
            x509.KeyUsage(
                digital_signature=issuer is not None or is_for_members,
                key_cert_sign=issuer is None,
                crl_sign=issuer is None,
                content_commitment=False,
                key_encipherment=False,
                data_encipherment=False,
                key_agreement=False,
                encipher_only=False,
                decipher_only=False,
            ),
            critical=True,
        )
    )

    if issuer is not None:
        made = made.add_extension(
            x509.SubjectAlternativeName([_general_name(each) for each in names]), critical=False
        )
    return made.sign(signer, hashes.SHA256())


def _authority_identifier(issuer: x509.Certificate | None, signer: Signer) -> x509.AuthorityKeyIdentifier:
    """The CA's own identifier if it has one, because other tools derive it from the key in another way."""
    for extension in () if issuer is None else issuer.extensions:
        if isinstance(extension.value, x509.SubjectKeyIdentifier):
            return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)
    return x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _public(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _write(file: Path, content: bytes) -> None:
    """Replaces a file atomically, so no process reads half of it. Only the owner may read keys."""
    beside = file.with_name(f"{file.name}.new")
    mode = 0o644 if file.suffix == ".crt" else 0o600
    with os.fdopen(os.open(beside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as stream:
        stream.write(content)
        stream.flush()
        os.fsync(stream.fileno())
    beside.replace(file)
