"""The key file that `grapevine up --at-rest-encryption` generates.

It is stored in the cluster's directory, so it protects only lost disks or copies of single node directories.
To store it elsewhere, use --set encryption-key-file=FILE.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from deploy.local.access.password import make_password, shared_config


def encryption_key(directory: Path) -> Path:
    """The path of the key file. The file exists only after --at-rest-encryption."""
    return directory / "encryption.key"


def key_file_in_use(directory: Path, settings: Sequence[str]) -> str:
    """The key file of the cluster's processes; '' if their files are plain. Raises ConfigError."""
    own = encryption_key(directory)
    chosen = shared_config(directory, settings).text("encryption-key-file")
    return chosen or (str(own) if own.exists() else "")


def make_encryption_key(directory: Path) -> None:
    """Generates the key file if it is missing.

    Raises:
        OSError: it could not be written.
    """
    file = encryption_key(directory)
    if not file.exists():
        make_password(directory, file.name)
