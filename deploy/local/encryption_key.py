"""The key file that `grapevine up --at-rest-encryption` generates.

It is stored in the cluster's directory, so it protects only lost disks or copies of single node directories.
To store it elsewhere, use --set encryption-key-file=FILE.
"""

from __future__ import annotations

from pathlib import Path

from deploy.local.access.password import make_password
from deploy.spec.plan import ClusterPlan


def encryption_key(directory: Path) -> Path:
    """The path of the key file. The file exists only after --at-rest-encryption."""
    return directory / "encryption.key"


def key_file_in_use(directory: Path, chosen: str) -> str:
    """The key file of the cluster's processes; '' if their files are plain. `chosen`: the parameter."""
    own = encryption_key(directory)
    return chosen or (str(own) if own.exists() else "")


def key_file_of(plan: ClusterPlan) -> str:
    """`key_file_in_use` for this plan. Raises ConfigError."""
    return key_file_in_use(plan.directory, plan.config.text("encryption-key-file"))


def make_encryption_key(directory: Path) -> None:
    """Generates the key file if it is missing.

    Raises:
        OSError: it could not be written.
    """
    file = encryption_key(directory)
    if not file.exists():
        make_password(directory, file.name)
