"""The password that `grapevine up --auth` generates, in a file that only its owner can read.

Each process receives it in a configuration file, because all local users can see a command line.

Programs that manage clusters write `processes.conf` instead. Every process reads it at startup: parameters,
users, and the credentials that nodes use with each other (masteruser, masterauth).
"""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Final

from deploy.spec.plan import PROCESSES_CONF, ProcessesConf
from deploy.spec.users import WITH_PASSWORD
from node.config.config import ConfigError
from node.config.config_file import ConfigFile, UnreadableFile, read_password_file, replace_file
from node.config.config_text import parameter_line

_BITS: Final = 256
_OF_CLIENTS: Final = "password"


def own_config(directory: Path) -> Path:
    """The path of `processes.conf`, which exists only if the user or a managing program wrote it."""
    return directory / PROCESSES_CONF


def read_processes_conf(directory: Path) -> ProcessesConf:
    """An unreadable one harms only a command that needs the configuration."""
    file = own_config(directory)
    try:
        return tuple(ConfigFile.read(file).lines) if file.exists() else ()
    except UnreadableFile as reason:
        return ConfigError(str(reason))


def password_file(directory: Path, name: str = _OF_CLIENTS) -> Path:
    return directory / name


def read_password(directory: Path, name: str = _OF_CLIENTS) -> str:
    """The password of the cluster in this directory; empty if it has none.

    Raises:
        OSError: the file exists but cannot be read.
    """
    try:
        return read_password_file(password_file(directory, name))
    except FileNotFoundError:
        return ""


def empty_password_notice(directory: Path, *, replaced: bool) -> str:
    """A message if the password file exists but is empty, as a failed command leaves it; else ''.

    Raises:
        OSError: as `read_password`.
    """
    if not password_file(directory).exists() or read_password(directory):
        return ""
    then = "it gets a new random password" if replaced else "it sets no password; use --auth for a new one"
    return f"{password_file(directory)} is empty, so {then}"


def make_password(directory: Path, name: str = _OF_CLIENTS) -> None:
    """Generates the password if there is none.

    Raises:
        OSError: it could not be written.
    """
    if not read_password(directory, name):
        write_password(directory, new_password(), name)


def new_password() -> str:
    return secrets.token_hex(_BITS // 8)


def write_password(directory: Path, password: str, name: str = _OF_CLIENTS) -> None:
    """Raises OSError."""
    _write(password_file(directory, name), password + "\n")


def write_process_config(directory: Path, password: str) -> Path:
    """Writes the password into a process's configuration file, and returns that file's path.

    Raises:
        OSError: it could not be written.
    """
    file = directory / "auth.conf"
    typed = password_file(directory.parent)
    lines = [parameter_line(name, password) for name in WITH_PASSWORD]
    if not file.exists():
        _write(file, "".join(f"{line}\n" for line in lines))
    elif typed.exists() and typed.stat().st_mtime_ns > file.stat().st_mtime_ns:
        # The user has changed the password file. Keep the other lines, which come from CONFIG REWRITE.
        try:
            old = ConfigFile.read(file)
        except UnreadableFile:  # the process reports that when it starts
            return file
        old.write([*lines, *(line for line in old.lines if line.partition(" ")[0] not in WITH_PASSWORD)])
    return file


def _write(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    replace_file(file, text.encode())  # atomically: an empty file after a full disk would mean no password
