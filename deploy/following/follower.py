"""Sends FOLLOW to a Grapevine cluster (docs/reference/following.md), and sums up the status of its
primaries.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import trio

from client.call import POLL_INTERVAL_S, Refused
from client.errors import Failed
from client.follow_status import FollowStatus, LinkStatus, parse_status
from client.inspection.discovery import HOW_TO_GET_A_CLUSTER
from client.resp import Reply
from client.topology import Address
from client.units import size
from deploy.following.side import Layout, for_each

RETRY_S: Final = 15.0  # long enough for a failover
SEEDS_MAX: Final = 8


@dataclass(frozen=True, slots=True)
class FollowProgress:
    """The status of each primary that answers. `whole`: they own all slots."""

    shards: dict[Address, FollowStatus]
    whole: bool

    @property
    def newest(self) -> FollowStatus:
        """The status with the cluster's current mode and source."""
        return max(self.shards.values(), key=lambda each: each.generation)

    @property
    def links(self) -> list[LinkStatus]:
        return [link for each in self.shards.values() for link in each.links]

    @property
    def in_sync(self) -> bool:
        return self.whole and all(each.in_sync for each in self.shards.values())

    @property
    def errors(self) -> list[str]:
        found = [each.error for each in self.shards.values()] + [link.error for link in self.links]
        return [text for text in dict.fromkeys(found) if text]

    def summary(self) -> str:
        """One line for a cluster that follows."""
        shards = self.shards.values()
        keys = sum(each.keys for each in shards)
        if self.in_sync:
            lag_ms = max(each.lag_ms for each in shards)
            lag = f"{sum(max(0, each.lag_bytes) for each in shards)} bytes"
            return f"in sync: {keys} keys, {lag}{f' and at most {lag_ms} ms' if lag_ms >= 0 else ''} behind"
        return "; ".join(self.errors) or (
            f"copying: {sum(each.slots_streaming for each in shards)} slots in sync,"
            f" {size(sum(link.sync_bytes for link in self.links))} received"
        )

    def losses(self) -> Iterator[str]:
        """For each shard, the writes that may be missing if following ends here."""
        for address, each in self.shards.items():
            if each.slots_unsynced:
                yield f"{address}: {each.slots_unsynced} slots have no complete copy"
            elif not each.complete_until_ms:
                yield f"{address}: the source's last writes may be missing; their time is unknown"
            else:
                seconds, ms = divmod(each.complete_until_ms, 1000)
                moment = f"{time.strftime('%F %T', time.gmtime(seconds))}.{ms:03d} UTC"
                known = f" (at least {each.lag_bytes} bytes)" if each.lag_bytes > 0 else ""
                yield f"{address}: writes after {moment} may be missing{known}"
        if not self.whole:
            yield "some primaries do not answer, so their losses are unknown"


def require_follow(cluster: Layout) -> None:
    """Raises Failed unless the side can follow."""
    if not cluster.is_grapevine:
        raise Failed(
            f"{cluster.side} cannot follow: that takes a Grapevine cluster or replication group whose nodes"
            f" all have the command FOLLOW. For a stand-alone node, use REPLICAOF. {HOW_TO_GET_A_CLUSTER}"
        )


async def read_progress(cluster: Layout) -> FollowProgress:
    """Asks each primary. Raises Failed if one does not answer."""
    require_follow(cluster)
    addresses = [node.address for node in cluster.primaries]
    replies = await for_each(addresses, lambda address: cluster.side.call(address, "FOLLOW", "STATUS"))
    return progress_of(cluster, replies)


def progress_of(cluster: Layout, replies: Sequence[Reply]) -> FollowProgress:
    """Reads the primaries' replies to FOLLOW STATUS. Raises Failed."""
    shards = {}
    for node, reply in zip(cluster.primaries, replies, strict=True):
        try:
            shards[node.address] = parse_status(reply if isinstance(reply, bytes) else b"")
        except ValueError as error:
            raise Failed(f"{node.address} sent an unreadable FOLLOW STATUS: {error}") from None
    return FollowProgress(shards, cluster.is_whole)


async def send_follow(cluster: Layout, *words: str) -> None:
    """Sends a FOLLOW subcommand, and repeats it until all nodes have applied it. Raises Failed."""
    require_follow(cluster)
    deadline = trio.current_time() + RETRY_S
    while True:
        try:
            await cluster.side.call(cluster.primaries[0].address, "FOLLOW", *words)
        except Refused as error:
            if "TRYAGAIN" not in str(error) or trio.current_time() > deadline:
                raise
            await trio.sleep(POLL_INTERVAL_S)
        else:
            return


async def start(
    cluster: Layout,
    source: Layout,
    *,
    replace: bool,
    users: bool = False,
    compress: str = "auto",
    accepted: Collection[str] = (),
    skip_types: Collection[str] = (),
) -> None:
    """Makes a cluster follow. It refuses writes from here on.

    Args:
        replace: its keys may be discarded.
        users: copy the source's ACL users too.
        compress: auto, yes or no.
        accepted: the names of the accepted problems, which will not stop the switch either.
        skip_types: the data types whose keys are left behind.
    Raises:
        Failed: the nodes refuse.
    """
    side = source.side
    seeds = list(dict.fromkeys([side.seeds[0], *(node.address for node in source.nodes)]))[:SEEDS_MAX]
    words = ["START", ",".join(map(str, seeds)), "COMPRESS", compress]
    if side.login.password:
        words += ["PASSWORD", side.login.password, *(["USER", side.login.user] if side.login.user else [])]
    if side.tls is not None:
        words += ["TLS", await trio.Path(side.ca_file).read_text() if side.ca_file else "SYSTEM"]

    if skip_types:
        words += ["SKIP-TYPES", ",".join(skip_types)]
    if accepted:
        words += ["ACCEPT", ",".join(sorted(accepted))]
    await send_follow(cluster, *words, *["USERS"] * users, *["REPLACE"] * replace)


async def promote(cluster: Layout) -> list[str]:
    """Makes a cluster take writes without asking its source. Returns what may be missing. Raises Failed."""
    followed = (await read_progress(cluster)).newest.mode == "following"
    await send_follow(cluster, "STOP", "FORCE")
    return list((await read_progress(cluster)).losses()) if followed else []
