"""The password that `grapevine up --auth` generates, in a file that only its owner can read.

Each process receives it in a configuration file, because all local users can see a command line.

Programs that manage clusters write `processes.conf` instead. Every process reads it at startup: parameters,
users, and the credentials that nodes use with each other (masteruser, masterauth).
"""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Final

from node.config.config_file import quote, replace_file

_BITS: Final = 256


def own_config(directory: Path) -> Path:
    """The file of a cluster that is there only if a program wrote it."""
    return directory / "processes.conf"


def password_file(directory: Path) -> Path:
    return directory / "password"


def read_password(directory: Path) -> str:
    """Of the cluster in this directory; empty when it has none.

    Raises:
        OSError: it is there and cannot be read.
    """
    try:
        return password_file(directory).read_text().strip()
    except FileNotFoundError:
        return ""


def make_password(directory: Path) -> None:
    """Makes one up, unless there is one.

    Raises:
        OSError: it could not be written.
    """
    if not read_password(directory):
        _write(password_file(directory), secrets.token_hex(_BITS // 8) + "\n")


def write_process_config(directory: Path, password: str) -> Path:
    """The configuration file of one process, in its directory.

    Raises:
        OSError: it could not be written.
    """
    file = directory / "auth.conf"
    if not file.exists():  # CONFIG REWRITE may have added to it
        _write(file, f"masterauth {quote(password)}\nrequirepass {quote(password)}\n")
    return file


def _write(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    replace_file(file, text.encode())  # an empty file, left by a full disk, would mean: no password
