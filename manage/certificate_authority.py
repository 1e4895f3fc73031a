"""The CA of all groups: clients trust one certificate, `DIR/tls/ca.crt`."""

from __future__ import annotations

import shutil
from pathlib import Path

from deploy.local.access.certificates import make_certificates
from deploy.local.access.tls_files import tls_directory
from manage.settings import ManagerSettings


def share_ca(settings: ManagerSettings, directory: Path) -> None:
    """The certificates of this directory will be signed by the CA that all groups have.

    Raises:
        OSError: it could not be written.
    """
    if not settings.ca_file().exists():
        make_certificates(settings.directory, ())
    files = tls_directory(directory)
    if not (files / "ca.crt").exists():
        files.mkdir(parents=True, exist_ok=True)
        for name in ("ca.key", "ca.crt"):  # the certificate last: with it, everything is there
            shutil.copy2(tls_directory(settings.directory) / name, files / name)
