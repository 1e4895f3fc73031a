"""The numbering of databases in cluster mode.

With `cluster-databases` N, a node has three stages of N databases each (node/slots/slot_import.py):

    0 to N-1      SERVED     the databases of clients
    N to 2N-1     ARRIVING   hidden: slots that are being imported or dropped
    2N to 3N-1    ARRIVED    hidden: imported slots that wait for the disks, or for the vote

Snapshots, the AOF and the replication stream use these numbers, so a reader must know the writer's N.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.data.keyspace import Keyspace

SERVED: Final = 0
ARRIVING: Final = 1
ARRIVED: Final = 2


def own_database(keyspace: Keyspace, number: int, written: int) -> int | None:
    """Translates a database number in a file to ours; None if we lack that database.

    Args:
        written: `cluster-databases` of the writer; 0 if it had no hidden databases.
    """
    hides = written > 0 and keyspace.database_count > keyspace.shown_count
    stage, database = divmod(number, written) if hides else (SERVED, number)
    if not SERVED <= stage <= ARRIVED or not 0 <= database < keyspace.shown_count:
        return None
    return stage * keyspace.shown_count + database
