"""Finds out what would not work if a cluster followed a source. It changes nothing on either side."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterator, Mapping
from typing import Final

from client.inspection.databases import layout_of
from client.inspection.finding import Finding
from client.inspection.node_view import NodeView
from client.resp import ErrorReply
from client.units import size
from deploy.following.acceptance import accepting, listed, named
from deploy.following.fence import REPLICAS
from deploy.following.follower import read_progress, require_follow
from deploy.following.footprint import Footprint, measure, reported_bytes
from deploy.following.parity_checks import check_parity, evictions, evicts_more
from deploy.following.passwords import differing_passwords
from deploy.following.settings import settings_left_behind
from deploy.following.side import Layout, databases
from deploy.following.switch_checks import (
    BRIDGE_HINT,
    check_switch_sides,
    check_switch_source,
    config_of,
    needs_bridge,
    obstacle,
)
from deploy.following.traffic import Traffic, read_traffic, used_commands
from deploy.following.users import extra_users, user_findings
from foundation.slots import SLOT_COUNT
from node.commands import commands_by_name
from node.engine.structures.foreign_types import is_command_of
from node.engine.structures.whole_databases import home_of

TESTED_MAJORS: Final = {"Redis": ("5", "6", "7", "8"), "Valkey": ("8", "9")}
BACKLOG_S: Final = 10  # the shortest break of the link that the source's backlog should cover
COPY_FACTOR_MAX: Final = 1.25  # of maxmemory; a link halts there
# FOLLOW START refuses these problems, whatever the operator accepts.
REFUSED_BY_NODES: Final = frozenset({"proxy", "loop", "databases", "keys"})
# Operators and the servers themselves send these; applications do not miss them.
OPERATORS_COMMANDS: Final = (
    "cluster|",
    "module|",
    "debug",
    "replconf",
    "restore-asking",
    "trimslots",
    "sflush",
    "pfdebug",
    "pfselftest",
    "relay",
    "invalidated",
    "ft._shard",
)
COPIED_MODULES: Final = frozenset({b"lua", b"json", b"ReJSON", b"vectorset"})


def product(node: NodeView) -> tuple[str, str]:
    """The name and version of a server."""
    if node.version:
        return "Grapevine", node.version
    if "valkey_version" in node.info:
        return "Valkey", node.info["valkey_version"]
    return "Redis", node.info.get("redis_version", "of unknown version")


async def check_source(
    source: Layout, cluster: Layout | None, *, users: bool, skip_types: Collection[str]
) -> list[Finding]:
    """The findings that no shape or setting of the cluster would mend. Arguments and errors: see `check`.

    Args:
        cluster: None for a future one of this program's version.
    """
    source.require_whole()
    if _is_proxy(source):
        return [
            Finding(
                f"{source.side} reports no replication state: name a server, not a proxy",
                name="proxy",
                blocks=True,
            )
        ]
    found = [each async for each in _access(source)]
    found += [each async for each in _commands(cluster, source, skip_types)]
    found += [*await check_switch_source(source), *_backlogs(source)]
    if users:
        found += await user_findings(cluster, source, source.side.login.user, copied=False)
    for name, version in sorted(set(map(product, source.nodes))):
        if name in TESTED_MAJORS and version.partition(".")[0] not in TESTED_MAJORS[name]:
            found.append(Finding(f"{name} {version} has not been tested as a source", name="version"))
    return found


def _is_proxy(source: Layout) -> bool:
    return not all("master_replid" in node.info for node in source.primaries)


async def check(
    cluster: Layout,
    source: Layout,
    *,
    replace: bool,
    way_back: bool = True,
    users: bool = True,
    skip_types: Collection[str] = (),
    traffic: Traffic | None = None,
    footprints: Mapping[int, Footprint] | None = None,
) -> list[Finding]:
    """All findings, blocking ones first.

    Args:
        replace: the cluster's keys may be discarded.
        way_back: warn if the source could not follow the cluster after the switch.
        users: ACL users will be copied. skip_types: the data types whose keys will be left behind.
        traffic, footprints: of the source, if the caller has them already.
    Raises:
        Failed: the sides are not two distinct clusters that answer, so nothing else can be checked.
    """
    require_follow(cluster)
    cluster.require_whole()
    found = await check_source(source, cluster, users=users, skip_types=skip_types)
    if _is_proxy(source):
        return found
    if await follows(source, cluster):
        return [
            Finding(
                f"{source.side} follows this cluster: two clusters cannot follow each other",
                name="loop",
                blocks=True,
            )
        ]
    if histories(cluster) & histories(source):
        return [
            Finding(
                f"{source.side} is this cluster or its replica: a cluster cannot follow itself",
                name="loop",
                blocks=True,
            )
        ]
    if any(node.data_bytes_max for node in cluster.primaries):
        found += _capacity(cluster, source, footprints or await measure(source))
    found += _databases(cluster, source)
    found += await check_parity(source, cluster, traffic or await read_traffic(source))
    found += await check_switch_sides(source, cluster, way_back=way_back)
    found += await settings_left_behind(source, cluster)
    found += await differing_passwords(source, cluster)
    if users:
        found += await extra_users(cluster, source)
    keys = sum(node.keys for node in cluster.primaries)
    if keys and not replace and not await follows(cluster, source):
        found.append(
            Finding(
                f"{cluster.side} has {keys} keys, which following would replace", name="keys", blocks=True
            )
        )
    why = "it would delete the keys that are left behind" if skip_types else obstacle(source, cluster)
    if way_back and why and (skip_types or not needs_bridge(source, cluster)):
        found.append(Finding(f"there will be no rollback: {why}", name="way-back"))
    return sorted(found, key=lambda each: not each.blocks)


async def before_switch(old: Layout, new: Layout) -> list[Finding]:
    """What would break an application if `new` took the writes now. Raises Failed.

    Problems that were accepted when the copy began come back as warnings.
    """
    if needs_bridge(new, old):
        return [Finding(f"{obstacle(new, old)}: use {BRIDGE_HINT}", name="bridge", blocks=True)]
    if not new.is_grapevine:
        return []
    options = (await read_progress(new)).newest
    found = [*evictions(old, new), *await differing_passwords(old, new)]
    if not old.is_grapevine:
        found += [each async for each in _commands(new, old, options.skip_types)]
    if options.users:
        found += await user_findings(new, old, options.user or old.side.login.user, copied=True)
    return accepting(found, options.accepted)


def histories(side: Layout) -> set[str]:
    """The replication ids of its primaries."""
    return {node.info.get("master_replid", "") for node in side.primaries}


async def follows(one: Layout, other: Layout) -> bool:
    """Whether `one` is a Grapevine cluster that follows `other`."""
    if not one.is_grapevine:
        return False
    progress = await read_progress(one)
    addresses = {str(each) for each in (*other.side.seeds, *(node.address for node in other.nodes))}
    return progress.newest.mode == "following" and (
        not addresses.isdisjoint(progress.newest.source)
        or any(link.replid in histories(other) for link in progress.links)
    )


def _databases(cluster: Layout, source: Layout) -> Iterator[Finding]:
    """What the nodes' own probe refuses (node/follow/control.py)."""
    ours, theirs = cluster.primaries[0], source.primaries[0]
    count = ours.number("grapevine_follow_databases") or 1
    if cluster.has_slots and source.has_slots and theirs.info.get("grapevine_databases_setting"):
        if (last := max(layout_of(theirs).spread, default=0)) >= count:
            yield Finding(
                f"the source spreads database {last}: raise spread-databases-limit here",
                name="databases",
                blocks=True,
            )
        return  # the cluster copies that setting
    for number in sorted({number for node in source.primaries for number in databases(node)}):
        if not cluster.is_whole_database(number):
            if number >= count:
                text = f"the source has keys in database {number}, which {cluster.side} lacks"
                yield Finding(f"{text}: raise the parameter databases", name="databases", blocks=True)
        elif source.has_slots:
            yield Finding(
                f"{source.side}: {layout_of(ours).cannot_take(number)}", name="databases", blocks=True
            )


def _capacity(cluster: Layout, source: Layout, footprints: Mapping[int, Footprint]) -> Iterator[Finding]:
    their_bytes = sum(map(reported_bytes, source.primaries))
    is_whole = source.is_whole_database if source.has_slots else cluster.is_whole_database
    wholes = {number: each.whole_bytes for number, each in footprints.items() if is_whole(number)}
    spread_bytes = sum(each.spread_bytes for number, each in footprints.items() if number not in wholes)
    for node in cluster.primaries:
        part = sum(last - first + 1 for first, last in node.owned) / SLOT_COUNT
        here = (number for number in wholes for first, last in node.owned if first <= home_of(number) <= last)
        need_bytes = spread_bytes * part + sum(wholes[number] for number in here)
        if 0 < (room_bytes := node.room_for(source.primaries[0])) < need_bytes:
            limit = "maxmemory plus its disk" if "tiering_state" in node.info else "maxmemory"
            # An estimate that is slightly too large must not stop the copy. The switch has the real figure.
            is_certain = their_bytes * part > room_bytes or need_bytes > COPY_FACTOR_MAX * room_bytes
            yield Finding(
                f"{node.address} would get about {size(need_bytes)}, and its {limit} is"
                f" {size(node.data_bytes_max)}: raise it, or add shards",
                name="memory",
                blocks=is_certain or evicts_more(source, node),
                only_switch=not is_certain,
            )


def _backlogs(source: Layout) -> Iterator[Finding]:
    for node in source.primaries:
        input_bytes_per_s = float(node.info.get("instantaneous_input_kbps", 0)) * 1024
        if 0 < node.number("repl_backlog_size") < BACKLOG_S * input_bytes_per_s:
            yield Finding(
                f"the backlog of {node.address} holds less than {BACKLOG_S} s of its traffic, so a short"
                " break costs a full sync: raise its repl-backlog-size",
                name="backlog",
            )


async def _access(source: Layout) -> AsyncIterator[Finding]:
    side = source.side
    # PSYNC without arguments starts no sync, and its error shows whether the command exists.
    psync, allowed, replconf, modules = await side.pipeline(
        source.primaries[0].address,
        [
            ("PSYNC",),
            ("ACL", "DRYRUN", side.login.user or "default", "PSYNC", "?", -1),
            ("REPLCONF", "capa", "eof"),
            ("MODULE", "LIST"),
        ],
    )
    if (
        not (isinstance(psync, ErrorReply) and "wrong number" in psync.text)
        or (isinstance(allowed, bytes) and allowed != b"OK")
        or isinstance(replconf, ErrorReply)
    ):
        yield Finding(
            f"{side} refuses PSYNC or REPLCONF: allow them for this user. Proxies and most hosted services"
            " cannot be followed (docs/start/migration.md)",
            name="psync",
            blocks=True,
        )
    # Redis's `bf` has the name of Valkey's, but other types.
    copied = COPIED_MODULES | ({b"bf"} if product(source.primaries[0])[0] != "Redis" else set())
    for module in modules if isinstance(modules, list) else ():
        match module:
            case [b"name", b"search", *_]:
                if not source.primaries[0].version:
                    yield Finding(
                        "the source's search indexes are not copied: create them again", name="search"
                    )
            case [b"name", bytes(name), *_] if name not in copied:
                text = name.decode(errors="replace")
                yield Finding(
                    f"the source has the module {text}: a key of a type that Grapevine lacks would stop"
                    " the copy, unless --skip-types names it",
                    name=named("module", text),
                )
    if not source.is_grapevine and await config_of(source, REPLICAS) is None:  # hosted services hide CONFIG
        yield Finding(f"{side} refuses CONFIG: you must stop its writers before the cutover", name="config")


async def _lacking(cluster: Layout | None, names: list[str]) -> list[str]:
    if cluster is None:
        known = {each.name for spec in commands_by_name().values() for each in (spec, *spec.subcommands)}
        return [name for name in names if name not in known]
    rows = await cluster.side.pipeline(cluster.primaries[0].address, [("COMMAND", "INFO", n) for n in names])
    return [name for name, row in zip(names, rows, strict=True) if row == [None]]


async def _commands(
    cluster: Layout | None, source: Layout, skip_types: Collection[str]
) -> AsyncIterator[Finding]:
    if cluster is None and source.is_grapevine:  # only a running member has all of its commands
        return
    used = await used_commands(source)
    names = sorted(name for name in used if not name.startswith(OPERATORS_COMMANDS))
    for name in await _lacking(cluster, names):
        yield Finding(
            f"the source's clients use a command that Grapevine lacks: {listed([name])}",
            name=named("command", name.replace("|", "-")),
            blocks=not is_command_of(name, skip_types),
        )
    if "vadd" in used and any(_loses_vadd(node) for node in source.primaries):
        yield Finding(
            "this version of Redis does not replicate a VADD that replaces an element, so the copy keeps the"
            " old vector. Send VREM before such a VADD until the cutover",
            name="vadd",
        )


def _loses_vadd(node: NodeView) -> bool:
    """Whether the server has the VADD bug seen in Redis 8.8.0. No later version is known to fix it."""
    name, version = product(node)
    return name == "Redis" and [int(part) for part in version.split(".")[:2] if part.isdecimal()] >= [8, 8]
