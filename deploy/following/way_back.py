"""After a switch, makes the old side follow the new one, so that a second switch can undo the first."""

from __future__ import annotations

import secrets
from dataclasses import replace
from random import Random
from typing import Final

import trio

from client.call import POLL_INTERVAL_S
from client.errors import Failed
from client.inspection.app_hosts import app_routers
from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, Views
from client.login import MEMBER_USER, WAY_BACK_PREFIX, Login
from client.resp import ErrorReply
from client.topology import Address
from deploy.following.actions import Core, Steps
from deploy.following.check import follows, histories
from deploy.following.fence import ClusterFence, ServerFence, scripts_pass
from deploy.following.follower import read_progress, start
from deploy.following.left_behind import foreign_type, require_loadable
from deploy.following.side import CHAIN_MAX, Layout, Side, pairs, primary_of, survey
from deploy.following.switch import run
from deploy.following.switch_checks import config_of, is_fenced, obstacle
from node.follow.wipe_guard import EMPTIED_FACTOR
from node.replication.way_back import user_for

CONNECT_S: Final = 20.0
LOGIN: Final = ("masteruser", "masterauth")
RULES: Final = ("reset", "on", "+ping", "+replconf", "+psync")


async def old_side(side: Side, cluster: Layout) -> Layout:
    """Surveys the side that may follow `cluster`. A replica stands for its primary. Raises Failed."""
    found = await survey(side, ascend=False)
    ours = {await _stable_address(cluster), *(node.address for node in cluster.nodes)}
    for _ in range(CHAIN_MAX):
        node = found.primaries[0]
        if node.cluster or node.role != "replica" or found.is_sealed or primary_of(node) in ours:
            break
        (above,) = (await side.observe([primary_of(node)])).values()
        if not isinstance(above, NodeView) or above.cluster:
            break
        found = await survey(replace(side, seeds=(above.address,)), ascend=False)
    return found


def replicates(server: Layout, new: Layout) -> bool:
    """Whether it is a single server that is a replica of `new`. No I/O."""
    return server.is_single and server.primaries[0].role == "replica" and histories(server) == histories(new)


async def is_cut_off(server: Layout) -> bool:
    """Whether it is a single server whose way back has no link. Raises Failed."""
    is_down = server.is_single and not server.primaries[0].link_up and not server.primaries[0].loading
    return is_down and (await config_of(server, "masteruser") or "").startswith(WAY_BACK_PREFIX)


async def require_latest(cluster: Layout, taker: Layout) -> None:
    """Raises Failed if another side, even `taker`, may have later writes than the cluster."""
    ours = (await read_progress(cluster)).newest
    is_copy = replicates(taker, cluster) or await follows(taker, cluster)
    was_interrupted = ours.mode == "fenced" and ours.writes_to == str(taker.side) and is_copy
    if ours.mode != "none" and not was_interrupted:
        raise Failed(f"{cluster.side} has no writes to hand over: it sends writers to {ours.writes_to}")


async def require_expendable(server: Layout, cluster: Layout) -> None:
    """Raises Failed if the server may have data that is not just an older state of the cluster's."""
    theirs, ours = server.primaries[0].keys, sum(node.keys for node in cluster.primaries)
    if ours * EMPTIED_FACTOR < theirs:
        why = f"this cluster has only {ours}, so it seems to have lost its data"
    elif theirs and not await is_fenced(server):
        why = "no cutover has fenced it"
    elif type_name := await foreign_type(server):
        why = f"those of type {type_name} are not in this cluster"
    else:
        return
    raise Failed(f"nothing was changed: {server.side} has {theirs} keys, and {why}. --replace discards them")


async def require_replicable(server: Layout, new: Layout) -> None:
    """Raises Failed if the server, which is no Grapevine cluster, cannot be a replica of `new`."""
    if why := obstacle(server, new):
        raise Failed(why)
    await require_loadable(server, new)


async def await_sync(server: Side, stop: trio.Event) -> None:
    """Waits until the server has loaded its copy. Raises Failed if it makes no progress, or at `stop`."""
    busy_at = trio.current_time()
    while not stop.is_set():
        (node,) = (await survey(server, ascend=False)).primaries
        if node.link_up:
            return
        busy_at = trio.current_time() if node.loading else busy_at
        if trio.current_time() - busy_at > CONNECT_S:
            raise Failed(f"{server} does not copy the data: see its log")
        await trio.sleep(POLL_INTERVAL_S)
    raise Failed("it was interrupted before the cutover")


async def open_way_back(old: Layout, new: Layout) -> list[str]:
    """Starts the replication, which replaces the data of `old`. Returns warnings. Raises Failed."""
    if old.is_grapevine:
        await start(old, new, replace=True)
        return []
    server = old.primaries[0].address
    await require_replicable(old, new)
    warnings = await _log_in(old, new)
    await old.side.call(server, "REPLICAOF", *await _stable_address(new))
    with trio.move_on_after(CONNECT_S):
        while True:
            (node,) = (await survey(replace(old.side, seeds=(server,)), ascend=False)).primaries
            if node.link_up or node.loading:
                return warnings
            await trio.sleep(POLL_INTERVAL_S)
    raise Failed(f"{server} has not connected within {CONNECT_S:.0f} s: see its log, and its tls-replication")


async def _is_open(cluster: Layout) -> bool:
    """Whether a replica needs no login. It must not get the members' password then."""
    stranger = replace(cluster.side, login=Login())
    try:
        reply = await stranger.call(
            cluster.primaries[0].address, "ACL", "DRYRUN", "default", "PSYNC", "?", -1
        )
    except Failed:
        return False
    return reply == b"OK"


async def _log_in(old: Layout, new: Layout) -> list[str]:
    """Gives the server a login that `new` accepts. Its own password stays if possible."""
    server, login = old.primaries[0].address, new.side.login
    user, password = [await config_of(old, name) for name in LOGIN]
    own = (
        user_for(new.primaries[0].info["master_replid"]),
        password or WAY_BACK_PREFIX + secrets.token_hex(32),
    )
    is_guarded = user is not None and new.is_grapevine and await _admits(new, *own)
    if is_guarded:
        wanted = own
    elif login.password and not (login.user == MEMBER_USER and await _is_open(new)):
        wanted = login.user, login.password
    elif password and user is not None:  # a user without a password accepts any, but only by name
        wanted = "default", password
    else:
        wanted = "", ""
    if user is None and wanted[0] not in ("", "default"):
        raise Failed(f"{server} has no masteruser, so it can only log in as the default user")
    for name, present, value in zip(LOGIN, (user, password), wanted, strict=True):
        if present not in (None, value):
            await old.side.call(server, "CONFIG", "SET", name, value)
    warnings = []
    if not is_guarded:
        warnings.append(
            f"{server} loses its data too if {new.side} restarts empty: run --release before that"
        )
    had_user = user and user not in ("default", wanted[0]) and not user.startswith(WAY_BACK_PREFIX)
    if password and (password != wanted[1] or had_user):
        warnings.append(
            f"the rollback link has changed masteruser or masterauth of {server}; --back copies a replica's"
        )
    return warnings


async def _admits(new: Layout, user: str, password: str) -> bool:
    """Creates the user of node/replication/way_back.py. False if our login may not."""
    await _delete_users(new)
    create = ("ACL", "SETUSER", user, *RULES, f">{password}")
    (reply,) = await new.side.pipeline(new.primaries[0].address, [create])
    return not isinstance(reply, ErrorReply)


async def _delete_users(cluster: Layout) -> None:
    address = cluster.primaries[0].address
    (names,) = await cluster.side.pipeline(address, [("ACL", "USERS")])
    for name in names if isinstance(names, list) else ():
        if isinstance(name, bytes) and name.startswith(WAY_BACK_PREFIX.encode()):
            await cluster.side.call(address, "ACL", "DELUSER", name.decode())


async def restore_login(server: Layout, cluster: Layout) -> None:
    """Ends the login of the way back. The server gets that of a replica, for its failovers. Raises Failed."""
    if server.is_grapevine:
        return
    for name in LOGIN:
        present = await config_of(server, name) or ""
        value = await config_of(server, name, at=1) if server.replicas else None
        if value is None:
            value = "" if present.startswith(WAY_BACK_PREFIX) else present
        if value != present:
            await server.side.call(server.primaries[0].address, "CONFIG", "SET", name, value)
    await run(Core(ServerFence(server, Random()).save()))
    await _delete_users(cluster)


async def _stable_address(new: Layout) -> Address:
    """The primary endpoint if there is one, because it survives a failover."""
    primary = new.primaries[0]
    of_apps = app_routers({primary.address: primary})  # their hosts may be switched off
    routers = [each for each in primary.routers if each not in of_apps]
    for address, router in (await new.side.observe(routers)).items():
        if not isinstance(router, str) and router.endpoints.primary:
            return Address(address.host, router.endpoints.primary)
    return primary.address


async def close_way_back(old: Layout, new: Layout) -> None:
    """Ends the replication. `old` keeps its data and goes on refusing writes. Raises Failed."""
    await run(Core(_release(old, str(new.side))))
    await restore_login(old, new)


def _release(old: Layout, writes_to: str) -> Steps[None]:
    if old.is_grapevine:
        yield from ClusterFence(old).close((), writes_to)
        return
    fence = ServerFence(old, Random())
    yield from fence.close((), writes_to, beside_others=True)
    yield from fence.seal() if scripts_pass(old) else fence.unseal()
    yield from fence.save()


def check_outside_replicas(members: Views, shards: int) -> list[Finding]:
    """A warning for each primary that would give slots away while a server outside the cluster copies it."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    primaries = [each for each in views if each.owned and each.role == "primary"]
    findings = []
    for primary in primaries if shards > len(primaries) else ():
        links = [
            pairs(primary.info.get(f"slave{at}", "")) for at in range(primary.number("connected_slaves"))
        ]
        servers = sum(each.get("port") != "0" for each in links)  # a following cluster announces no port
        if servers > sum(each.primary_id == primary.id for each in views):
            text = (
                f"{primary.address} has a replica outside the cluster, which copies only this shard and will"
                " lack the keys that move. If it is kept for a rollback, first run"
                " grapevine follow SOURCE --release"
            )
            findings.append(Finding(text, destroys=True))
    return findings
