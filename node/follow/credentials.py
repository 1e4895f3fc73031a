"""Seals the source's password for the register, which gossip spreads and every member stores.

The key is derived from `masterauth`, which the nodes share and the register does not contain.
"""

from __future__ import annotations

import hashlib
import secrets
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

NONCE_BYTES: Final = 12
ROUNDS: Final = 20_000  # a few ms, during which clients wait


def seal(password: bytes, masterauth: str) -> str:
    """The password as it is stored; empty if there is none."""
    if not password:
        return ""
    nonce = secrets.token_bytes(NONCE_BYTES)
    return (nonce + _cipher(masterauth, nonce).encrypt(nonce, password, None)).hex()


def unseal(sealed: str, masterauth: str) -> bytes:
    """The inverse of `seal`. Raises ValueError if `masterauth` has changed."""
    if not sealed:
        return b""
    from cryptography.exceptions import InvalidTag  # noqa: PLC0415  (the library takes some MB)

    data = bytes.fromhex(sealed)
    nonce = data[:NONCE_BYTES]
    try:
        return _cipher(masterauth, nonce).decrypt(nonce, data[NONCE_BYTES:], None)
    except InvalidTag:
        raise ValueError(
            "the source's password was encrypted with another masterauth: repeat FOLLOW START"
        ) from None


def _cipher(masterauth: str, salt: bytes) -> AESGCM:
    from cryptography.hazmat.primitives.ciphers import aead  # noqa: PLC0415

    secret = masterauth.encode("utf-8", "surrogateescape")
    return aead.AESGCM(hashlib.pbkdf2_hmac("sha256", secret, salt, ROUNDS))
