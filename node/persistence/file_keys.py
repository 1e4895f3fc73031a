"""The keys and file header of encryption at rest [encryption-key-file].

    offset  bytes
    0       8      magic  b"GVSEALED"
    8       4      format version, little endian
    12      4      id of the key, the start of its SHA-256
    16      16     a random salt for this file
    32             records (node/engine/files/records.pyx)

The records' key is derived from the configured key and this header, so each file has its own. The first key
in the key file encrypts new files. Every key in it can decrypt the files that it encrypted. The entry `none`
means no encryption; plain files can always be read.
"""

from __future__ import annotations

import errno
import hmac
import logging
import secrets
import struct
from typing import Final

from gossip.sealing import PLAIN, Keyring, key_id
from node.config.config import Config
from node.config.key_file import load_keyring
from node.engine.files.records import RecordOpener, RecordSealer

log = logging.getLogger("grapevine.node")

PARAMETER: Final = "encryption-key-file"
MAGIC: Final = b"GVSEALED"
FORMAT: Final = 1
_HEAD: Final = struct.Struct("<8sI4s16s")
HEAD_BYTES: Final = _HEAD.size
_PURPOSE: Final = b"grapevine file "


class SealError(OSError):
    """An encrypted file cannot be decrypted. `strerror` gives the reason and the remedy."""

    def __init__(self, why: str) -> None:
        super().__init__(errno.EBADMSG, why)


class FileKeys:
    """The keys of one process; they may change while it runs."""

    def __init__(self, keyring: Keyring = PLAIN) -> None:
        self.keyring = keyring

    def sealer(self) -> tuple[bytes, RecordSealer] | None:
        """The header and the encryptor for a new file; None if new files are plain."""
        key = self.keyring.keys[0]
        if key is None:
            return None
        head = _HEAD.pack(MAGIC, FORMAT, key_id(key), secrets.token_bytes(16))
        return head, RecordSealer(_own_key(key, head))

    def opener(self, head: bytes) -> RecordOpener | None:
        """The decryptor for the file that begins with `head`; None if the file is plain.

        Raises:
            SealError: the file has a newer format, or is encrypted with a key that we do not have.
        """
        if not head.startswith(MAGIC):
            return None
        if len(head) < HEAD_BYTES:
            raise altered(0)
        _, version, name, _ = _HEAD.unpack_from(head)
        if version != FORMAT:
            raise SealError(f"it is encrypted in format {version}, and this program reads {FORMAT}")
        for key in self.keyring.keys:
            if key is not None and key_id(key) == name:
                return RecordOpener(_own_key(key, head[:HEAD_BYTES]))
        lacks = "lacks that one" if any(self.keyring.keys) else "is not set"
        raise SealError(f"it is encrypted with key {name.hex()}, and {PARAMETER} {lacks}")

    def seal(self, content: bytes) -> bytes:
        """Encrypts the whole content of a small file."""
        made = self.sealer()
        return content if made is None else made[0] + made[1].seal(content)

    def open(self, content: bytes) -> bytes:
        """The inverse of `seal`.

        Raises:
            SealError: see `opener`; or the content was truncated or altered.
        """
        opener = self.opener(content)
        if opener is None:
            return content
        opened, used_bytes = opener.open(memoryview(content)[HEAD_BYTES:], 0)
        if HEAD_BYTES + used_bytes != len(content):
            raise altered(HEAD_BYTES + used_bytes)
        return opened


def altered(at: int) -> SealError:
    """The error for a file that is truncated or altered from byte `at` on."""
    return SealError(f"it was truncated or changed at byte {at}, or somewhere in the 256 KB behind it")


def _own_key(key: bytes, head: bytes) -> bytes:
    return hmac.digest(key, _PURPOSE + head, "sha256")


def watch_file_keys(config: Config) -> FileKeys:
    """Returns the keys for encryption at rest, and updates them when the parameter changes.

    Raises:
        StartError: the key file cannot be used.
    """
    keys = FileKeys()

    def use() -> None:
        keyring = load_keyring(PARAMETER, config.text(PARAMETER))
        if keyring != keys.keyring:
            log.info("keys for files on disk: %s", keyring)
        keys.keyring = keyring

    config.watch([PARAMETER], use)
    return keys
