"""The certificates of the machines. Only the generated ones are ever replaced."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from client.inspection.member_health import WARN_AHEAD_S
from deploy.local.access.certificates import (
    is_foreign,
    is_generated,
    read_certificates,
    renew_authority,
    write_certificate,
)
from deploy.local.access.tls_files import ca_file
from node.config.config_file import replace_file

LAST_CA_FILE: Final = ".ca.crt"  # what the last run wrote as ca.crt, so that the next one notices a change


def update_authority(directory: Path, *, renew: bool) -> list[str]:
    """Renews a generated CA on request or near its end, because no certificate outlives it. Returns notes.

    Raises:
        OSError: the CA cannot be used or written.
    """
    file = ca_file(directory)
    ca = next(iter(read_certificates(file)), None)
    if ca is None or not (renew or _expiry_notice(ca)):
        return []
    end = ca.not_valid_after_utc.date()
    if not is_generated(ca):
        return [f"warning: the certificates end with your own CA, on {end}. For more time, renew {file}"]
    renew_authority(directory)
    return [f"renewed the CA and its certificates. Give clients the new {file}: their copy ends on {end}"]


def certify_machine(directory: Path, target: Path, names: Sequence[str], *, renew: bool) -> list[str]:
    """Brings ca.crt, node.crt and node.key in `target` up to date. Returns notes on the files that it keeps.

    Args:
        directory: has the CA.
        names: the hosts and addresses that clients use for this machine.
        renew: also replace a generated certificate that is still right.
    Raises:
        OSError: the CA cannot be used, or a file cannot be read or written.
    """
    notes = _copy_authority(directory, target)
    if is_foreign(target / "node.crt"):
        return [*notes, *foreign_notes(target, names)]
    chain = read_certificates(target / "node.crt")
    if renew or not chain or not _is_current(chain[0], directory, target, names):
        write_certificate(directory, target, names)
    return notes


def foreign_notes(target: Path, names: Sequence[str]) -> list[str]:
    """Says that the user's node.crt in `target` stays, and what is wrong with it; nothing for ours."""
    if not is_foreign(file := target / "node.crt"):
        return []
    chain = read_certificates(file)
    flaws = _flaws(chain, target, names) if chain else ["is no certificate in PEM format"]
    kept = f"kept your own certificate {file}. Delete it to get a generated one"
    return [kept, *(f"warning: {file} {flaw}" for flaw in flaws)]


def _expiry_notice(certificate: x509.Certificate) -> str:
    """A clause if the certificate has expired or soon will; else ''."""
    end = certificate.not_valid_after_utc
    left_s = (end - datetime.now(UTC)).total_seconds()
    return f"{'expires' if left_s > 0 else 'has expired'} on {end.date()}" if left_s < WARN_AHEAD_S else ""


def _copy_authority(directory: Path, target: Path) -> list[str]:
    source, copy = ca_file(directory), target / "ca.crt"
    last = read_certificates(target / LAST_CA_FILE)
    known = [*read_certificates(source), *last]
    if any(each not in known and (last or not is_generated(each)) for each in read_certificates(copy)):
        return [f"warning: kept {copy}, which has a certificate of yours. Append that to {source}"]
    for file in (copy, target / LAST_CA_FILE):
        replace_file(file, source.read_bytes())
    return []


def _is_current(certificate: x509.Certificate, directory: Path, target: Path, names: Sequence[str]) -> bool:
    signers = [(each.subject, each.not_valid_after_utc) for each in read_certificates(ca_file(directory))[:1]]
    return (
        (certificate.issuer, certificate.not_valid_after_utc) in signers
        and _names_in(certificate) == set(names)
        and _fits_key(certificate, target / "node.key")
    )


def _flaws(chain: Sequence[x509.Certificate], target: Path, names: Sequence[str]) -> Iterator[str]:
    """Why members or clients would refuse the user's certificate."""
    certificate, listed = chain[0], _names_in(chain[0])
    if notice := _expiry_notice(certificate):
        yield notice
    if missing := [name for name in names if listed.isdisjoint((name, f"*.{name.partition('.')[2]}"))]:
        yield f"is not valid for {', '.join(dict.fromkeys(missing))}"
    if not _fits_key(certificate, target / "node.key"):
        yield "does not match node.key"
    trusted = {each.subject for each in read_certificates(target / "ca.crt")}
    if trusted.isdisjoint(each.issuer for each in chain):
        yield "is from a CA that the members do not trust: append that CA to tls/ca.crt"


def _names_in(certificate: x509.Certificate) -> set[str]:
    values = (each.value for each in certificate.extensions)
    lists = (each for each in values if isinstance(each, x509.SubjectAlternativeName))
    return {str(name.value).lower() for names in lists for name in names}


def _fits_key(certificate: x509.Certificate, key_file: Path) -> bool:
    try:
        key = serialization.load_pem_private_key(key_file.read_bytes(), None)
    except FileNotFoundError, ValueError:
        return False
    except TypeError:  # it has a passphrase, so only the process can tell
        return True
    return key.public_key() == certificate.public_key()
