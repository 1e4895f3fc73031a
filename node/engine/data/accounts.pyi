from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SnapshotWriter

class HeapAccounts:
    held: int
    used: int
    wanted: int
    indexes: int
    old_copy: int
    loose: int
    kept_for_snapshots: int
    def __init__(self, keyspace: Keyspace) -> None: ...

def waiting_bytes(writer: SnapshotWriter) -> int: ...
def trim_malloc() -> None: ...
