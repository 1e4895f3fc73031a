"""Checks the switch and the way back: for fences that leak, and sources that cannot follow."""

from __future__ import annotations

import secrets
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from client.call import Refused
from client.errors import Failed
from client.inspection.finding import Finding
from client.login import Login
from client.resp import ErrorReply
from deploy.following.fence import FENCE, REPLICAS, scripts_pass
from deploy.following.follower import read_progress
from deploy.following.side import Layout, for_each, used_databases

PROBE_S: Final = 0.05
WEAK_FENCE: Final = "weak-fence"
BRIDGE_HINT: Final = "--back --through BRIDGE (docs/start/migration.md)"
FENCED_SOURCE: Final = "fenced-source"
DEEP_PATHS: Final = "json-auto-create-deep-paths"


def weak_fence(old: Layout) -> list[Finding]:
    """The problem of a cluster before Redis 7: its members cannot be sealed (fence.py). No I/O."""
    if old.is_single or not scripts_pass(old):
        return []
    text = (
        f"scripts can write to {old.side} behind the fence, because it is a cluster before Redis 7. Such"
        " writes are lost: stop the clients that run scripts before the cutover"
    )
    return [Finding(text, name=WEAK_FENCE, blocks=True, only_switch=True)]


def fenced_source(old: Layout, writes_to: str) -> Finding:
    """The problem of a source that is already fenced for another cluster. No I/O."""
    text = (
        f"{old.side} is fenced, and {writes_to or 'another cluster'} may have taken over its writes. Follow"
        " that one instead, or both would take writes"
    )
    return Finding(text, name=FENCED_SOURCE, blocks=True, only_switch=True)


def needs_bridge(server: Layout, cluster: Layout) -> bool:
    """Whether this is a single server that can copy the cluster only through a bridge (bridge.py). No I/O."""
    numbers = (0, *used_databases(cluster, cluster.primaries[0]))
    return server.is_single and (len(cluster.primaries) > 1 or any(map(cluster.is_whole_database, numbers)))


def obstacle(old: Layout, new: Layout) -> str:
    """Why `old` cannot follow `new`; '' if it can. No I/O."""
    if old.is_grapevine:
        return ""
    if not old.is_single:
        return f"the cluster at {old.side} cannot follow another cluster"
    if needs_bridge(old, new):
        return f"{old.side} can replicate neither shards nor whole databases"
    # Redis deletes its data before it looks at the snapshot.
    if scripts_pass(old) and new.primaries[0].info.get("grapevine_follow_needs_redis_7") != "0":
        return f"{old.side} is older than Redis 7, and cannot load the streams or functions of {new.side}"
    return ""


async def config_of(side: Layout, name: str, at: int = 0) -> str | None:
    """A parameter of the node `side.nodes[at]`; None if the node lacks or hides it. Raises Failed."""
    match await side.side.pipeline(side.nodes[at].address, [("CONFIG", "GET", name)]):
        case [[_, bytes(value)]]:
            return value.decode(errors="surrogateescape")
    return None


async def check_switch_source(source: Layout) -> list[Finding]:
    """The findings that hold for any cluster. Raises Failed."""
    found = [*weak_fence(source), *await _not_writable(source)]
    if await _replicates_scripts(source):
        text = (
            f"{source.side} replicates scripts instead of their writes, so each EVAL would cost it a full"
            " sync. Set lua-replicate-commands yes there"
        )
        found.append(Finding(text, name="verbatim-scripts", blocks=True))
    if "yes" in await for_each(range(len(source.nodes)), partial(config_of, source, DEEP_PATHS)):
        text = (
            f"the JSON writes of {source.side} create missing parents, and those of Grapevine do not, so the"
            f" copy would differ. Let the application create them, and set {DEEP_PATHS} no there"
        )
        found.append(Finding(text, name="json-deep-paths", blocks=True))
    return found


async def check_switch_sides(source: Layout, cluster: Layout, *, way_back: bool) -> list[Finding]:
    """The findings for this cluster. `way_back`: the source will follow it later. Raises Failed."""
    found = []
    if source.side.login.password and not await _is_open(source) and await _is_open(cluster):
        text = f"{source.side} needs a password, and {cluster.side} would serve its data without one"
        found.append(Finding(f"{text}: set a password here first", name="open-target"))
    if source.side.tls is not None and cluster.side.tls is None:
        text = f"{source.side} is reached with TLS, and {cluster.side} without"
        found.append(Finding(text, name="plain-target"))
    if way_back and not source.is_grapevine and not obstacle(source, cluster):
        wanted = "no" if cluster.side.tls is None else "yes"
        if await config_of(source, "tls-replication") not in (None, wanted):
            text = f"a rollback needs tls-replication {wanted} at {source.side}"
            found.append(Finding(text, name="way-back-tls"))
        if await _has_sentinels(source):
            text = (
                f"Sentinels watch {source.side}, and would mistake the rollback link for a failure. Run"
                " SENTINEL REMOVE on each just before the cutover"
            )
            found.append(Finding(text, name="sentinels"))
    return found


async def _has_sentinels(source: Layout) -> bool:
    question = ("PUBSUB", "NUMSUB", "__sentinel__:hello")
    match await source.side.pipeline(source.primaries[0].address, [question]):
        case [[_, int(subscribers)]]:
            return subscribers > 0
    return False


async def is_fenced(server: Layout) -> bool:
    """Whether a switch has fenced this side, which is no Grapevine cluster. Raises Failed."""
    replicas = await config_of(server, REPLICAS) or ""
    return replicas.isdecimal() and int(replicas) >= FENCE


async def is_held(source: Layout) -> bool:
    """Whether its writes are paused, as a switch leaves a source that stops next. False in any doubt.

    A server tells that only to a writer. So a connection deletes an absent key, and has a name until then.
    """
    side, address = source.side, source.primaries[0].address
    name = f"grapevine-probe-{secrets.token_hex(8)}"

    async def write() -> None:
        with suppress(Refused):
            await side.pipeline(
                address, [("CLIENT", "SETNAME", name), ("DEL", name), ("CLIENT", "SETNAME", "")]
            )
        has_ended.set()

    has_ended = trio.Event()
    waits = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        with suppress(Refused):
            while not (waits or has_ended.is_set()):
                await trio.sleep(PROBE_S)
                waits = name.encode() in await _clients_of(source)
        nursery.cancel_scope.cancel()
    return waits


async def _clients_of(source: Layout) -> bytes:
    clients = await source.side.call(source.primaries[0].address, "CLIENT", "LIST", "TYPE", "normal")
    return clients if isinstance(clients, bytes) else b""


async def _not_writable(source: Layout) -> list[Finding]:
    """Warns if the source takes no writes. A copy still works, and the switch checks the state again."""
    if not source.is_grapevine:
        return [replace(fenced_source(source, ""), blocks=False)] if await is_fenced(source) else []
    newest = (await read_progress(source)).newest
    if newest.mode == "following":
        text = f"{source.side} follows {newest.writes_to}, so a cutover must finish there first"
        return [Finding(text, name="chain")]
    return [replace(fenced_source(source, newest.writes_to), blocks=False)] if newest.mode == "fenced" else []


async def _replicates_scripts(source: Layout) -> bool:
    if not scripts_pass(source):
        return False

    async def verbatim(at: int) -> bool:
        if (setting := await config_of(source, "lua-replicate-commands", at)) is not None:
            return setting == "no"
        # Redis 5 does not show the parameter. This call writes nothing, and fails if scripts are replicated.
        script = ("EVAL", "redis.set_repl(redis.REPL_ALL)", 0)
        (reply,) = await source.side.pipeline(source.nodes[at].address, [script])
        return isinstance(reply, ErrorReply) and "replication" in reply.text

    return any(await for_each(range(len(source.nodes)), verbatim))


async def _is_open(side: Layout) -> bool:
    stranger = replace(side.side, login=Login())
    try:
        replies = await stranger.pipeline(side.primaries[0].address, [*side.selecting(0), ("DBSIZE",)])
    except Failed:
        return False
    return not isinstance(replies[-1], ErrorReply)
