"""Schedules the cluster's automatic backups, on the primary of slot 0.

After a failover the new primary lists the existing backups first, so none is taken twice. It uses the same
protocol as `grapevine backup`, but the data stays on the primaries, or goes to `snapshot-target`.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.login import Login, log_in_as
from client.topology import Address
from foundation.slots import SLOT_COUNT
from node.backups.kept import take_inventory
from node.backups.local_backup import make_kept, send_to_all
from node.backups.offsite import Result, job_of, password_of, run_job
from node.backups.schedule import PREFIX, RETRY_S, expendable_in_store, wanted
from node.config.backup_parameters import parse_window
from node.config.config import Config
from node.engine.reports.kept import keep_until_changed
from node.network.endpoints import member_address

if TYPE_CHECKING:
    from node.cluster.member_node import ClusterNode

log = logging.getLogger("grapevine.backups")

RELIST_INTERVAL_S: Final = 600  # outside the window, after the backups could not be listed
PARAMETERS: Final = ("snapshot-retention-limit", "snapshot-window", "snapshot-target")


@dataclass(slots=True)
class _Watch:
    """What this node has learned since it took over the schedule, or since the target changed.

    Attributes:
        since_s, newest_s, list_s: Unix times of that event, the newest complete backup and the next listing.
        done: the name of the last backup that is known to exist.
    """

    target: str
    since_s: float
    newest_s: float = 0.0
    list_s: float = 0.0
    done: str = ""
    failed: bool = False


class Scheduler:
    """Takes the automatic backups when they are due. Start `run` as a task.

    Args:
        myself: returns this node's client address.
        cluster: returns this node as a cluster member, once it is one.
        is_replica: returns whether a stand-alone node is a replica.
        room_for: MemoryKeeper.room_for.
        now_s: Unix time.
    """

    def __init__(
        self,
        config: Config,
        myself: Callable[[], Address],
        cluster: Callable[[], ClusterNode | None],
        is_replica: Callable[[], bool],
        *,
        room_for: Callable[[int], AbstractAsyncContextManager[bool]] = lambda _size_bytes: nullcontext(True),
        now_s: Callable[[], float] = time.time,
    ) -> None:
        self._config = config
        self._myself = myself
        self._cluster = cluster
        self._is_replica = is_replica
        self._room_for = room_for
        self._now_s = now_s
        self._changed = trio.Event()
        self._watch: _Watch | None = None
        for name in PARAMETERS:
            config.on_change(name, lambda _: self._changed.set(), now=False)

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """The INFO fields of the scheduling node. Without a backup, the age counts from the schedule's
        start."""
        if (watch := self._watch) is None:
            keep_until_changed(self)
        elif self._decides():
            yield "grapevine_backup_last_time", int(watch.newest_s)
            yield (
                "grapevine_backup_age_seconds",
                max(0, int(self._now_s() - (watch.newest_s or watch.since_s))),
            )
            yield "grapevine_backup_last_status", "err" if watch.failed else "ok"
            yield "grapevine_backup_place", "store" if self._config.text("snapshot-target") else "nodes"

    async def run(self) -> None:
        """Calls `tick` once a minute while automatic backups are on, until cancelled."""
        while True:
            self._changed = trio.Event()
            await self.tick()
            with trio.move_on_after(
                RETRY_S if self._config.integer("snapshot-retention-limit") else math.inf
            ):
                await self._changed.wait()

    async def tick(self) -> None:
        """Takes the backup that is due, or lists the backups if their age is not known."""
        config, now_s = self._config, self._now_s()
        keep, target = config.integer("snapshot-retention-limit"), config.text("snapshot-target")
        if not keep or not self._decides():
            self._watch = None
            return
        if self._watch is None or self._watch.target != target:
            self._watch = _Watch(target, now_s)
        watch = self._watch
        name = wanted(parse_window(config.text("snapshot-window")), keep, (watch.done,), int(now_s)) or ""
        if not name and now_s < watch.list_s:
            return
        if target:
            cluster = self._cluster()
            cluster_id = cluster.service.cluster_id if cluster else ""
            job = job_of(config, cluster_id, name, self._primaries())
            async with self._room_for(job.memory_bytes) as has_room:
                lack = f"the backup process needs {job.memory_bytes >> 20} MB: raise the node's memory limit"
                result = await run_job(job) if has_room else Result(error=lack)
        else:
            result = await self._keep_on_nodes(name)
        for note in result.notes:
            log.info("%s", note)
        for warning in result.warnings:
            log.warning("%s", warning)
        if result.newest_ms is not None:
            watch.newest_s = result.newest_ms / 1000
        watch.list_s = now_s + RELIST_INTERVAL_S if result.newest_ms is None else math.inf
        watch.failed = bool(result.error)
        if not result.error:
            watch.done = name or watch.done
        elif name:
            log.error(
                "backup %s: %s; tried again in %d s, while the window lasts", name, result.error, RETRY_S
            )
        else:
            log.error("automatic backups will fail: %s", result.error)

    async def _keep_on_nodes(self, name: str) -> Result:
        """Takes the backup of this name, unless a node has it or the name is ''."""
        log_in_as(Login(self._config.text("masteruser"), password_of(self._config)))
        found = (await take_inventory(self._nodes())).backups
        whole = {each: kept.manifest.time_ms for each, kept in found.items() if not kept.missing}
        result = Result(max(whole.values(), default=0))
        if name and name not in found:
            try:
                manifest = await make_kept(self._primaries(), name)
            except Failed as error:
                result.error = str(error)
            else:
                result.newest_ms = whole[name] = manifest.time_ms
                result.notes.append(f"backup {name}: {manifest.keys} keys, {manifest.bytes} bytes")
        elif name and name not in whole:  # the other parts stay, because the missing one may come back
            result.error = f"a part is missing: start its node, or send BACKUP DROP {name} to every node"
        if name in whole:  # former primaries have parts too, and take no new backup that would replace them
            names = {each for each in (*found, name) if each.startswith(PREFIX)}
            keep = self._config.integer("snapshot-retention-limit")
            for old in expendable_in_store(keep, names, names & whole.keys(), ()):
                if old in found:
                    await send_to_all(found[old].holders, "BACKUP", "DROP", old)
        return result

    def _decides(self) -> bool:
        cluster = self._cluster()
        if cluster is None:
            return not self._is_replica()
        role = cluster.shard_role
        return role.election.leads and role.topology.slot_owner(0) == role.election.shard.id

    def _nodes(self) -> dict[Address, str]:
        cluster = self._cluster()
        if cluster is None:
            return {self._myself(): ""}
        members = cluster.topology.members.values()
        return {member_address(each): each.id for each in members if each.kind == "node" and each.usable}

    def _primaries(self) -> list[Address]:
        cluster = self._cluster()
        if cluster is None:
            return [self._myself()]
        topology = cluster.topology
        owners = dict.fromkeys(topology.slot_owner(slot) for slot in range(SLOT_COUNT))
        found = [topology.primary_of(shard_id) for shard_id in owners if shard_id]
        return [member_address(each) for each in found if each is not None]
