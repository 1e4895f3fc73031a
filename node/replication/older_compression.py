"""Keeps the data within what a replica of version 0.8 can hold.

That version compresses only strings below 64 KiB, and a replica evicts nothing. So while one follows, this
node compresses no other values, and makes those plain that it has compressed.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from node.engine.requests.info_lines import human
from node.replication.link import COMPRESSION_CAPABILITY

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.replication.source import Replica

RETURN_MS: Final = 60_000  # a replica that has left is expected back for so long
SLACK_PARTS: Final = 16  # of the limit. A full node may stand this far above it


def _is_older(replica: Replica) -> bool:
    is_ours = bool(replica.member_id) and replica.port != 0  # a following cluster has no port, and own limits
    return is_ours and COMPRESSION_CAPABILITY not in replica.capabilities


class OlderCompression:
    """Tells the engine's compressor whether such a replica follows."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._seen_ms: int | None = None

    def note(self, replicas: Iterable[Replica], now_ms: int) -> None:
        """Takes replicas that follow, or ask to. Call it about once a second, even without any."""
        if any(map(_is_older, replicas)):
            self._seen_ms = now_ms
        if (compressor := self._engine.keyspace.compressor) is not None:
            is_expected = self._seen_ms is not None and now_ms - self._seen_ms < RETURN_MS
            compressor.set_short_strings_only(is_expected)

    def refusal(self, replica: Replica) -> str | None:
        """Why the replica cannot get a full copy now. It is assumed to have the limit of this node."""
        compressor, limit_bytes = self._engine.keyspace.compressor, self._engine.evictor.limit_bytes
        if compressor is None or not limit_bytes or not _is_older(replica):
            return None
        needed_bytes = compressor.plain_bytes - compressor.short_saved_bytes
        own_bytes = compressor.plain_bytes - compressor.statistics()["saved_bytes"]
        if needed_bytes <= max(limit_bytes, own_bytes) + limit_bytes // SLACK_PARTS:
            return None
        return (
            f"a replica before version 0.9 would need {human(needed_bytes)} for this data, and the limit is"
            f" {human(limit_bytes)}: it compresses no hashes, JSON documents or long strings. Upgrade it,"
            " raise maxmemory, or wait until keys have been evicted or deleted"
        )
