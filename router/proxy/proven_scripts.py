"""Decides whether a script that was lost with its node counts as an ordinary command. No I/O.

Most calls that are in flight at a failure have nothing to do with it. So a script or function that has
succeeded through this router is *proven*, and its loss is handled like that of INCR: the client is closed,
and its library sends the call again.

Other arguments or data can still turn a proven script against its node. Three facts make it a suspect again
(suspect_requests.py): a node has just crashed in a request of this router, a primary has just reported a long
request, or the same call is lost a second time.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from typing import Final

from router.proxy.repeats import Words, commands_of

CALLS: Final = frozenset(b"eval eval_ro evalsha evalsha_ro fcall fcall_ro".split())
PROVEN_MAX: Final = 4_096
LOST_KEPT_MS: Final = 30_000  # for a client to send its lost call again
LONG_REQUEST_KEPT_MS: Final = 10_000  # for a node that fell silent in a long request to be replaced


def is_call(words: Words) -> bool:
    """Whether this command runs a script or a function."""
    return words[0].lower() in CALLS


def _name_of(words: Words) -> bytes:
    """The digest of a call's script, or its function's name."""
    if words[0].lower() in (b"eval", b"eval_ro"):
        return hashlib.sha1(words[1], usedforsecurity=False).hexdigest().encode()
    return words[1]


def _call_hash(words: Words) -> int:
    """A library may repeat an EVALSHA as EVAL on its new connection, so both have the same hash."""
    return hash((_name_of(words), *words[2:]))


class ProvenScripts:
    """What one router knows. While `lost` is empty, the compiled path reports no call of a proven script.

    Attributes:
        names: by the hash of each proven text, digest or name, the oldest first: whether it is a function.
        lost: by the hash of each lost call that has not succeeded since: whether it was sent again.
    """

    def __init__(self) -> None:
        self.names: dict[int, bool] = {}
        self.lost: dict[int, bool] = {}
        self._lost_ms = 0
        self._crashed_ms = 0

    def note_sent(self, words: Words, now_ms: int) -> bool:
        """A call goes to a node. Returns whether its success would be news."""
        if now_ms - self._lost_ms > LOST_KEPT_MS:
            self.lost.clear()

        if self.lost and (call := _call_hash(words)) in self.lost:
            self.lost[call] = True
            return True
        return hash(words[1]) not in self.names

    def note_success(self, words: Words) -> None:
        """A node has answered this call without an error."""
        if self.lost:
            self.lost.pop(_call_hash(words), None)

        is_function = words[0].lower().startswith(b"fcall")
        self.names[hash(words[1])] = self.names[hash(_name_of(words))] = is_function
        while len(self.names) > PROVEN_MAX:
            del self.names[next(iter(self.names))]

    def note_crash(self, now_ms: int) -> None:
        """A node's last words were that it crashes in a request of this router."""
        self._crashed_ms = now_ms

    def forget_functions(self) -> None:
        """A library is loaded, so a function's name may stand for other code."""
        self.names = {name: False for name, is_function in self.names.items() if not is_function}

    def on_success(self, request: bytes) -> None:
        """`note_success` for an encoded request."""
        for words in filter(is_call, commands_of(request)):
            self.note_success(words)

    def excuse(self, commands: Iterable[Words], now_ms: int, *, busy_ms: int) -> Sequence[Words]:
        """Records the loss of these commands, and returns them without the calls that count as ordinary.

        Args:
            busy_ms: when a primary last ran a long request; 0 if none has.
        """
        warned_ms = max(busy_ms, self._crashed_ms)
        if warned_ms and now_ms - warned_ms <= LONG_REQUEST_KEPT_MS:
            return list(commands)

        others = []
        for words in commands:
            if not is_call(words) or hash(words[1]) not in self.names or self.lost.get(_call_hash(words)):
                others.append(words)
            elif not words[0].lower().endswith(b"_ro"):  # the router repeats a read, and counts its losses
                self.lost[_call_hash(words)] = False
                self._lost_ms = now_ms
        return others
