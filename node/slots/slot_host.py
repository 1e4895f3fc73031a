"""What the moves of slots need of their node. The shard role provides it, and documents each member."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from gossip.membership import Membership
from gossip.topology import ShardView
from node.engine.requests.engine import Engine
from node.network.member_requests import Caller
from node.persistence.data_files import DataFiles
from node.replication.local_copy import LocalCopy
from node.replication.manager import ReplicationManager
from node.slots.routes import Routes


class Leadership(Protocol):
    """The outcome of our shard's elections."""

    @property
    def shard(self) -> ShardView: ...

    @property
    def state(self) -> str: ...

    @property
    def leads(self) -> bool: ...

    @property
    def is_returning(self) -> bool: ...


class SlotHost(Caller, Protocol):
    """A node that may own slots."""

    engine: Engine
    replication: ReplicationManager
    copy: LocalCopy
    service: Membership
    routes: Routes
    files: DataFiles
    wake: Callable[[], None]

    @property
    def id(self) -> str: ...

    @property
    def election(self) -> Leadership: ...

    @property
    def has_lease(self) -> bool: ...

    @property
    def handing_over(self) -> bool: ...

    @property
    def why_not_keeping(self) -> str: ...

    def observe(self) -> None: ...

    def route(self) -> None: ...

    async def found_shard(self) -> str: ...
