"""The primary's state machine for each attached replica. No I/O.

    GREETING --asks--> WAITING --begins--> SENDING --sent--> SETTLING --ack--> ONLINE
        |                                                                         ^
        +------------------- asks, and the backlog has its offset ----------------+

The stream must not follow the snapshot at once. A Redis replica finds the end of a snapshot of unknown length
by comparing the last 40 bytes that it has read with the end mark. Stream data after the mark would hide it.
So the stream starts only at the first ACK, which the replica sends when it has loaded the snapshot
(SETTLING).

Writes that happen meanwhile stay in the backlog ring. If a replica's offset is overwritten before it is
online, the replica is dropped and must ask again, so its stream never has a gap.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from node.replication.link import LEAVING_CAPABILITY


class SyncStage(enum.Enum):
    """The stage of a replica's sync."""

    GREETING = "has asked for nothing yet"
    WAITING = "waits for a snapshot to begin"
    SENDING = "is being sent a snapshot"
    SETTLING = "loads the snapshot"
    ONLINE = "reads the stream"

    @property
    def label(self) -> str:
        """The coarser state that INFO shows."""
        return _INFO_WORDS[self]


_INFO_WORDS: Mapping[SyncStage, str] = {
    SyncStage.GREETING: "none",
    SyncStage.WAITING: "wait_bgsave",
    SyncStage.SENDING: "send_bulk",
    SyncStage.SETTLING: "send_bulk",
    SyncStage.ONLINE: "online",
}


class ReplicaEvent(enum.Enum):
    """The events of an attached replica."""

    ASKS_FULL = "PSYNC that cannot be continued, or SYNC"
    ASKS_CONTINUE = "PSYNC that the ring can serve"
    BEGINS = "a snapshot for it begins"
    SENT = "the whole snapshot was written"
    ACK = "REPLCONF ACK"
    OVERRUN = "the ring moved past its place"
    SILENT = "nothing heard for repl-timeout"
    CLOSED = "its connection ended"


class ReplicaAction(enum.Enum):
    """The actions that the shell carries out for a replica."""

    NOTHING = "nothing"
    QUEUE = "let it take part in the next snapshot"
    STREAM = "start the feed at its offset"
    DROP = "close its connection"
    FORGET = "its connection is gone: drop what belongs to it"
    REFUSE = "answer that it asked already"


S, E, A = SyncStage, ReplicaEvent, ReplicaAction

# (stage, event) -> (next stage, or None if the replica is detached; action). A missing pair would be a bug:
# the shell starts snapshots only for waiting replicas, and finishes only snapshots that it started.
TABLE: Mapping[tuple[SyncStage, ReplicaEvent], tuple[SyncStage | None, ReplicaAction]] = {
    (S.GREETING, E.ASKS_FULL): (S.WAITING, A.QUEUE),
    (S.GREETING, E.ASKS_CONTINUE): (S.ONLINE, A.STREAM),
    (S.GREETING, E.ACK): (S.GREETING, A.NOTHING),
    (S.GREETING, E.SILENT): (S.GREETING, A.NOTHING),  # an ordinary client so far: its idle timeout counts
    (S.GREETING, E.OVERRUN): (S.GREETING, A.NOTHING),
    (S.GREETING, E.CLOSED): (None, A.FORGET),
    (S.WAITING, E.ASKS_FULL): (S.WAITING, A.REFUSE),
    (S.WAITING, E.ASKS_CONTINUE): (S.WAITING, A.REFUSE),
    (S.WAITING, E.BEGINS): (S.SENDING, A.NOTHING),
    (S.WAITING, E.ACK): (S.WAITING, A.NOTHING),
    (S.WAITING, E.OVERRUN): (S.WAITING, A.NOTHING),  # it has no offset in the ring yet
    (S.WAITING, E.SILENT): (S.WAITING, A.NOTHING),  # the replica is waiting for us
    (S.WAITING, E.CLOSED): (None, A.FORGET),
    (S.SENDING, E.ASKS_FULL): (S.SENDING, A.REFUSE),
    (S.SENDING, E.ASKS_CONTINUE): (S.SENDING, A.REFUSE),
    (S.SENDING, E.SENT): (S.SETTLING, A.NOTHING),
    (S.SENDING, E.ACK): (S.SENDING, A.NOTHING),
    (S.SENDING, E.OVERRUN): (None, A.DROP),
    (S.SENDING, E.SILENT): (None, A.DROP),  # silent here means that it reads nothing
    (S.SENDING, E.CLOSED): (None, A.FORGET),
    (S.SETTLING, E.ASKS_FULL): (S.SETTLING, A.REFUSE),
    (S.SETTLING, E.ASKS_CONTINUE): (S.SETTLING, A.REFUSE),
    (S.SETTLING, E.ACK): (S.ONLINE, A.STREAM),
    (S.SETTLING, E.OVERRUN): (None, A.DROP),
    (S.SETTLING, E.SILENT): (None, A.DROP),
    (S.SETTLING, E.CLOSED): (None, A.FORGET),
    (S.ONLINE, E.ASKS_FULL): (S.ONLINE, A.REFUSE),
    (S.ONLINE, E.ASKS_CONTINUE): (S.ONLINE, A.REFUSE),
    (S.ONLINE, E.ACK): (S.ONLINE, A.NOTHING),
    (S.ONLINE, E.OVERRUN): (None, A.DROP),
    (S.ONLINE, E.SILENT): (None, A.DROP),
    (S.ONLINE, E.CLOSED): (None, A.FORGET),
}


@dataclass(slots=True)
class Replica:
    """One attached replica. `session_id` names its connection.

    Attributes:
        address: the peer's IP address, without the port.
        port: the listening port that it announced; 0 if unknown.
        member_id, shard_id, epoch: the identity that a Grapevine node announced; '' and -1 for other
            replicas.
        capabilities: from REPLCONF capa.
        offset: where its stream starts: the snapshot's offset, or the offset that it requested.
        proof_offset: where our stream ended when we accepted it. It has caught up from there on.
        ack_offset: the offset that it has acknowledged.
        synced_offset: the offset on its disk; -1 if it has no AOF.
        heard_ms: the time of its last acknowledgement, or of the last traffic during its full sync.
        moved_bytes: the bytes sent and received so far.
        probed_ms: when we last sent it a PING to test the connection.
        back_ms: when it was last heard again after a silence; None if there was none.
    """

    session_id: int
    address: str
    heard_ms: int
    stage: SyncStage = SyncStage.GREETING
    port: int = 0
    member_id: str = ""
    shard_id: str = ""
    epoch: int = -1
    capabilities: frozenset[str] = frozenset()
    version: str = ""  # from REPLCONF version
    offset: int = 0
    proof_offset: int = 0
    ack_offset: int = 0
    synced_offset: int = -1
    moved_bytes: int = 0
    probed_ms: int = 0
    back_ms: int | None = None
    plain_sync: bool = False  # it sent SYNC, so it gets no +FULLRESYNC line and need not acknowledge
    rdb_only: bool = False  # it wants a snapshot and no stream (redis-cli --rdb)
    functions_only: bool = False  # it wants only the functions (redis-cli --functions-rdb)

    @property
    def is_leaving(self) -> bool:
        """Whether it wants to stop, and waits for us to close its link."""
        return LEAVING_CAPABILITY in self.capabilities

    def lag_s(self, now_ms: int) -> int:
        """The seconds since `heard_ms`, as INFO shows them."""
        return max(0, now_ms - self.heard_ms) // 1000


@dataclass  # without slots, so that INFO can watch it
class Source:
    """All attached replicas, in the order they came.

    Attributes:
        overrun: the members that were dropped at their limit. The keeper of the in-sync set takes them out.
    """

    replicas: dict[int, Replica] = field(default_factory=dict)
    overrun: set[str] = field(default_factory=set)

    def greet(self, session_id: int, address: str, now_ms: int) -> Replica:
        """Returns a connection's replica record. The first REPLCONF or PSYNC creates it."""
        replica = self.replicas.get(session_id)
        if replica is None:
            replica = Replica(session_id, address, now_ms)
            self.replicas[session_id] = replica
        return replica

    def happened(self, session_id: int, event: ReplicaEvent) -> ReplicaAction:
        """Applies an event to a replica according to TABLE, and returns the action.

        Raises:
            LookupError: the replica is unknown, or the event is impossible in its stage. Either is a bug.
        """
        replica = self.replicas[session_id]
        try:
            stage, action = TABLE[replica.stage, event]
        except KeyError:
            raise LookupError(f"a replica in stage {replica.stage.name} cannot see {event.name}") from None
        if stage is None:
            del self.replicas[session_id]
            if event is ReplicaEvent.OVERRUN and replica.member_id:
                self.overrun.add(replica.member_id)
        else:
            replica.stage = stage
        return action

    def acknowledged(
        self, session_id: int, offset: int, now_ms: int, synced_offset: int = -1
    ) -> ReplicaAction:
        """Handles REPLCONF ACK. The recorded offset never decreases, even if the replica's does."""
        replica = self.replicas[session_id]
        replica.heard_ms = now_ms
        if replica.stage in (SyncStage.SETTLING, SyncStage.ONLINE):
            replica.ack_offset = max(replica.ack_offset, offset)
            replica.synced_offset = synced_offset  # it may fall: a disk can fail
        return self.happened(session_id, ReplicaEvent.ACK)

    def moved(self, session_id: int, moved_bytes: int, now_ms: int) -> None:
        """Records the total bytes sent and received. Growth shows that the replica is alive: it reads our
        data, or sends empty lines while it loads, as a redis-server does.
        """
        replica = self.replicas[session_id]
        if moved_bytes != replica.moved_bytes:
            replica.moved_bytes = moved_bytes
            replica.heard_ms = now_ms

    def silent(self, now_ms: int, timeout_ms: int) -> list[int]:
        """The session ids of the replicas that have been silent for longer than `timeout_ms`."""
        return [
            replica.session_id
            for replica in self.attached()
            if now_ms - replica.heard_ms > timeout_ms
            and replica.stage is not SyncStage.WAITING
            and not (replica.plain_sync and replica.stage is SyncStage.ONLINE)
        ]

    def attached(self) -> Iterator[Replica]:
        """Replicas that asked for our stream, in the order they came."""
        return (replica for replica in self.replicas.values() if replica.stage is not SyncStage.GREETING)

    def waiting(self) -> list[Replica]:
        """Replicas that the next snapshot is for."""
        return [replica for replica in self.replicas.values() if replica.stage is SyncStage.WAITING]

    def syncing(self) -> list[Replica]:
        """The replicas in a full sync. They reserve an offset in the ring but do not read from it yet."""
        return [r for r in self.replicas.values() if r.stage in (SyncStage.SENDING, SyncStage.SETTLING)]

    def behind(self, offset: int) -> list[Replica]:
        """The online replicas that send acknowledgements and have not reached `offset` yet."""
        return [
            replica
            for replica in self.replicas.values()
            if replica.stage is SyncStage.ONLINE and replica.ack_offset < offset and not replica.plain_sync
        ]

    def count_synced_at(self, offset: int) -> int:
        """How many online replicas have everything before `offset` on disk (WAITAOF)."""
        return sum(r.stage is SyncStage.ONLINE and r.synced_offset >= offset for r in self.replicas.values())

    def count_at(self, offset: int) -> int:
        """How many online replicas acknowledged everything before `offset` (WAIT)."""
        count = 0
        for replica in self.replicas.values():  # a generator costs more than the few replicas
            count += replica.stage is SyncStage.ONLINE and replica.ack_offset >= offset
        return count
