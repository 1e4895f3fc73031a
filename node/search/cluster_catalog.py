"""The index definitions of a cluster. The voters decide each change, and gossip brings it to every member.

    FT.CREATE  -->  register `shard/search`  -->  gossip  -->  every node's NodeIndexes

Until the register is first written, a node keeps the indexes of its files or its primary, and a primary
proposes them. So they survive when a stand-alone server or a replication group becomes a cluster.

A flush, a transaction and a script cannot wait for a vote. In a whole database they need not, because one
primary answers all its searches: that primary makes the change at once, proposes it afterwards, and holds
the reply until then. It proposes only under its lease, and hands over no slot or shard whose changes the
other nodes lack.

A direct client may search at any node next, so its reply also waits until the nodes that answer have the
change. A router's does not: the router sends those searches here, and its other clients wait behind it.
"""

from __future__ import annotations

import contextlib
import functools
import logging
from collections.abc import Container
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from client.connection import NoAnswer
from client.resp import ErrorReply
from gossip.register import ChangeRefused, NoMajority
from gossip.search_register import NO_INDEXES, SEARCH_REGISTER, SearchIndexes
from node.cluster.time_limits import index_vote_ms
from node.context import process_with
from node.engine.memory.checkpoints import is_halted
from node.engine.requests.queries import QueryMemory
from node.engine.requests.reply import ROUTER_NAME
from node.engine.requests.votes import reply_after_vote
from node.engine.structures.whole_databases import home_of
from node.network.endpoints import member_address
from node.network.member_pool import MemberPool
from node.search.catalog import (
    Catalog,
    CatalogChange,
    Definition,
    Edits,
    IndexKey,
    decode,
    in_register,
    overlaid,
)
from node.search.fan_out import TEMPORARY, FanOut, member_refusal
from node.search.shard import Shard

if TYPE_CHECKING:
    from gossip.topology import MemberView
    from node.cluster.member_node import ClusterNode
    from node.config.config import Config
    from node.engine.requests.session import Session
    from node.search.node_indexes import NodeIndexes

log = logging.getLogger("grapevine.search")

CONNECTIONS_MAX: Final = 16  # to each member
ANSWER_MS: Final = 1_000
POLL_S: Final = 0.005


class _HeldReply(NamedTuple):
    """It depends on the changes with the numbers from `first` to `last`."""

    session: Session
    first: int
    last: int
    since_ms: int


class _Decision(NamedTuple):
    """A revision that the voters have. It contains our `edits`, which are the changes up to `last`."""

    revision: int
    edits: Edits
    last: int


class ClusterCatalog:
    """One node's part in the cluster's indexes."""

    def __init__(self, member: ClusterNode, config: Config, indexes: NodeIndexes) -> None:
        self._service, self._role, self._indexes = member.service, member.shard_role, indexes
        self._config = config
        self._decided = NO_INDEXES
        self._undecided: Edits = {}  # what `change_at_once` has installed ahead of the voters
        self._spreading: list[_Decision] = []  # our decisions, until the other nodes have them
        self._seen: set[tuple[IndexKey, Definition | None]] = set()  # what our edits have replaced or made
        # The number of the latest change of `change_at_once` that has reached each state.
        self._last_made = self._last_voted = self._last_spread = self._last_lost = 0
        self._why_lost = b""
        self._held: list[_HeldReply] = []
        self._is_installed = True
        self._followed: Catalog | None = None  # the source's catalog, until it is decided here
        self._proposing = self._watching_spread = False
        self._changing = trio.Lock()  # our own proposals would compete with each other
        self.jobs = member.background_jobs
        self.connections = MemberPool(config, CONNECTIONS_MAX, lambda: QueryMemory().add)
        self.shard = Shard(self._role, indexes)
        self.fan_out = FanOut(self._role, self.shard, self.connections, member.search_jobs)

    @property
    def revision(self) -> int:
        return self._decided.revision

    def observe(self) -> None:
        """Installs the decided catalog, if it has changed. Not during a halt, in which INFO calls this."""
        decided = self._service.topology.search
        if (decided is self._decided and self._is_installed) or not decided.revision or is_halted():
            return
        self._is_installed = True
        first, self._decided = not self.revision, decided
        try:
            catalog = overlaid(decode(decided.catalog), self._undecided)
        except ChangeRefused as error:
            log.warning("%s", error)
            return
        for key, definition in self._indexes.catalog.items():
            if first and catalog.get(key) != definition:
                log.warning("dropped the search index %s, which the cluster does not have", definition)
        self._indexes.install(catalog)
        self._indexes.unsent = True

    def confirm(self) -> int:
        """Returns the revision, after sending its catalog to followers: a switchover may come at once."""
        self._indexes.send()
        return self.revision

    async def change(self, change: CatalogChange) -> None:
        """Returns when the change is decided and the nodes that answer have it.

        Raises:
            ChangeRefused, NoMajority: as Service.propose.
        """
        await self._await_spread(await self._decide(change))

    async def _decide(self, change: CatalogChange) -> int:
        """Has the voters decide our edits and the change, and announces the result. Returns its revision."""
        async with self._changing:
            earlier, last = (self._undecided, self._last_made) if self._has_lease else ({}, 0)
            both = in_register(lambda catalog: change(self._edited(catalog, earlier)), self._indexes.catalog)
            data = await self._service.propose(SEARCH_REGISTER, both)
            self._forget(earlier)

        revision = SearchIndexes.from_data(data).revision
        self._spreading.append(_Decision(revision, earlier, last))
        self._last_voted = max(self._last_voted, last)

        self.observe()
        self._indexes.send()
        self._service.notify(SEARCH_REGISTER, [each.id for each in self._other_nodes()])
        self._release_replies()
        return revision

    def _edited(self, catalog: Catalog, edits: Edits) -> Catalog:
        """Raises ChangeRefused if an edit would overwrite another client's change, which it has not seen."""
        for key, definition in edits.items():
            if definition is not None and (key, catalog.get(key)) not in self._seen:
                raise ChangeRefused(f"the index {definition} has changed meanwhile: repeat the command")
        return overlaid(catalog, edits)

    async def _await_spread(self, revision: int) -> None:
        """Waits until the nodes that answer have this revision."""

        async def wait_for(member: MemberView) -> None:
            while isinstance(known := await self._ask(member), int) and known < revision:  # noqa: ASYNC110
                await trio.sleep(POLL_S)

        await self.jobs.within(ANSWER_MS, self.jobs.together(map(wait_for, self._other_nodes())))

        while self._spreading and self._spreading[0].revision <= revision:
            self._last_spread = max(self._last_spread, self._spreading.pop(0).last)
        self._release_replies()

    def _start_watching_spread(self) -> None:
        """This has a job of its own, so that a silent node does not delay the next vote."""
        if self._spreading and not self._watching_spread:
            self._watching_spread = self.jobs.start_own(self._watch_spread)

    async def _watch_spread(self) -> None:
        try:
            while self._spreading:
                await self._await_spread(self._spreading[-1].revision)
        finally:
            self._watching_spread = False

    def change_at_once(self, change: CatalogChange) -> None:
        """Changes the indexes of whole databases that this node `leads`. The reply waits for the voters.

        Raises:
            ChangeRefused: from `change`.
        """
        before = self._indexes.catalog
        after = change(before)
        edits = {key: after.get(key) for key in {*before, *after} if before.get(key) != after.get(key)}
        if not edits and self._is_all_spread:  # otherwise an earlier edit may have done this one's work
            return

        if not self._undecided:
            self._seen.clear()
        self._seen.update(edits.items(), ((key, before.get(key)) for key in edits))
        self._undecided = {**self._undecided, **edits}
        if edits:
            self._last_made += 1
            self._indexes.install(after)

        reply_after_vote(functools.partial(self._hold_reply, self._last_made))
        self._start_proposal()

    @property
    def _is_all_spread(self) -> bool:
        return not self._undecided and not any(each.edits for each in self._spreading)

    def _hold_reply(self, first: int, session: Session, mark: int) -> None:
        session.hold_for_vote(mark, self._last_made)
        self._held.append(_HeldReply(session, first, self._last_made, self._service.now_ms()))
        self._release_replies()

    def _release_replies(self) -> None:
        if not self._held or is_halted():
            return

        count = len(self._held)
        self._held = [reply for reply in self._held if not self._release(reply)]
        if len(self._held) < count:
            process_with(self._role.engine).pump.interrupt()

    def _release(self, reply: _HeldReply) -> bool:
        """Sends the reply, or an error if its changes may be lost. Returns False if it must wait on."""
        is_voted = reply.last <= self._last_voted or not self._undecided
        is_spread = reply.last <= self._last_spread or self._is_all_spread
        limit_ms = index_vote_ms(self._config.integer("router-timeout-ms"))

        if reply.first <= self._last_lost:
            why_unknown = self._why_lost
        elif is_spread or (is_voted and reply.session.name == ROUTER_NAME):
            why_unknown = None
        elif not is_voted and self._service.now_ms() - reply.since_ms >= limit_ms:
            why_unknown = b"the voters did not record the search indexes within %d ms" % limit_ms
        else:
            return False

        reply.session.end_vote(reply.last, why_unknown)
        return True

    def _give_up(self, edits: Edits, why: str) -> None:
        """Undoes edits that the voters will not get from us."""
        self._forget(edits)
        self._last_lost, self._why_lost = self._last_made, " ".join(why.split()).encode()
        self._release_replies()

    def _forget(self, edits: Edits) -> None:
        """Leaves these indexes to the voters again, unless they were edited since."""
        self._undecided = dict(self._undecided.items() - edits.items())
        self._is_installed = False

    def is_settled(self, slots: Container[int]) -> bool:
        """Whether the other nodes know all changes to the indexes of these slots' whole databases."""
        unsettled = (self._undecided, *(each.edits for each in self._spreading))
        return not any(home_of(key[0]) in slots for edits in unsettled for key in edits)

    def leads(self, database: int) -> bool:
        """Whether this database is whole, and this node is the primary of its slot."""
        role = self._role
        if not role.engine.database_layout.is_whole(database) or not role.election.leads:
            return False
        return role.topology.slot_owner(home_of(database)) == role.election.shard.id

    async def check_members(self) -> None:
        """Raises CommandError if a running node refuses this one, and so could not take part in searches."""
        refusals = []

        async def check(member: MemberView) -> None:
            reply = await self._ask(member, b"VERSION")
            if isinstance(reply, ErrorReply) and not reply.text.encode().startswith(TEMPORARY):
                refusals.append(member_refusal(str(member_address(member)), reply))

        await self.jobs.within(ANSWER_MS, self.jobs.together(map(check, self._other_nodes())))
        if refusals:
            raise refusals[0]

    async def _ask(self, member: MemberView, *args: bytes) -> object:
        with contextlib.suppress(NoAnswer):  # it learns the catalog by gossip when it returns
            return await self.connections.ask(member_address(member), b"FT._SHARD", *args)
        return None

    def _other_nodes(self) -> list[MemberView]:
        members = self._service.topology.members.values()
        return [each for each in members if each.usable and each.kind == "node" and each.id != self._role.id]

    @property
    def follows(self) -> bool:
        """Whether the stream that this node applies comes from another cluster (FOLLOW)."""
        role = self._role
        return role.topology.follow.mode == "following" and role.election.leads and not role.engine.loading

    def copy(self, catalog: Catalog) -> None:
        """Makes the followed source's catalog that of the cluster, in the background."""
        self._followed = catalog
        self.tick()

    def tick(self) -> None:
        """Call it periodically."""
        self.connections.keep({member_address(each) for each in self._other_nodes()})
        if not self.follows and not self._proposing:
            self._followed = None
        if deposed := {key: each for key, each in self._undecided.items() if not self.leads(key[0])}:
            # They could undo what the clients of the new primary have done.
            self._give_up(deposed, "another primary took over before the voters had the search indexes")
        self._release_replies()
        self._start_proposal()
        self._start_watching_spread()

    @property
    def _has_lease(self) -> bool:
        """A handover stops serving first, and releases the lease only after our edits are decided."""
        if self._role.handing_over:
            return self._service.now_ms() < self._service.lease_valid_until_ms()
        return self._role.has_lease

    @property
    def _has_edits_to_propose(self) -> bool:
        return bool(self._undecided) and self._has_lease

    def _start_proposal(self) -> None:
        is_first = not self.revision and self._indexes.catalog and self._role.routes.own_ranges
        is_due = (self._followed is not None or is_first) and self._indexes.writable
        if (is_due or self._has_edits_to_propose) and not self._proposing:
            self._proposing = self.jobs.start_own(self._propose)

    async def _propose(self) -> None:
        followed = self._followed

        def change(catalog: Catalog) -> Catalog:
            return catalog if followed is None else followed

        try:
            while True:
                await self._decide(change)
                self._start_watching_spread()
                if not self._has_edits_to_propose and self._followed in (None, followed):
                    break
                followed = self._followed
        except (ChangeRefused, NoMajority) as error:
            log.warning("the search indexes are not shared with the cluster yet: %s", error)
            made = {key: each for key, each in self._undecided.items() if each is not None}
            if isinstance(error, ChangeRefused) and made:  # drops can always follow
                self._give_up(made, str(error))
        else:
            self._followed = None
        finally:
            self._proposing = False
