"""The router's copies of Lua scripts, which it offers to the nodes that may lack them.

The shards hold the scripts (node/engine/scripts/shard_scripts.pyx). But EVAL reaches only one, and a shard
can lose all its copies. So the router gets the text of each digest that its clients use (script_search.py),
and offers it on a node connection before it first sends that digest there. It drops all copies when any node
reports a flush, whichever router or client has asked for that.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.engine.scripts.shard_scripts import EVALED, KEPT
from router.proxy.fan_out import all_succeeded, any_true
from router.proxy.proven_scripts import ProvenScripts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client

EVALED_MAX: Final = 500  # as on the nodes
BYTES_MAX: Final = 64 << 20
DIGESTS: Final = re.compile(rb"\r\n\$40\r\n([0-9a-fA-F]{40})(?=\r\n)")
FLUSH_MARK: Final = re.compile(rb"\r\nflush_mark\r\n:(\d+)\r\n")  # in a node's reply to HELLO


@dataclass(slots=True, eq=False)
class Script:
    """Connections track it by identity, so a new object is offered again.

    Attributes:
        text: None if the nodes do not show it to the router.
        kind: KEPT or EVALED.
    """

    text: bytes | None
    kind: bytes
    may_publish: bool = field(init=False)

    def __post_init__(self) -> None:
        self.may_publish = self.text is None or b"publish" in self.text.lower()


class Scripts:
    """
    Attributes:
        copies: by digest in lower case, the oldest first.
        proven: the scripts and functions that have succeeded. A flush does not change that.
        flush_count: how often they were all dropped.
        holds: called with a digest that is not in `copies`. Returns whether the client must wait.
    """

    def __init__(self) -> None:
        self.copies: dict[bytes, Script] = {}
        self.proven = ProvenScripts()
        self.flush_count = 0
        self.holds: Callable[[Client, bytes], bool] = lambda _client, _digest: False
        self._evaled: dict[bytes, None] = {}  # the digests of that kind, the oldest first
        self._bytes = 0
        self._flush_marks: dict[str, int] = {}  # by address

    def add(self, digest: bytes, script: Script) -> None:
        """Keeps a copy until a flush, or until newer ones need its room."""
        self._drop(digest)
        self.copies[digest] = script
        self._bytes += len(script.text or b"")
        if script.kind == EVALED:
            self._evaled[digest] = None
        while self._bytes > BYTES_MAX or len(self._evaled) > EVALED_MAX:
            self._drop(next(iter(self._evaled or self.copies)))

    def _drop(self, digest: bytes) -> None:
        if (script := self.copies.pop(digest, None)) is not None:
            self._bytes -= len(script.text or b"")
            self._evaled.pop(digest, None)

    def flush(self) -> None:
        """Drops all copies."""
        self.copies.clear()
        self._evaled.clear()
        self._bytes = 0
        self.flush_count += 1

    def doubt(self, digests: Iterable[bytes]) -> None:
        """Nodes may lack these scripts. A loaded one is offered again, but one of EVAL may be evicted."""
        for digest in map(bytes.lower, digests):
            script = self.copies.get(digest)
            if script is not None and script.kind == KEPT:
                self.copies[digest] = replace(script)
            else:
                self._drop(digest)

    # --- what nodes say -------------------------------------------------------------------------------

    def on_greeting(self, address: str, hello: bytes) -> None:
        """A node has answered HELLO on a new connection."""
        if found := FLUSH_MARK.search(hello):
            self.on_flush_mark(address, int(found[1]))

    def on_flush_mark(self, address: str, mark: int) -> None:
        """A node has told its flush mark, in a greeting, a reply or a notice."""
        if mark > self._flush_marks.setdefault(address, mark):
            self._flush_marks[address] = mark
            self.flush()

    def join_exists(self, digests: Sequence[bytes], replies: Sequence[bytes]) -> bytes:
        """The reply to SCRIPT EXISTS, given those of all primaries."""
        if any(b":0" in each for each in replies):
            self.doubt(digests)
        return any_true(replies)

    def join_loads(self, text: bytes, flush_count: int, replies: Sequence[bytes]) -> bytes:
        """The reply to SCRIPT LOAD, given those of all primaries. `flush_count`: when they were asked."""
        reply = all_succeeded(replies)
        if reply.startswith(b"$") and flush_count == self.flush_count:
            digest = reply.split()[1]
            known = self.copies.get(digest)  # a new object would be offered again
            if known is None or (known.text, known.kind) != (text, KEPT):
                known = Script(text, KEPT)
            self.add(digest, known)
        return reply

    def on_missing(self, request: bytes) -> None:
        """A node has answered this encoded request with NOSCRIPT."""
        self.doubt(DIGESTS.findall(request))

    # --- offers ---------------------------------------------------------------------------------------

    def ensure_scripts(self, backend: Backend | None, request: bytes) -> None:
        """`offer` for each digest that occurs in the encoded `request`."""
        if self.copies:
            for digest in DIGESTS.findall(request):
                self.offer(backend, digest)

    def offer(self, backend: Backend | None, digest: bytes) -> None:
        """Sends the script's text, unless this connection has had it. Call it before sending the digest."""
        script = self.copies.get(digest.lower())
        if script is None or backend is None or script in backend.scripts or script.text is None:
            return
        if len(backend.scripts) > 2 * len(self.copies):  # most have been dropped
            backend.scripts.clear()
        backend.scripts.add(script)
        mark = self._flush_marks.get(backend.address, 0)
        request = encode_command("HELLO", "ROUTER", "OFFER", mark, script.kind, script.text)
        backend.ask(request, partial(self._on_offered, backend, script))

    def _on_offered(self, backend: Backend, script: Script, reply: bytes) -> None:
        if reply.startswith(b":"):
            self.on_flush_mark(backend.address, int(reply[1:]))
        else:  # the node may be loading or busy
            backend.scripts.discard(script)
