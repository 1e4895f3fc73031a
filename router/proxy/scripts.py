"""Caches Lua scripts and loads them on nodes that lack them.

A node knows a script's digest only after it has received the text. Clients treat the proxy as one server, and
send each text only once. So the proxy remembers the texts. Before it first sends a digest on a connection, it
sends SCRIPT LOAD on that connection.
"""

from __future__ import annotations

import hashlib
import re
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_array, encode_bulk, encode_command

if TYPE_CHECKING:
    from node.engine.proxy.backends import Backend

EVALED_MAX: Final = 500  # as on the nodes, so that EVAL alone cannot fill the memory
LOADED_BYTES_MAX: Final = 64 << 20
DIGESTS: Final = re.compile(rb"\r\n\$40\r\n([0-9a-fA-F]{40})\r\n")
RUN_TEXTS: Final = frozenset({b"eval", b"eval_ro"})


class Script:
    """A script's text. Connections track it by identity, so a new object is loaded again."""

    __slots__ = ("text",)

    def __init__(self, text: bytes) -> None:
        self.text = text


class Scripts:
    """The scripts that any client has sent through this proxy."""

    def __init__(self) -> None:
        self._loaded: dict[bytes, Script] = {}  # by digest, the oldest first
        self._evaled: dict[bytes, Script] = {}
        self._loaded_bytes = 0

    def load(self, text: bytes) -> None:
        """SCRIPT LOAD: keeps the text until SCRIPT FLUSH, or until LOADED_BYTES_MAX evicts it."""
        digest = _digest(text)
        if digest in self._loaded:
            return
        self._loaded[digest] = self._evaled.pop(digest) if digest in self._evaled else Script(text)
        self._loaded_bytes += len(text)
        while self._loaded_bytes > LOADED_BYTES_MAX:
            oldest = next(iter(self._loaded))
            self._loaded_bytes -= len(self._loaded.pop(oldest).text)

    def run(self, text: bytes) -> None:
        """EVAL: keeps the text among the last EVALED_MAX such scripts."""
        digest = _digest(text)
        if digest in self._loaded or digest in self._evaled:
            return
        self._evaled[digest] = Script(text)
        if len(self._evaled) > EVALED_MAX:
            del self._evaled[next(iter(self._evaled))]

    def flush(self) -> None:
        """SCRIPT FLUSH."""
        self._loaded.clear()
        self._evaled.clear()
        self._loaded_bytes = 0

    def answer(self, words: list[bytes], reply: bytes) -> bytes:
        """Updates the cache from the nodes' merged reply to SCRIPT, and returns the client's reply."""
        match words[1].lower():
            case b"load" if reply.startswith(b"$"):
                self.load(words[2])
            case b"flush" if reply.startswith(b"+"):
                self.flush()
            case b"show" if reply.startswith(b"-NOSCRIPT") and (script := self.find(words[2])):
                return encode_bulk(script.text)
            case b"exists" if reply.startswith(b"*"):
                there = [line == b":1" for line in reply.split(b"\r\n")[1:-1]]
                known = [
                    self._exists(digest, there=each) for digest, each in zip(words[2:], there, strict=True)
                ]
                return encode_array([b":%d\r\n" % each for each in known])
        return reply

    def _exists(self, digest: bytes, *, there: bool) -> bool:
        """Whether the script exists for the proxy's clients.

        Args:
            there: all nodes have it. A node that lacks it may be new, or may have lost it.
        """
        digest = digest.lower()
        for known in (self._loaded, self._evaled):
            if digest in known:
                if not there:
                    # A new object makes every connection reload it.
                    known[digest] = Script(known[digest].text)
                return True
        return there

    def find(self, digest: bytes) -> Script | None:
        """The script with this digest, in upper or lower case."""
        digest = digest.lower()
        return self._loaded.get(digest) or self._evaled.get(digest)

    def asked_for(self, backend: Backend | None, name: str, word: bytes) -> None:
        """Called before a client's EVAL or EVALSHA is sent to `backend`. Caches or loads the script.

        Args:
            word: the script's text, or its digest.
        """
        if name.startswith("evalsha"):
            self._ensure_script(backend, word)
        else:
            self.run(word)

    def ensure_scripts(self, backend: Backend | None, request: bytes) -> None:
        """Loads on `backend` every cached script whose digest occurs in the encoded `request`."""
        if self._loaded or self._evaled:
            for digest in DIGESTS.findall(request):
                self._ensure_script(backend, digest)

    def _ensure_script(self, backend: Backend | None, digest: bytes) -> None:
        script = self.find(digest)
        if script is None or backend is None or script in backend.scripts:
            return
        if len(backend.scripts) > 2 * (len(self._loaded) + len(self._evaled)):  # most have been dropped
            backend.scripts.clear()
        backend.scripts.add(script)
        backend.ask(encode_command("SCRIPT", "LOAD", script.text), partial(self._on_load, backend, script))

    def _on_load(self, backend: Backend, script: Script, reply: bytes) -> None:
        if not reply.startswith(b"$"):  # the node may be loading, or refuse this user: retry next time
            backend.scripts.discard(script)
        if reply.startswith(b"-ERR "):  # the text is invalid
            self._evaled.pop(_digest(script.text), None)


def _digest(text: bytes) -> bytes:
    return hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()
