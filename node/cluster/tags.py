"""Cluster-wide INVALIDATE: every shard confirms it before the client gets OK.

    INVALIDATE GONE a  -->  INVALIDATED FROM 1723 GONE a  -->  the primary of each shard, and so its replicas
                       <--  1723, or a later version if the shard has already written keys under 1723

If the replies differ, the highest version is sent to the other shards (AS), so a key that migrates finds the
same version at its new shard. An unreachable shard is retried for as long as a failover takes. After that the
client gets an error that names the shard, and must repeat the command. A shard without a live member is
skipped: a primary that starts to serve first fetches the invalidations that it missed (`learn_missed`), and
holds its clients meanwhile (serving.py).

Rejected: gossip, whose packets are small and have no delivery deadline. Also rejected: a register, which
would have to hold all tags for ever.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, Protocol

from client.connection import NoAnswer
from client.resp import Reply
from node.cluster.time_limits import INVALIDATE_TIMEOUT_MS
from node.engine.requests.reply import OK, CommandError
from node.engine.requests.reply import Reply as Answer
from node.network.endpoints import member_address
from node.network.member_pool import MemberPool
from node.shard_state import learn_tags

if TYPE_CHECKING:
    from gossip.topology import MemberView
    from node.cluster.member import ClusterMember
    from node.cluster.shard_role import ShardRole
    from node.config.config import Config
    from node.engine.requests.engine import Engine

log = logging.getLogger("grapevine.tags")

ANSWER_MS: Final = 1_000
PAUSE_MS: Final = 50
ASKED: Final = 3  # how many other shards `learn_missed` asks


class ClusterTags:
    """Sends invalidations to all shards, from a node or a router.

    Args:
        engine: this process's engine.
        peers: the connections to the other members.
    """

    serves = False
    """Whether we lead a shard and may answer for it."""

    def __init__(self, member: ClusterMember, engine: Engine, peers: Peers) -> None:
        self._engine = engine
        self._service = member.service
        self._jobs = member.background_jobs
        self._peers = peers
        self.on_invalidated: Callable[[], None] = lambda: None  # called before the client gets OK

    async def invalidate(self, tags: list[bytes], *, stale: bool) -> Answer:
        """INVALIDATE for all shards.

        Raises:
            CommandError: TRYAGAIN if a shard was not reached. The other shards have applied it.
        """
        version = self._engine.now_ms
        confirmed = dict[str, int]()
        self._peers.keep(self._service.topology.members.values())

        notifying = self._notify_all(version, tags, confirmed, stale=stale)
        if await self._jobs.within(INVALIDATE_TIMEOUT_MS, notifying):
            self.on_invalidated()
            return OK

        missing = self._missing(confirmed, max([version, *confirmed.values()]))
        raise CommandError(
            f"TRYAGAIN shard {', '.join(missing)} was not reached within {INVALIDATE_TIMEOUT_MS // 1000}"
            " s and may still serve such keys: invalidate them once more"
        )

    async def _notify_all(
        self, version: int, tags: list[bytes], confirmed: dict[str, int], *, stale: bool
    ) -> None:
        """Returns when all shards have confirmed. Fills `confirmed` with each shard's version."""
        state = b"STALE" if stale else b"GONE"

        def words_for(shard_id: str) -> Sequence[bytes | int]:
            # A shard may raise the version in its first answer (FROM). After that it must take ours (AS).
            how = b"AS" if shard_id in confirmed else b"FROM"
            return (b"INVALIDATED", how, version, state, *tags)

        while missing := self._missing(confirmed, version):
            await self._jobs.together(self._notify(each, words_for(each), confirmed) for each in missing)
            if self._missing(confirmed, version):
                await self._jobs.pause(PAUSE_MS)

            # All shards must end at the same version, or a key that migrates would meet another one.
            version = max([version, *confirmed.values()])

    async def _notify(self, shard_id: str, words: Sequence[bytes | int], confirmed: dict[str, int]) -> None:
        answer = await self._ask(shard_id, words)
        if isinstance(answer, int):
            confirmed[shard_id] = answer

    def _missing(self, confirmed: Mapping[str, int], version: int) -> list[str]:
        """The shards that may serve keys, and have not confirmed `version` yet."""
        return [each for each in (*self._shards(), *self._slotless()) if confirmed.get(each, 0) < version]

    def _slotless(self) -> list[str]:
        """The shards without slots whose primary is alive. They serve the keys of a slot that they import."""
        topology = self._service.topology
        primaries = {
            each: topology.primary_of(each) for each in topology.shards if not topology.ranges_of(each)
        }
        return [each for each, primary in primaries.items() if primary is not None and primary.usable]

    def _shards(self) -> list[str]:
        """The shards with slots and a live member."""
        topology = self._service.topology
        alive = {member.shard_id for member in topology.members.values() if member.usable}
        return [each for each in topology.shards if each in alive and topology.ranges_of(each)]

    async def _ask(self, shard_id: str, words: Sequence[bytes | int]) -> Reply:
        """Sends a command to the shard's primary and returns the reply; None if there is none."""
        primary = self._service.topology.primary_of(shard_id)
        if primary is None or not primary.usable:  # another cluster's node may have its address
            return None
        return await self._peers.ask(primary, words)

    def close(self) -> None:
        """Closes the connections to other members. They reopen on demand."""
        self._peers.close()


def shards_to_ask(shards: Sequence[str], ours: str, unanswered: int) -> list[str]:
    """The next ASKED shards after ours, and after the `unanswered` ones that were asked in vain.

    If all asked the same shards, those would be overloaded when a large cluster starts.
    """
    others = sorted(set(shards) - {ours}, key=lambda each: (each < ours, each))
    skipped = unanswered % max(1, len(others))
    return (others[skipped:] + others[:skipped])[:ASKED]


class NodeTags(ClusterTags):
    """`ClusterTags` for a node. Its engine must have INVALIDATED in its command table."""

    def __init__(self, member: ClusterMember, role: ShardRole, peers: Peers) -> None:
        super().__init__(member, role.engine, peers)
        self._role = role
        self._unanswered = 0  # how many shards `learn_missed` has asked in vain since the last answer
        role.serving.learn_missed = self.learn_missed

    @property
    def serves(self) -> bool:  # type: ignore[override]
        return self._role.election.leads and self._role.has_lease

    async def learn_missed(self) -> bool:
        """Fetches the invalidations that we missed. Returns False if other shards exist and none answered."""
        ours = self._role.election.shard.id
        asked = shards_to_ask(self._shards(), ours, self._unanswered)
        self._unanswered += len(asked)

        answered: list[str] = []
        await self._jobs.together(self._learn_from(each, answered) for each in asked)

        if answered:
            self._unanswered = 0
        return bool(answered) or not asked

    async def _learn_from(self, shard_id: str, answered: list[str]) -> None:
        answer = await self._ask(shard_id, (b"INVALIDATED",))
        if isinstance(answer, bytes):
            answered.append(shard_id)
            # We may have stepped down during the wait, and a replica must add nothing to its stream.
            if self._role.election.leads and learn_tags(self._engine, answer):
                log.info(
                    "tags were invalidated while this node did not serve (reported by shard %s)", shard_id
                )


class Peers(Protocol):
    """Connections to other members."""

    async def ask(self, member: MemberView, words: Sequence[bytes | int]) -> Reply:
        """Sends a command and returns the reply; None if none arrives within ANSWER_MS."""

    def keep(self, members: Iterable[MemberView]) -> None:
        """Closes the connections to all members except these."""

    def close(self) -> None: ...


class ConnectedPeers:
    """`Peers` over real connections, which are opened on demand and kept.

    Args:
        config: provides `masteruser` and `masterauth` for the login.
    """

    def __init__(self, config: Config) -> None:
        self._pool = MemberPool(config, 1)  # not that of the searches, which may be busy for long

    async def ask(self, member: MemberView, words: Sequence[bytes | int]) -> Reply:
        address = member_address(member)
        try:
            return await self._pool.ask(address, *words, timeout_ms=ANSWER_MS, repeatable=True)
        except NoAnswer as error:
            log.info("no tags to %s: %s", address, error)
            return None

    def keep(self, members: Iterable[MemberView]) -> None:
        self._pool.keep(set(map(member_address, members)))

    def close(self) -> None:
        self.keep(())
