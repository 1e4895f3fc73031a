"""Reads the key files of the cluster bus and of encryption at rest.

The keys are in a file, not in a parameter, so that CONFIG GET, CONFIG REWRITE and the slow log cannot reveal
them.
"""

import errno
import logging
import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from gossip.sealing import PLAIN, Keyring, KeyringError
from node.config.config_file import read_typed

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.node")

FILE_BYTES_MAX: Final = 16_384
OWN_KEYS_FILE: Final = "sealed.keys"  # in a member's directory


def gossip_key_file(config: Config) -> str:
    """The file that the owner has named, or else the member's own; '' if the cluster bus has no key."""
    own = Path(config.text("dir"), OWN_KEYS_FILE)
    return config.text("gossip-key-file") or (str(own) if own.exists() else "")


def load_keyring(parameter: str, path: str) -> Keyring:
    """The keys in the file at `path`; none when there is no path.

    Args:
        parameter: the name of the parameter that holds the path, for error messages.

    Raises:
        ValueError: it cannot be read or understood; names the file.
    """
    if not path:
        return PLAIN
    try:
        text, found = read_typed(Path(path)), Path(path).stat()
    except OSError as error:
        if error.errno == errno.EILSEQ:
            raise ValueError(f"{parameter} {path} cannot be used: it is not text") from error
        raise ValueError(f"{parameter} {path} cannot be read: {error.strerror}") from error
    # Group access is fine if another user owns the file: Kubernetes mounts secrets that way.
    if stat.S_IMODE(found.st_mode) & (0o077 if found.st_uid == os.geteuid() else 0o007):
        log.warning("%s %s can be read by others than its owner: chmod 600 %s", parameter, path, path)
    try:
        if found.st_size > FILE_BYTES_MAX:
            raise KeyringError(f"it is longer than {FILE_BYTES_MAX} bytes")
        return Keyring.parse(text)
    except KeyringError as error:
        raise ValueError(f"{parameter} {path} cannot be used: {error}") from error
