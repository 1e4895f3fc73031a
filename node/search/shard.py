"""One shard's part of a search across a cluster. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from client.resp import BULK_BYTES_MAX
from node.engine.data.hidden_databases import ARRIVED, ARRIVING
from node.engine.requests.reply import CommandError, Reply
from node.engine.requests.steps import Steps
from node.search.gathering import ShardAnswer, ShardRequest, decode_request, pack
from node.search.node_indexes import NodeIndexes, within
from node.slot_databases import used_databases
from node.slots.shard_ids import shard_id_of

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.engine.requests.session import Session

_PUBLIC_COMMANDS: Final = {
    "search": "ft.search",
    "stats": "ft.info",
    "delete": "ft.dropindex",
    "words": "ft.search",
    "tags": "ft.tagvals",
}


class Shard:
    """Answers requests for the shard of this node."""

    def __init__(self, role: ShardRole, indexes: NodeIndexes) -> None:
        self._role, self._engine, self._indexes = role, role.engine, indexes

    @property
    def replica_can_answer(self) -> bool:
        """A replica learns of a moved slot by gossip and gets its keys by the stream, at different times."""
        keyspace = self._engine.keyspace
        moving = used_databases(keyspace, ARRIVING) or used_databases(keyspace, ARRIVED)
        marked = self._role.routes.migrating or self._role.routes.importing
        return self._role.replication.link_up and not moving and not marked

    def serve(self, session: Session, data: bytes) -> Reply:
        """FT._SHARD request. The asking node has checked its client, so this user needs all keys."""
        try:
            request = decode_request(data)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise CommandError(f"ERR this node cannot read the search request: {error}") from None
        name, user = _PUBLIC_COMMANDS[request.action], session.user
        if user.limited:
            command = self._engine.registry.get(name)
            assert command is not None
            own = user.selectors[0]
            if (
                not (own.all_keys and own.all_databases)
                or user.check(command, [name.encode(), request.name])[0]
            ):
                raise CommandError(f"NOPERM FT._SHARD needs the permissions ~* +{name} alldbs")
        return session.reply_in_steps(self._packed_answer(request))

    def _packed_answer(self, request: ShardRequest) -> Steps[Reply]:
        data = yield from pack((yield from self.answer(request)))
        if len(data) > BULK_BYTES_MAX:
            raise CommandError(f"ERR the result exceeds {BULK_BYTES_MAX >> 20} MiB: narrow the query")
        return data

    def answer(self, request: ShardRequest, *, as_replica: bool = False) -> Steps[ShardAnswer]:
        """Raises CommandError. After TRYAGAIN or CLUSTERDOWN, another attempt may succeed."""
        answer = ShardAnswer(self._served_ranges(request, as_replica))
        definition = self._indexes.catalog.get((request.database, request.name))
        if definition is None or definition.id != request.id:
            raise CommandError("TRYAGAIN it does not have this index")

        self._indexes.follow_layout()
        index = self._indexes.index_of(definition)
        if request.action in ("search", "tags"):
            run = index.search if request.action == "search" else index.tag_values
            result = yield from within(request.timeout_ms, run(request.query, request.partial), index)
            answer.total, answer.hits = result.total, result.hits
        elif request.action == "words":
            steps = index.word_statistics(request.query, request.partial)
            answer.words = yield from within(request.timeout_ms, steps, index)
        elif request.action == "stats":
            answer.stats = index.stats()
        else:
            yield from self._indexes.delete_keys(index)

        if self._served_ranges(request, as_replica) != answer.ranges:
            raise CommandError("TRYAGAIN its slots have changed")
        if receivers := self._receivers(request):
            topology = self._role.topology
            targets = {shard_id_of(topology, member_id) for member_id in receivers}
            answer.targets = tuple(sorted(targets.intersection(topology.shards)))
        return answer

    def has_all_keys(self, request: ShardRequest) -> bool:
        """Whether no other shard has keys of the request's index."""
        slots, own_ranges = request.slots, request.concerned(self._role.routes.own_ranges)
        return own_ranges == ((slots[0], slots[-1]),) and not self._receivers(request)

    def _receivers(self, request: ShardRequest) -> set[str]:
        """The members to which this shard is moving single keys of the request's slots."""
        slots = request.slots
        return {member_id for slot, member_id in self._role.routes.migrating.items() if slot in slots}

    def _served_ranges(self, request: ShardRequest, as_replica: bool) -> tuple[tuple[int, int], ...]:
        role, engine = self._role, self._engine
        if engine.database_layout.is_whole(request.database) != request.whole:
            raise CommandError(f"TRYAGAIN the nodes differ in the kind of database {request.database}")
        if not engine.serving and not engine.reads_when_down:
            raise CommandError(b"CLUSTERDOWN " + engine.not_serving_reason)
        leads = role.election.leads and (role.has_lease or engine.reads_when_down)
        if engine.loading or not (leads or (as_replica and self.replica_can_answer)):
            raise CommandError("TRYAGAIN it has no serving primary")
        ranges = request.concerned(role.topology.ranges_of(role.election.shard.id))
        if ranges != request.concerned(role.routes.own_ranges):
            raise CommandError("TRYAGAIN its slots are changing")
        return ranges
