"""Runs a command on copies of keys that are on several nodes, in a private engine."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from functools import cache

from client.resp import encode_command
from node.commands import all_commands
from node.engine.compiled_commands import install_compiled
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session


@cache
def _session() -> Session:
    engine = Engine(hash_key=secrets.token_bytes(16), clock_ms=1)
    install_compiled(engine.registry)
    for spec in all_commands():
        if spec.name in ("set", "flushdb", "json.set", "json.mset"):
            engine.add_command(spec)
    engine.keyspace.set_collection_limit("json.max-document-size", 0)  # the nodes apply their own limits
    engine.keyspace.set_collection_limit("json.max-path-limit", 2_000)
    return Session(engine)


def run_apart(commands: Sequence[Sequence[bytes]]) -> bytes:
    """Runs the commands on an empty database, and returns the last one's reply."""
    session = _session()
    try:
        return [session.feed(encode_command(*words)) for words in commands][-1]
    finally:
        session.feed(encode_command("FLUSHDB"))


def content_of(reply: bytes) -> bytes | None:
    """The content of an encoded bulk string; None for a null."""
    return None if reply.startswith((b"$-1", b"_")) else reply.partition(b"\r\n")[2][:-2]
