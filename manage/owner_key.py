"""The access key of a manager without `--credentials`. Its secret is all that `DIR/owner.key` holds."""

from __future__ import annotations

import secrets
import shlex
from pathlib import Path
from typing import Final

from manage.settings import ManagerSettings
from manage.state import ManagerStateError
from node.config.config_file import read_typed, replace_file

OWNER: Final = "owner"
OWNER_FILE: Final = "owner.key"


def owner_key(directory: Path) -> dict[str, str]:
    """The secret by its access key. The first start makes it.

    Raises:
        ManagerStateError: the secret is empty, or other users can read or change it.
        OSError: it cannot be read or written.
    """
    path = directory / OWNER_FILE
    if not path.exists():
        replace_file(path, f"{secrets.token_hex(32)}\n".encode())

    if path.stat().st_mode & 0o077:
        raise ManagerStateError(f"{path} is open to other users: delete it to get a new key, or chmod 600 it")
    if not (secret := read_typed(path).strip()):
        raise ManagerStateError(f"{path} is empty: delete it to get a new key")
    return {OWNER: secret}


def shell_lines(settings: ManagerSettings, url: str) -> str:
    """What points the AWS tools at the manager. The shell reads the secret, so no log gets it."""
    region, file = shlex.quote(settings.region), shlex.quote(str(settings.directory / OWNER_FILE))
    return (
        f"export AWS_ENDPOINT_URL={shlex.quote(url)} AWS_REGION={region} AWS_DEFAULT_REGION={region}\n"
        f"export AWS_ACCESS_KEY_ID={OWNER} AWS_SECRET_ACCESS_KEY=$(cat {file})"
    )
