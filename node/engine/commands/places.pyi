from collections.abc import Iterable

from node.engine.data.database_layout import DatabaseLayout, Place
from node.engine.requests.engine import Engine

class NameTaken(Exception): ...

class Renamer:
    """Turns the commands that recreate the keys of `source` into those that create them in `target`."""

    def __init__(
        self, layout: DatabaseLayout, source: Place, target: Place, shards: list[Iterable[int]]
    ) -> None:
        """`shards`: the slots of each. Raises ValueError unless they cover all slots."""

    def divide(self, commands: bytes) -> list[bytes]:
        """The commands for each shard. `commands` come from a SlotWriter of the source's node database.

        Raises:
            NameTaken: a key cannot be stored in the target.
        """

def flush_place(engine: Engine, place: Place) -> bool:
    """Deletes the keys of a place in constant time, and replicates that. False: only `delete_some` can.

    Every reader of the stream must know the command (node/replication/shared_flushes.py).
    """

def delete_some(engine: Engine, place: Place, cursor: int, steps: int) -> int:
    """Walks over a few keys in each step, deletes those of the place, and replicates that.

    Returns the next cursor. As in SCAN, 0 begins and ends the walk.
    """
