from typing import final

from node.engine.data.keyspace import Keyspace

@final
class KeySampler:
    @property
    def searched_buckets(self) -> int: ...
    def __init__(
        self, keyspace: Keyspace, first_place: int, end_place: int, expiring_only: bool, hand_count: int
    ) -> None: ...
    def sample(self) -> list[tuple[int, bytes]]: ...
