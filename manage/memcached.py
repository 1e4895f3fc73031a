"""Reads a memcached node's `stats` and computes its CloudWatch metrics."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from client.tls import open_stream
from client.topology import Address

STATS_BYTES_MAX: Final = 64 << 10

# Counters, reported as the increase since the last sample.
COUNTERS: Final = {
    "BytesReadIntoMemcached": "bytes_read",
    "BytesWrittenOutFromMemcached": "bytes_written",
    "CasBadval": "cas_badval",
    "CasHits": "cas_hits",
    "CasMisses": "cas_misses",
    "CmdFlush": "cmd_flush",
    "CmdGet": "cmd_get",
    "CmdSet": "cmd_set",
    "CmdTouch": "cmd_touch",
    "DecrHits": "decr_hits",
    "DecrMisses": "decr_misses",
    "DeleteHits": "delete_hits",
    "DeleteMisses": "delete_misses",
    "Evictions": "evictions",
    "GetHits": "get_hits",
    "GetMisses": "get_misses",
    "IncrHits": "incr_hits",
    "IncrMisses": "incr_misses",
    "NetworkBytesIn": "bytes_read",
    "NetworkBytesOut": "bytes_written",
    "NewConnections": "total_connections",
    "NewItems": "total_items",
    "Reclaimed": "reclaimed",
    "TouchHits": "touch_hits",
    "TouchMisses": "touch_misses",
}
LEVELS: Final = {
    "BytesUsedForCacheItems": "bytes",
    "CurrConnections": "curr_connections",
    "CurrItems": "curr_items",
}


class BadStats(ValueError):
    """The reply to `stats` is not memcached's."""


async def ask_stats(address: Address) -> dict[str, str]:
    """`stats` of a node. Raises BadStats, OSError or trio.BrokenResourceError if it does not answer."""
    async with await open_stream(address.host, address.port) as stream:
        await stream.send_all(b"stats\r\n")
        received = bytearray()
        while not received.endswith(b"END\r\n"):
            part = await stream.receive_some()
            received += part
            if not part or len(received) > STATS_BYTES_MAX:
                raise BadStats(f"{address} sent no valid reply to stats")
    lines = (line.split(" ", 2) for line in received.decode("latin-1").splitlines())
    return {line[1]: line[2] for line in lines if len(line) == 3 and line[0] == "STAT"}


def memcached_metrics(
    now: Mapping[str, str], before: Mapping[str, str] | None, elapsed_s: float
) -> dict[str, float]:
    """Computes the available metrics.

    Args:
        before: the same `elapsed_s` ago, of the same process; None: rates are not known yet.
    """
    found = {name: float(now[field]) for name, field in LEVELS.items()}
    found["UnusedMemory"] = max(0.0, float(now["limit_maxbytes"]) - float(now["bytes"]))
    if before is None or before["pid"] != now["pid"]:
        return found
    for name, field in COUNTERS.items():
        found[name] = max(0.0, float(now[field]) - float(before[field]))
    used_s = sum(float(now[name]) - float(before[name]) for name in ("rusage_user", "rusage_system"))
    found["CPUUtilization"] = min(100.0, 100 * used_s / elapsed_s)
    return found
