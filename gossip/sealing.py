"""Sealing: with a gossip key, every message is encrypted and authenticated (AES-GCM), and only then decoded.

      0      1      2          6            14          18                                   length - 16
    +------+------+----------+------------+-----------+------------------------------------+--------------+
    | 0xC1 | kind | key id   | random     | counter   | the message, encrypted             | tag          |
    |      |      | 4 bytes  | prefix, 8  | 4 bytes   |                                    | 16 bytes     |
    +------+------+----------+------------+-----------+------------------------------------+--------------+
     \\____ associated _____/ \\_______ nonce _______/      associated too, but not sent: the cluster id

No msgpack value starts with 0xC1, so the first byte distinguishes sealed from plain messages. The key id (the
start of the key's SHA-256) selects the key without trying them all. The cluster id is associated data, so
another cluster's message fails to decrypt even if both clusters share a key. Only the messages of a meeting
omit the cluster id, which `kind` indicates.

**Keyring.** The first key encrypts, and every key decrypts. To change the key in a running cluster, do each
step on every member: add the new key after the old one, move it to the front, remove the old one. At each
step, every member can decrypt what any member encrypts. The entry `none` stands for plain messages, so the
same three steps turn encryption on or off.

**Nonces.** With AES-GCM no nonce may be used twice under one key, by any member. Each process run draws a
random 64-bit prefix (`life`) and appends a 32-bit counter. It draws a new prefix when the counter overflows.
With a million runs under one key, the odds of a repeated prefix are 1 in 37 million. Rejected: 96 random bits
per message, whose limit of 2^32 messages a cluster of 1,000 reaches in a day. A virtual machine that is
cloned while it runs repeats its nonces, so restart Grapevine in the clone.

**Replay.** A replayed datagram decrypts correctly. It is dropped if we know its prefix, by a window of the
last 1,024 counters. If we do not know the prefix, as after our own restart, the datagram is accepted. That is
no worse than a network that delays and duplicates packets, which every core must tolerate: claims carry
incarnations, replies carry the request's sequence number or ballot, and grants carry the request's time. A
replayed lease request can make a voter wait one more lease for a dead primary, but an attacker who can replay
packets could as well drop them. TCP frames are not checked for replay: they arrive in order, and an attacker
would simply open a new connection.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Final

from gossip.errors import PeerError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

SEALED: Final = 0xC1
DATAGRAM, FRAME, MEETING = 1, 2, 3
ID_BYTES: Final = 4
LIFE_BYTES: Final = 8
COUNTER_BYTES: Final = 4
TAG_BYTES: Final = 16
HEADER_BYTES: Final = 2 + ID_BYTES
NONCE_BYTES: Final = LIFE_BYTES + COUNTER_BYTES
OVERHEAD_BYTES: Final = HEADER_BYTES + NONCE_BYTES + TAG_BYTES
KEYS_MAX: Final = 16
WINDOW: Final = 1_024
LIVES_MAX: Final = 16_384  # twice the maximum of members; the least recently used window is dropped


class KeyringError(ValueError):
    """The keys cannot be used. The text gives the place and the reason, but never a key."""


@dataclass(frozen=True)
class Keyring:
    """The keys of one member.

    Attributes:
        keys: each has 16, 24 or 32 bytes, or is None for plain messages. The first one encrypts.
    """

    keys: tuple[bytes | None, ...] = (None,)

    def __post_init__(self) -> None:
        if not 1 <= len(self.keys) <= KEYS_MAX:
            raise KeyringError(f"a keyring has 1 to {KEYS_MAX} keys, not {len(self.keys)}")
        for number, key in enumerate(self.keys, 1):
            if key is not None and len(key) not in (16, 24, 32):
                raise KeyringError(f"key {number} has {len(key)} bytes: 16, 24 or 32 are needed")
        if len(dict.fromkeys(self.keys)) != len(self.keys):
            raise KeyringError("a key appears in the keyring twice")

    @classmethod
    def parse(cls, text: str) -> Keyring:
        """Parses a key file. Each line is a key in hexadecimal, or `none`. # starts a comment.

        Raises:
            KeyringError: the file is invalid. The text names the line.
        """
        keys: list[bytes | None] = []
        for number, line in enumerate(text.splitlines(), 1):
            word = line.partition("#")[0].strip()
            if word == "none":
                keys.append(None)
            elif word:
                try:
                    keys.append(bytes.fromhex(word))
                except ValueError:
                    raise KeyringError(
                        f"line {number} is no key: write 32, 48 or 64 hexadecimal digits, or none"
                    ) from None

        if not keys:
            raise KeyringError(
                "there is no key in it: write 32, 48 or 64 hexadecimal digits on a line, or none"
            )
        return cls(tuple(keys))

    def as_text(self) -> str:
        """The inverse of `parse`."""
        return "".join("none\n" if key is None else f"{key.hex()}\n" for key in self.keys)

    @cached_property  # each INFO shows them
    def ids(self) -> tuple[str, ...]:
        """The keys' public ids, the sealing one first."""
        return tuple("none" if key is None else key_id(key).hex() for key in self.keys)

    def __str__(self) -> str:
        return ", ".join(self.ids)


PLAIN: Final = Keyring()


def key_id(key: bytes) -> bytes:
    """The public id by which each message names its key."""
    return hashlib.sha256(b"grapevine gossip key " + key).digest()[:ID_BYTES]


@dataclass(slots=True)
class _ReplayWindow:
    """The counters received with one nonce prefix: the highest, and a bitmap of the last WINDOW."""

    highest: int = -1
    seen: int = 0

    def first_time(self, counter: int) -> bool:
        """Records the counter. False if it was seen before, or is too old to tell."""
        # Bit n of `seen` stands for the counter `highest` - n.
        ahead = counter - self.highest
        if ahead > 0:
            self.seen = ((self.seen << ahead) | 1) & ((1 << WINDOW) - 1) if ahead < WINDOW else 1
            self.highest = counter
            return True

        behind = -ahead
        if behind >= WINDOW or self.seen >> behind & 1:
            return False

        self.seen |= 1 << behind
        return True


@dataclass  # without slots, so that INFO can watch it
class Seal:
    """Encrypts (`close`) and decrypts (`open`) the messages of one member.

    Args:
        draw: returns that many random bytes from the operating system. It is called for the first message and
            after every 2^32 messages.
    """

    draw: Callable[[int], bytes]
    _plain_opens: bool = True
    _closing: tuple[bytes, AESGCM] | None = None
    _forged: type[Exception] = ValueError
    _opening: dict[bytes, AESGCM] = field(default_factory=dict)
    _life: bytes = b""
    _counter: int = 0
    _replay_windows: OrderedDict[bytes, _ReplayWindow] = field(default_factory=OrderedDict)

    def use(self, keyring: Keyring) -> None:
        """Switches to these keys. The replay windows are kept, so a key change allows no replays."""
        ciphers: dict[bytes, AESGCM] = {}
        if any(key is not None for key in keyring.keys):
            # Imported here because the library takes several MB, which a member without keys can save.
            from cryptography.exceptions import InvalidTag  # noqa: PLC0415
            from cryptography.hazmat.primitives.ciphers import aead  # noqa: PLC0415

            self._forged = InvalidTag
            ciphers = {key_id(key): aead.AESGCM(key) for key in keyring.keys if key is not None}

        self._opening = ciphers
        self._plain_opens = None in keyring.keys
        first = keyring.keys[0]
        self._closing = None if first is None else (key_id(first), ciphers[key_id(first)])

    @property
    def accepts_plain(self) -> bool:
        """Whether a sender needs no key."""
        return self._plain_opens

    @property
    def seals(self) -> bool:
        """Whether our outgoing messages are encrypted."""
        return self._closing is not None

    def close(self, data: bytes, cluster: str, kind: int) -> bytes:
        """Encrypts `data` for sending, or returns it unchanged if the keyring's first entry is `none`."""
        if self._closing is None:
            return data

        # No nonce may be used twice, so a counter that has run out needs a new prefix.
        has_run_out = self._counter >> (8 * COUNTER_BYTES)
        if has_run_out or not self._life:
            self._life, self._counter = self.draw(LIFE_BYTES), 0
        nonce = self._life + self._counter.to_bytes(COUNTER_BYTES, "big")
        self._counter += 1

        name, cipher = self._closing
        header = bytes((SEALED, kind)) + name
        return header + nonce + cipher.encrypt(nonce, data, _associated(header, cluster))

    def open(self, data: bytes, cluster: str, *, datagram: bool) -> tuple[bytes, int | None]:
        """Decrypts `data`. Returns the message and its `kind`, which is None for a plain message.

        Raises:
            PeerError: with the reason 'plain' (not encrypted, but it must be), 'key' (an unknown key), 'seal'
                (truncated, altered, or from another cluster) or 'replay' (received before).
        """
        if not data or data[0] != SEALED:
            if not self._plain_opens:
                raise PeerError("plain", "it is not sealed, and gossip has a key here")
            return data, None

        if len(data) < OVERHEAD_BYTES:
            raise PeerError("seal", f"{len(data)} bytes are no sealed message")

        kind, name = data[1], data[2:HEADER_BYTES]
        cipher = self._opening.get(name)
        if cipher is None:
            held = "we have others" if self._opening else "we have none"
            raise PeerError("key", f"sealed with gossip key {name.hex()}, {held}")

        # Only datagrams are checked for replay, so a frame must not be accepted as one.
        if datagram != (kind == DATAGRAM):
            raise PeerError("seal", f"a message of kind {kind} came the wrong way")

        nonce = data[HEADER_BYTES : HEADER_BYTES + NONCE_BYTES]
        associated = _associated(data[:HEADER_BYTES], cluster)
        try:
            opened: bytes = cipher.decrypt(nonce, data[HEADER_BYTES + NONCE_BYTES :], associated)
        except self._forged:
            raise PeerError("seal", "it was altered, or sealed for another cluster") from None

        # Only an authentic message may move a replay window.
        if kind == DATAGRAM:
            self._note(nonce)
        return opened, kind

    def _note(self, nonce: bytes) -> None:
        """Raises PeerError if this nonce is a replay."""
        life, counter = nonce[:LIFE_BYTES], int.from_bytes(nonce[LIFE_BYTES:], "big")
        window = self._replay_windows.get(life)
        if window is None:
            if len(self._replay_windows) >= LIVES_MAX:
                self._replay_windows.popitem(last=False)
            window = self._replay_windows[life] = _ReplayWindow()
        else:
            self._replay_windows.move_to_end(life)

        if not window.first_time(counter):
            raise PeerError("replay", "it is a replay")


def load_cipher() -> None:
    """Call it before a fork. Otherwise each member takes several MB to set the library up."""
    seal = Seal(bytes)
    seal.use(Keyring((bytes(32),)))
    seal.open(seal.close(b"", "", DATAGRAM), "", datagram=True)


def _associated(header: bytes, cluster: str) -> bytes:
    return header if header[1] == MEETING else header + bytes.fromhex(cluster)
