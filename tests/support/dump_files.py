"""Small snapshot files. Each holds the name of a day."""

from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SnapshotWriter


def rdb(day: str, aux: dict[bytes, bytes] | None = None, key: str = "day", **options: bool) -> bytes:
    """Without `aux`, it is a dump of Redis. Without a day, it has no keys."""
    keyspace = Keyspace(cluster=True, clock_ms=0)
    if day:
        keyspace.set(0, key.encode(), f"<{day}>".encode())
    with SnapshotWriter(keyspace, aux or {}, limit_bytes=1 << 20, **options) as writer:
        while writer.step(1 << 20):
            pass
        return writer.take()
