"""Hands the cluster's gossip keys to a member that joins, if no owner has given them a key file.

Such members make a key at their first start. A meeting of two of them is encrypted with their password
instead, and carries the keys. Whoever adopts the other's cluster id adopts its keys in the same step.
So the bus admits those who could use the data, and a password that is set later keeps out all others.
Part of the trio shell.
"""

import hashlib
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from gossip.errors import PeerError
from gossip.messages import Codec
from gossip.sealing import Keyring, KeyringError, Seal

STRETCHING_ROUNDS: Final = 20_000  # slows down guessing from a recorded meeting


@dataclass(frozen=True, slots=True)
class Handover:
    """What a member brings to a meeting with one that lacks its keys.

    Attributes:
        password: what both must know. Empty while clients need none.
        keep: stores and uses the keys of the cluster that we join. Raises OSError.
        has_own_login: members send each other a password that no client knows.
    """

    keyring: Keyring
    password: bytes
    keep: Callable[[Keyring], None]
    has_own_login: bool = False

    def codec(self, cluster_id: str) -> Codec:
        """The codec of such a meeting."""
        return codec_with(Keyring((_stretched(self.password),)), cluster_id)


def codec_with(keyring: Keyring, cluster_id: str) -> Codec:
    seal = Seal(secrets.token_bytes)
    seal.use(keyring)
    return Codec(cluster_id, seal)


def offered_keys(text: str) -> Keyring | None:
    """The keys in a message of a meeting; None if it has none. Raises PeerError."""
    try:
        return Keyring.parse(text) if text else None
    except KeyringError as error:
        raise PeerError("malformed", f"the offered gossip keys are invalid: {error}") from None


@lru_cache(maxsize=1)
def _stretched(password: bytes) -> bytes:
    return hashlib.pbkdf2_hmac("sha256", password, b"grapevine meeting", STRETCHING_ROUNDS)
