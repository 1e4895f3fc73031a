"""Unsupported ElastiCache operations. Each is refused with a reason, and their lists are empty."""

from __future__ import annotations

from functools import partial
from typing import Final

from manage.operations.request import Handlers, Request
from manage.wire.faults import bad_value


def _refuse(why: str, _request: Request) -> None:
    raise bad_value(why)


_RESERVED: Final = partial(_refuse, "nodes cannot be reserved: prices.json sets their hourly price")
_MIGRATION: Final = partial(
    _refuse, "serverless caches have no migration: use StartMigration with a replication group"
)

HANDLERS: Final[Handlers] = {
    "DescribeReservedCacheNodes": lambda _request: {"ReservedCacheNodes": []},
    "DescribeReservedCacheNodesOfferings": lambda _request: {"ReservedCacheNodesOfferings": []},
    "PurchaseReservedCacheNodesOffering": _RESERVED,
    "PrepareMigration": _MIGRATION,
    "StopMigration": _MIGRATION,
}
