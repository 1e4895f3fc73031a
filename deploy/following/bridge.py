"""Takes the writes from a cluster to one server, which can replicate neither shards nor whole databases.

    cluster --FOLLOW--> bridge (a replication group) --REPLICAOF--> server

Two ordinary switches then run in a row. No client knows the bridge, so it gets no write between them.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import trio

from client.errors import Failed
from client.login import Login
from client.tls import trusting
from deploy.following.actions import Core
from deploy.following.check import check
from deploy.following.fence import ClusterFence
from deploy.following.follower import read_progress
from deploy.following.sample import choose, differences
from deploy.following.side import Layout, Side
from deploy.following.switch import run, switch
from deploy.following.switch_core import Switched, SwitchOptions, Undecided
from deploy.following.way_back import require_latest
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import ca_file
from deploy.local.member_to_ask import running_member
from deploy.local.record import RecordError


def bridge_in(directory: Path) -> Side:
    """The bridge in a directory of `grapevine up`. Call it outside trio. Raises Failed."""
    try:
        ca = str(ca_file(directory)) if ca_file(directory).exists() else ""
        bridge = Side((), Login(password=read_password(directory)), trusting(ca) if ca else None, ca)
        with bridge.entered():
            return replace(bridge, seeds=(running_member(directory.absolute()),))
    except (RecordError, OSError, ValueError) as error:
        raise Failed(f"cannot use the bridge: {error}") from None


async def is_halfway(cluster: Layout, bridge: Layout) -> bool:
    """Whether an earlier command has ended between the two switches. Raises Failed."""
    ours, theirs = (await read_progress(cluster)).newest, (await read_progress(bridge)).newest
    return ours.mode == "fenced" and ours.writes_to == str(bridge.side) and theirs.mode != "following"


async def require_intact(cluster: Layout, bridge: Layout, sample_keys: int) -> None:
    """Raises Failed if the bridge has lost data since the first switch, as it does in a restart."""
    if found := await differences(cluster, bridge, await choose(cluster, sample_keys)):
        raise Failed(
            f"the bridge has lost this cluster's data ({found[0]}). Reopen this cluster with grapevine follow"
            " --promote --force, and begin again with an empty bridge"
        )


async def require_usable(cluster: Layout, bridge: Layout) -> None:
    """Raises Failed unless the bridge can copy the cluster, and take its writes."""
    if bridge.has_slots or not bridge.is_grapevine:
        raise Failed(f"the bridge {bridge.side} must be a Grapevine cluster with --cluster-mode disabled")
    await require_latest(cluster, bridge)
    findings = await check(bridge, cluster, replace=False, way_back=False, users=False)
    # No client sends its commands to the bridge.
    if problems := [each.text for each in findings if each.blocks and not each.name.startswith("command:")]:
        raise Failed(f"the bridge cannot copy this cluster: {'; '.join(problems)}")


async def switch_through(cluster: Layout, bridge: Layout, server: Side, options: SwitchOptions) -> Switched:
    """Makes `server` take the writes, and leaves the others fenced. Raises as SwitchCore does."""
    pause_ms, warnings = 0.0, tuple[str, ...]()
    if not await is_halfway(cluster, bridge):
        first = await switch(cluster.side, bridge.side, options)
        pause_ms, warnings = first.pause_ms, first.warnings
    halfway_s = trio.current_time()
    try:
        second = await switch(bridge.side, server, options)
    except Undecided:
        raise
    except Failed as error:
        raise Undecided(
            f"{cluster.side} refuses writes, and {server} has not taken them from the bridge ({error})."
            " Repeat the command, or reopen this cluster with: grapevine follow --promote --force"
        ) from None
    pause_ms += (trio.current_time() - halfway_s) * 1000
    try:
        await run(Core(ClusterFence(cluster).close((), str(server))))
    except Failed as error:
        warnings += (f"the refusals of {cluster.side} still name the bridge: {error}",)
    return replace(second, old=cluster, pause_ms=pause_ms, warnings=warnings + second.warnings)
