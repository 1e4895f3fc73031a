"""Keeps the data within what a replica of version 0.8 can hold.

That version compresses only strings below 64 KiB, and a replica evicts nothing. So while one follows, this
node compresses no other values, and makes those plain that it has compressed.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from node.engine.requests.info_lines import human
from node.replication.link import COMPRESSION_CAPABILITY

if TYPE_CHECKING:
    from node.engine.compression.compressor import Compressor
    from node.engine.requests.engine import Engine
    from node.replication.source import Replica

RETURN_MS: Final = 60_000  # a replica that has left is expected back for so long
RETRY_MS: Final = 600_000  # after a failure to make the data fit, if nothing has changed
SLACK_PARTS: Final = 16  # of the limit. A full node may stand this far above it


def _is_older(replica: Replica) -> bool:
    is_ours = bool(replica.member_id) and replica.port != 0  # a following cluster has no port, and own limits
    return is_ours and COMPRESSION_CAPABILITY not in replica.capabilities


def _own_bytes(compressor: Compressor) -> int:
    return compressor.plain_bytes - compressor.statistics()["saved_bytes"]


class _Failure(NamedTuple):
    """An attempt to make the data fit, which has ended because no key could be evicted."""

    at_ms: int
    policy_name: str
    excess_bytes: int  # of the plain size, above the limit


class OlderCompression:
    """Tells the engine's compressor whether such a replica follows."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._seen_ms: int | None = None
        self._awaited_ms: int | None = None  # when one was last refused, while we make the data fit for it
        self._failure: _Failure | None = None

    def note(self, replicas: Iterable[Replica], now_ms: int) -> None:
        """Takes replicas that follow, or are admitted. Call it about once a second, even without any."""
        keyspace = self._engine.keyspace
        if any(map(_is_older, replicas)):
            self._seen_ms, self._failure = now_ms, None
        if keyspace.compressor is not None:
            moments_ms = (self._seen_ms, self._awaited_ms)
            is_expected = any(each is not None and now_ms - each < RETURN_MS for each in moments_ms)
            # A replica cannot evict, so it must compress whatever its own primary does.
            keyspace.compressor.set_short_strings_only(is_expected and not keyspace.replica_mode)

    def refusal(self, replica: Replica, now_ms: int) -> str | None:
        """Why the replica cannot get a full copy now. It is assumed to have the limit of this node.

        After a refusal, the node tries to make the data fit.
        """
        compressor, limit_bytes = self._engine.keyspace.compressor, self._engine.evictor.limit_bytes
        if compressor is None or not limit_bytes or not _is_older(replica):
            return None
        needed_bytes = compressor.plain_bytes - compressor.short_saved_bytes
        if needed_bytes <= max(limit_bytes, _own_bytes(compressor)) + limit_bytes // SLACK_PARTS:
            return None
        self._awaited_ms = now_ms if self._may_come_to_fit(compressor, now_ms) else None
        self.note([], now_ms)
        return (
            f"a replica before version 0.9 would need {human(needed_bytes)} for this data, and the limit is"
            f" {human(limit_bytes)}: it compresses no hashes, JSON documents or long strings. Upgrade it,"
            " raise maxmemory, or wait until keys have been evicted or deleted"
        )

    def _may_come_to_fit(self, compressor: Compressor, now_ms: int) -> bool:
        """Whether to go on. Plain values that leave no room would cost all writes, and help no replica."""
        evictor, failure = self._engine.evictor, self._failure
        excess_bytes = compressor.plain_bytes - evictor.limit_bytes
        if not evictor.evict_some() and _own_bytes(compressor) > evictor.limit_bytes:
            self._failure = _Failure(now_ms, evictor.policy_name, excess_bytes)
            return False
        return (
            failure is None
            or now_ms - failure.at_ms >= RETRY_MS
            or evictor.policy_name != failure.policy_name
            or excess_bytes < failure.excess_bytes - evictor.limit_bytes // SLACK_PARTS
        )
