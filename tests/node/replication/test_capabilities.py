"""What a replica says about itself tells which snapshots it can read."""

import pytest

from node.replication.capabilities import FIELD_EXPIRY, IDEMPOTENCY, capabilities_of
from node.replication.source import Replica


@pytest.mark.parametrize(
    ("said", "version", "newest"),
    [
        ({"port": 6379, "member_id": "-"}, "9.0.0", 13),  # our own kind says both
        ({"port": 6379}, "9.1.2", 80),
        ({"port": 6379}, "10.0.0", 80),
        ({"port": 6379}, "8.1.3", 11),
        ({"port": 6379}, "unknown", 11),
        ({"port": 6379, "capabilities": frozenset({"eof", "rdb-channel-repl"})}, "", 12),
        ({"port": 6379, "capabilities": frozenset({"eof", "psync2"})}, "", 11),
        ({"port": 0}, "", 0),  # whoever takes the file reads its version
    ],
)
def test_each_replica_gets_a_format_that_it_can_read(
    said: dict[str, object], version: str, newest: int
) -> None:
    capabilities = capabilities_of(Replica(1, "127.0.0.1", 0, **said), version, 11)  # type: ignore[arg-type]
    assert capabilities.newest_version == newest
    assert capabilities.supports(FIELD_EXPIRY) == (newest != 11)
    assert capabilities.supports(IDEMPOTENCY) == (newest in (0, 13))


def test_what_redis_before_8_is_taken_for_can_be_said() -> None:
    assert capabilities_of(Replica(1, "127.0.0.1", 0, port=6379), "", 12).supports(FIELD_EXPIRY)
