"""Finds the nodes' encryption key file on this machine, so that a backup is encrypted with the same key."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.node_view import NodeView
from gossip.sealing import key_id
from node.config.key_file import load_keyring
from node.persistence.file_keys import PARAMETER

if TYPE_CHECKING:
    from client.topology import Address


def find_key_file(address: Address) -> str:
    """The path of the nodes' key file; '' if their files are not encrypted.

    Raises:
        Failed: no member answers at `address`, or the nodes' key file is not on this machine.
    """
    return trio.run(_find, address)


def find_key_file_if_here(address: Address) -> str:
    """Like `find_key_file`, but '' on failure. For reading a backup that may not need the nodes' key."""
    try:
        return find_key_file(address)
    except Failed:
        return ""


async def _find(address: Address) -> str:
    view, seen = await discover(address)
    if isinstance(view, str):
        raise Failed(explain_no_answer(address, view))
    nodes = [each for each in seen.values() if isinstance(each, NodeView) and each.files_key]
    for node in nodes:
        named = await _named_by(node)
        # A relative path is relative to the node's working directory.
        if named and _has_key(path := Path(f"/proc/{node.pid}/cwd") / named, node.files_key):
            return str(path.resolve())
    if nodes:
        raise Failed(
            f"{nodes[0].address} encrypts its files with key {nodes[0].files_key}, and the key file is not"
            " on this machine: pass a copy with --encryption-key-file FILE, or use --no-encryption"
        )
    return ""


async def _named_by(node: NodeView) -> str:
    """The node's `encryption-key-file`; '' if the node does not report it."""
    try:
        reply = await call_ok(node.address, "CONFIG", "GET", PARAMETER)
    except Failed:  # the user may lack the permission
        return ""
    value = reply[1] if isinstance(reply, list) and len(reply) > 1 else b""
    return value.decode() if isinstance(value, bytes) else ""


def _has_key(path: Path, name: str) -> bool:
    try:
        keys = load_keyring(PARAMETER, str(path)).keys
    except ValueError:
        return False
    return keys[0] is not None and any(key is not None and key_id(key).hex() == name for key in keys)
