"""Keeps a shard safe while a replica has another `cluster-databases` than its primary.

Such a replica would misread every database number at or above the smaller of the two counts, because one side
uses it as a hidden database (node/engine/data/hidden_databases.py). So the replica starts with a full sync,
which is refused if those databases hold keys. While it is attached, clients cannot select them and slots do
not migrate.

A member that announces no number has one database.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.engine.requests.reply import CommandError

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.replication.sessions import Sessions
    from node.replication.source import Replica


class ReplicaDatabases:
    """A primary's record of its replicas' numbers of databases."""

    def __init__(self, engine: Engine, pump: Sessions) -> None:
        self._engine, self._pump = engine, pump
        self._announced: dict[int, int] = {}  # by session
        self._different: dict[int, int] = {}  # by session, for attached replicas with another number

    @property
    def mixed(self) -> bool:
        """Whether an attached replica has another number, so that hidden databases must stay unused."""
        return bool(self._different)

    def announce(self, session_id: int, count: int) -> None:
        """REPLCONF cluster-databases."""
        self._announced[session_id] = count

    def differs(self, replica: Replica) -> bool:
        """Whether the replica is a member with another number of databases."""
        ours = self._engine.keyspace.shown_count
        is_member = self._engine.cluster and replica.shard_id not in ("", "-")
        return self._announced.get(replica.session_id, 1 if is_member else ours) != ours

    def admit(self, replica: Replica) -> None:
        """Call it before a full sync. Disconnects clients that are in a database that the replica lacks.

        Raises:
            CommandError: the replica cannot hold our keys.
        """
        if not self.differs(replica):
            return
        keyspace, theirs = self._engine.keyspace, self._announced.get(replica.session_id, 1)
        ours = keyspace.shown_count
        for number in range(min(ours, theirs), keyspace.database_count):
            if keyspace.size(number):
                why = f"database {number} holds keys" if number < ours else "slots are migrating"
                raise CommandError(
                    f"ERR the replica has cluster-databases {theirs}, its primary has {ours}, and {why}:"
                    " restart the replica with the primary's version, cluster-databases and"
                    " spread-databases-limit"
                )
        self._different[replica.session_id] = theirs
        self._limit_clients()
        for session in list(self._pump.sessions.values()):
            if session.database >= theirs and session.id != replica.session_id:
                self._pump.close(session, "a replica lacks the selected database")

    def forget(self, session_id: int) -> None:
        """Call it when any connection ends."""
        self._announced.pop(session_id, None)
        if self._different.pop(session_id, 0):
            self._limit_clients()

    def _limit_clients(self) -> None:
        self._engine.usable_databases = min([self._engine.keyspace.shown_count, *self._different.values()])
