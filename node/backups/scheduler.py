"""Schedules the cluster's automatic backups, on the primary of slot 0.

After a failover the new primary lists the existing backups first, so none is taken twice. It uses the same
protocol as `grapevine backup`, but the data stays on the primaries, or goes to `snapshot-target`.
"""

from __future__ import annotations

import logging
import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.login import Login, log_in_as
from client.topology import Address
from gossip.slots import SLOT_COUNT
from node.backups.local_backup import make_kept
from node.backups.manifest import BadManifest, parse_manifest
from node.backups.offsite import Result, job_of, password_of, run_job
from node.backups.schedule import RETRY_S, wanted
from node.cluster.endpoints import member_address
from node.config.backup_parameters import parse_window
from node.config.config import Config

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
        if (watch := self._watch) is not None and self._decides():
            yield "grapevine_backup_last_time", int(watch.newest_s)
            yield (
                "grapevine_backup_age_seconds",
                max(0, int(self._now_s() - (watch.newest_s or watch.since_s))),
            )
            yield "grapevine_backup_last_status", "err" if watch.failed else "ok"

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
        found = await self._kept()
        result = Result(max(found.values(), default=0))
        if name and name not in found:
            try:
                manifest = await make_kept(self._primaries(), name)
            except Failed as error:
                result.error = str(error)
            else:
                result.newest_ms = manifest.time_ms
                result.notes.append(f"backup {name}: {manifest.keys} keys, {manifest.bytes} bytes")
        elif name and not found[name]:  # the other parts stay, because the missing one may come back
            result.error = f"a part is missing: start its node, or send BACKUP DROP {name} to every node"
        return result

    def _decides(self) -> bool:
        cluster = self._cluster()
        if cluster is None:
            return not self._is_replica()
        role = cluster.shard_role
        return role.election.leads and role.topology.slot_owner(0) == role.election.shard.id

    def _members(self) -> list[Address]:
        cluster = self._cluster()
        if cluster is None:
            return [self._myself()]
        members = cluster.topology.members.values()
        return [member_address(each) for each in members if each.kind == "node" and each.usable]

    def _primaries(self) -> list[Address]:
        cluster = self._cluster()
        if cluster is None:
            return [self._myself()]
        topology = cluster.topology
        owners = dict.fromkeys(topology.slot_owner(slot) for slot in range(SLOT_COUNT))
        found = [topology.primary_of(shard_id) for shard_id in owners if shard_id]
        return [member_address(each) for each in found if each is not None]

    async def _kept(self) -> dict[str, int]:
        """The backups on the nodes by name, with their Unix time in ms; 0 if a part is missing."""
        manifests: defaultdict[str, list[bytes]] = defaultdict(list)

        async def ask(address: Address) -> None:
            try:
                reply = await call(address, "BACKUP", "LIST")
            except NoAnswer as error:
                log.info("not asked for its backups: %s", error)
                return
            if isinstance(reply, list):
                for name, text in zip(reply[::2], reply[1::2], strict=False):
                    if isinstance(name, bytes) and isinstance(text, bytes):
                        manifests[name.decode()].append(text)

        async with trio.open_nursery() as nursery:
            for address in self._members():
                nursery.start_soon(ask, address)
        return {name: _time_if_whole(texts) for name, texts in manifests.items()}


def _time_if_whole(texts: list[bytes]) -> int:
    """The backup's Unix time in ms, or 0 if a part is missing. `texts`: its manifest from each node."""
    try:
        manifest = parse_manifest(texts[0])
    except BadManifest:
        return 0
    return manifest.time_ms if texts.count(texts[0]) >= len(manifest.shards) else 0
