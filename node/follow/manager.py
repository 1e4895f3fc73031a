"""Applies the cluster's follow setting to this node: refuses writes and, on a primary, starts the copying."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING

from client.follow_status import FollowStatus
from gossip.follow_setting import FollowSetting
from node.engine.reports.info_sections import needs_redis_7
from node.engine.reports.kept import checked, do_not_keep, keep_until_changed
from node.engine.requests.phrases import ErrorCause
from node.follow.feeds import Feeds
from node.follow.positions import LastCheckpoint
from node.follow.shard_follower import ShardFollower
from node.follow.slot_set import ALL_SLOTS, SlotSet, from_ranges, from_words
from node.network.shown_topology import shown_topology
from node.write_refusals import Reason, WriteRefusals

if TYPE_CHECKING:
    from node.acl.cluster_users import ClusterUsers
    from node.cluster.settings import ClusterSettings
    from node.cluster.shard_role import ShardRole
    from node.cluster.tags import Peers
    from node.config.config import Config
    from node.follow.connection import Dial
    from node.network.background_jobs import BackgroundJobs

log = logging.getLogger("grapevine.follow")


class FollowManager:
    """One member's part in following, as follower and as source. It runs no job while neither is in use.

    Args:
        jobs: for links and feeds only, since they last and would take the room of commands.
        dial: connects to the source. peers: asks our own members.
        users: None in the simulator. unix_ms: the wall clock. work_us: processor time of this thread.

    Attributes:
        cluster_id: the simulator replaces it, since its clusters share one id.
        settings: the cluster's; None in the simulator.
    """

    def __init__(
        self,
        role: ShardRole,
        config: Config,
        refusals: WriteRefusals,
        jobs: BackgroundJobs,
        rng: Random,
        *,
        dial: Dial,
        peers: Peers,
        users: ClusterUsers | None,
        unix_ms: Callable[[], int],
        work_us: Callable[[], int],
    ) -> None:
        self.role, self.config, self.jobs, self.rng = role, config, jobs, rng
        self.dial, self.peers, self.users = dial, peers, users
        self.now_ms, self.unix_ms, self.work_us = role.service.now_ms, unix_ms, work_us
        self.settings: ClusterSettings | None = None
        self.feeds = Feeds(self)
        self.last_checkpoint = LastCheckpoint()
        self.cluster_id: Callable[[], str] = lambda: role.service.topology.cluster_id
        self._refusals = refusals
        self._follower: ShardFollower | None = None
        self._final = FollowStatus()
        self._generation = 0
        self._term: tuple[object, ...] = ()
        self._slots_seen: tuple[object, ...] = ()
        role.on_route = self.observe

    @property
    def serving(self) -> bool:
        return self.role.election.leads and self.role.has_lease and not self.role.engine.loading

    def note_checkpoint(self, words: Sequence[bytes]) -> None:
        """Takes a checkpoint of our own, of our primary, or from our log."""
        self.last_checkpoint.note(words, self.role.engine.keyspace.changes)

    def observe(self) -> None:
        """Acts on the present setting, role and slots. Links call it before every batch."""
        role, topology = self.role, self.role.topology
        setting, shard, replication = topology.follow, role.election.shard, role.replication
        if setting.generation != self._generation:
            self._generation = setting.generation
            self._refusals.note(Reason.FOLLOWING, _refusal(setting))
            log.info("follow mode: %s %s", setting.mode, ",".join(setting.seeds))
        elif setting.mode != "following":
            return
        has_own_data = not (replication.is_replica or replication.copy.is_loading)
        replication.data.note_source(setting.mode == "following")
        copies = (
            setting.mode == "following" and role.election.leads and has_own_data and replication.copy.is_whole
        )
        if copies and not role.engine.cluster:
            # Otherwise the first replica, such as a Redis, breaks the stream and restarts the copy.
            role.engine.effects.activate()
        term = (
            (setting.generation, shard.id, replication.history.id, role.engine.effects.breaks)
            if copies
            else ()
        )
        if term != self._term:
            self._term, self._slots_seen = term, ()
            self._restart(setting if copies else None)
        giving = topology.shards.get(shard.id, shard).giving
        seen = (topology.ranges_of(shard.id), giving, *role.routes.migrating)
        if self._follower is not None and seen != self._slots_seen:
            self._slots_seen = seen
            # The target of a migration gets no writes after the slots are held, and syncs them itself.
            leaving = from_words([*giving.split()[2:], *map(str, role.routes.migrating)])
            self._follower.set_slots(self._owned() & ~leaving)

    def _restart(self, setting: FollowSetting | None) -> None:
        if self._follower is not None:
            promoted = self.role.topology.follow.mode != "following"
            self._final = self._follower.status(self._owned()) if promoted else FollowStatus()
            self._follower.stop()
            self._follower = None
        if setting is not None:
            positions = self.last_checkpoint.positions(setting.since, self.role.engine.keyspace.changes)
            self._follower = ShardFollower(self, setting, positions)
            self._follower.start()

    def _owned(self) -> SlotSet:
        role = self.role
        return (
            from_ranges(role.topology.ranges_of(role.election.shard.id)) if role.engine.cluster else ALL_SLOTS
        )

    def status(self) -> FollowStatus:
        self.observe()
        role, keyspace = self.role, self.role.engine.keyspace
        setting = role.topology.follow
        idle = FollowStatus() if setting.mode == "following" else self._final
        return replace(
            idle if self._follower is None else self._follower.status(self._owned()),
            mode=setting.mode,
            generation=setting.generation,
            source=list(setting.seeds),
            writes_to=setting.writes_to,
            ticket="".join(setting.tickets[-1:]),
            user=setting.user,
            users=setting.users,
            accepted=list(setting.accepted),
            skip_types=list(setting.skip_types),
            shard=role.election.shard.id,
            primary=role.election.leads,
            keys=sum(map(keyspace.size, range(keyspace.shown_count))),
        )

    def info_fields(self) -> list[tuple[str, object]]:
        """For the section `cluster` of INFO. Followers read it (source_map.py)."""
        setting, follower, engine = shown_topology(self.role.service).follow, self._follower, self.role.engine
        keep_until_changed(self, self.role, self.role.election)
        self.role.shown_lease()  # `serving` follows from this, and from `loading`
        checked(getattr, engine, "loading")
        if setting.mode == "following" or follower is not None:
            do_not_keep()

        sources = (setting.source_id,) if follower is None else follower.lineage
        fields: list[tuple[str, object]] = [("grapevine_follow_mode", setting.mode)]
        if setting.mode != "none":
            fields.append(("grapevine_follow_writes_to", setting.writes_to))
        if setting.mode == "following":
            fields.append(("grapevine_follow_source", setting.seeds[0]))
        fields += [
            ("grapevine_follow_lineage", " ".join((self.cluster_id(), *sources)).strip()),
            ("grapevine_follow_serving", self.serving),
            ("grapevine_follow_databases", checked(getattr, engine.keyspace, "shown_count")),
            ("grapevine_follow_translates", True),
            ("grapevine_follow_tickets", len(setting.tickets)),
            ("grapevine_follow_needs_redis_7", checked(needs_redis_7, engine)),
            ("grapevine_follow_feeds", self.feeds.connected_count),
        ]
        if setting.mode == "following" and self.role.election.leads:
            status = FollowStatus() if follower is None else follower.status(self._owned())
            fields += [
                ("grapevine_follow_in_sync", status.in_sync),
                ("grapevine_follow_lag_bytes", status.lag_bytes),
                ("grapevine_follow_lag_ms", status.lag_ms),
                ("grapevine_follow_error", " ".join(status.error.split())),
            ]
        return fields


def _refusal(setting: FollowSetting) -> bytes | None:
    if setting.mode == "none":
        return None
    why = "follows another one" if setting.mode == "following" else "is fenced"
    return ErrorCause.WRITES_ELSEWHERE.told(f"{why}: write to {setting.writes_to}".encode())
