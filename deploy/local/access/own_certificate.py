"""Finds out why members or clients would refuse a certificate that the user has supplied."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from client.inspection.member_health import WARN_AHEAD_S
from deploy.local.access.certificates import is_foreign, read_certificates


def foreign_notes(target: Path, names: Sequence[str]) -> list[str]:
    """Says that the user's node.crt in `target` stays, and what is wrong with it; nothing for ours."""
    if not is_foreign(file := target / "node.crt"):
        return []
    chain = read_certificates(file)
    flaws = _flaws(chain, target, names) if chain else ["is no certificate in PEM format"]
    kept = f"kept your own certificate {file}. Delete it to get a generated one"
    return [kept, *(f"warning: {file} {flaw}" for flaw in flaws)]


def _flaws(chain: Sequence[x509.Certificate], target: Path, names: Sequence[str]) -> Iterator[str]:
    """Why members or clients would refuse the user's certificate."""
    certificate, listed = chain[0], names_in(chain[0])
    if notice := expiry_notice(certificate):
        yield notice
    if missing := [name for name in names if listed.isdisjoint((name, f"*.{name.partition('.')[2]}"))]:
        yield f"is not valid for {', '.join(dict.fromkeys(missing))}"
    if not fits_key(certificate, target / "node.key"):
        yield "does not match node.key"
    trusted = {each.subject for each in read_certificates(target / "ca.crt")}
    if trusted.isdisjoint(each.issuer for each in chain):
        yield "is from a CA that the members do not trust: append that CA to tls/ca.crt"


def expiry_notice(certificate: x509.Certificate) -> str:
    """A clause if the certificate has expired or soon will; else ''."""
    end = certificate.not_valid_after_utc
    left_s = (end - datetime.now(UTC)).total_seconds()
    return f"{'expires' if left_s > 0 else 'has expired'} on {end.date()}" if left_s < WARN_AHEAD_S else ""


def names_in(certificate: x509.Certificate) -> set[str]:
    values = (each.value for each in certificate.extensions)
    lists = (each for each in values if isinstance(each, x509.SubjectAlternativeName))
    return {str(name.value).lower() for names in lists for name in names}


def fits_key(certificate: x509.Certificate, key_file: Path) -> bool:
    try:
        key = serialization.load_pem_private_key(key_file.read_bytes(), None)
    except FileNotFoundError, ValueError:
        return False
    except TypeError:  # it has a passphrase, so only the process can tell
        return True
    return key.public_key() == certificate.public_key()
