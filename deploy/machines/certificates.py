"""The certificates of the machines. Only the generated ones are ever replaced."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cryptography import x509

from deploy.local.access.certificates import (
    is_foreign,
    is_generated,
    read_certificates,
    renew_authority,
    write_certificate,
)
from deploy.local.access.own_certificate import expiry_notice, fits_key, foreign_notes, names_in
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
    if ca is None or not (renew or expiry_notice(ca)):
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
        and names_in(certificate) == set(names)
        and fits_key(certificate, target / "node.key")
    )
