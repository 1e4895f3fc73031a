"""Finds out what would not work if a cluster followed a source. It changes nothing on either side."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterator
from typing import Final

from client.inspection.node_view import NodeView
from client.resp import ErrorReply
from client.topology import parse_info
from deploy.following.fence import REPLICAS
from deploy.following.findings import Finding, accepting, named
from deploy.following.follower import read_progress, require_follow
from deploy.following.hazards import config_of, hazards, obstacle
from deploy.following.side import Layout, databases, for_each, pairs
from deploy.following.users import extra_users, user_findings
from gossip.slots import SLOT_COUNT
from node.engine.structures.foreign_types import is_command_of

TESTED_MAJORS: Final = {"Redis": ("5", "6", "7", "8"), "Valkey": ("8", "9")}
BACKLOG_S: Final = 10  # the shortest break of the link that the source's backlog should cover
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
)
COPIED_MODULES: Final = frozenset({b"lua", b"json", b"ReJSON", b"vectorset"})
TWO_KEY_WRITES: Final = frozenset({
    "rename", "renamenx", "copy", "smove", "lmove", "blmove", "rpoplpush", "brpoplpush", "bitop", "pfmerge",
    "sunionstore", "sinterstore", "sdiffstore", "zunionstore", "zinterstore", "zdiffstore", "zrangestore",
    "geosearchstore",
})  # fmt: skip


def product(node: NodeView) -> tuple[str, str]:
    """The name and version of a server."""
    if node.version:
        return "Grapevine", node.version
    if "valkey_version" in node.info:
        return "Valkey", node.info["valkey_version"]
    return "Redis", node.info.get("redis_version", "of unknown version")


async def check(
    cluster: Layout,
    source: Layout,
    *,
    replace: bool,
    way_back: bool = True,
    users: bool = True,
    skip_types: Collection[str] = (),
) -> list[Finding]:
    """All findings, blocking ones first.

    Args:
        replace: the cluster's keys may be discarded.
        way_back: warn if the source could not follow the cluster after the switch.
        users: ACL users will be copied. skip_types: the data types whose keys will be left behind.
    Raises:
        Failed: the sides are not two distinct clusters that answer, so nothing else can be checked.
    """
    require_follow(cluster)
    cluster.require_whole()
    source.require_whole()
    if not all("master_replid" in node.info for node in source.primaries):
        return [Finding("proxy", f"{source.side} reports no replication state: name a server, not a proxy")]
    if await follows(source, cluster):
        return [Finding("loop", f"{source.side} follows this cluster: two clusters cannot follow each other")]
    if histories(cluster) & histories(source):
        return [
            Finding("loop", f"{source.side} is this cluster or its replica: a cluster cannot follow itself")
        ]
    found = [*_capacity(cluster, source)]
    found += [each async for each in _access(source)]
    found += [each async for each in _commands(cluster, source, skip_types)]
    found += await hazards(source, cluster, way_back=way_back)
    if users:
        found += await user_findings(cluster, source, source.side.login.user, copied=False)
        found += await extra_users(cluster, source)
    last = max((number for node in source.primaries for number in databases(node)), default=0)
    if last and not source.primaries[0].info.get(
        "grapevine_databases_setting"
    ):  # the cluster would copy that
        (selected,) = await cluster.side.pipeline(cluster.primaries[0].address, [("SELECT", last)])
        if isinstance(selected, ErrorReply):
            text = f"the source has keys in database {last}, which {cluster.side} lacks"
            found.append(
                Finding(
                    "databases",
                    f"{text}: add it to spread-databases, or raise databases in a replication group",
                )
            )
    keys = sum(node.keys for node in cluster.primaries)
    if keys and not replace and not await follows(cluster, source):
        found.append(Finding("keys", f"{cluster.side} has {keys} keys, which following would replace"))
    for name, version in sorted(set(map(product, source.nodes))):
        if name in TESTED_MAJORS and version.partition(".")[0] not in TESTED_MAJORS[name]:
            found.append(
                Finding("version", f"{name} {version} has not been tested as a source", blocks=False)
            )
    why = "it would delete the keys that are left behind" if skip_types else obstacle(source, cluster)
    if way_back and why:
        found.append(Finding("way-back", f"there will be no way back: {why}", blocks=False))
    return sorted(found, key=lambda each: not each.blocks)


async def before_switch(old: Layout, new: Layout) -> list[Finding]:
    """What would break an application if `new` took the writes now. Raises Failed.

    Problems that were accepted when the copy began come back as warnings.
    """
    if not new.is_grapevine:
        return []
    progress = await read_progress(new)
    options, found = progress.newest, list[Finding]()
    if not old.is_grapevine:
        found += [each async for each in _commands(new, old, options.skip_types)]
    # A node of 0.5.0 does not report its options, only the failure.
    if options.users or any(text.startswith("user") for text in progress.errors):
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


def _capacity(cluster: Layout, source: Layout) -> Iterator[Finding]:
    data_bytes = sum(
        sum(map(node.number, ("used_memory_dataset", "tiering_stored_bytes", "compression_saved_bytes")))
        or node.data_bytes
        for node in source.primaries
    )
    for node in cluster.primaries:
        share_bytes = data_bytes * sum(last - first + 1 for first, last in node.owned) // SLOT_COUNT
        if 0 < node.room_for(source.primaries[0]) < share_bytes:
            limit = "maxmemory plus its disk" if "tiering_state" in node.info else "maxmemory"
            yield Finding(
                "memory",
                f"{node.address} would get about {share_bytes / 1e6:.0f} MB, and its {limit} is"
                f" {node.data_bytes_max / 1e6:.0f} MB: raise it, or add shards",
            )
    ours, theirs = cluster.primaries[0], source.primaries[0]
    policy = ours.info.get("maxmemory_policy")
    if theirs.info.get("maxmemory_policy") == "noeviction" != policy:
        yield Finding(
            "eviction", f"the source never evicts keys, and maxmemory-policy here is {policy}", blocks=False
        )
    for node in source.primaries:
        input_bytes_per_s = float(node.info.get("instantaneous_input_kbps", 0)) * 1024
        if 0 < node.number("repl_backlog_size") < BACKLOG_S * input_bytes_per_s:
            yield Finding(
                "backlog",
                f"the backlog of {node.address} holds less than {BACKLOG_S} s of its traffic, so a short"
                " break costs a full sync: raise its repl-backlog-size",
                blocks=False,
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
            "psync",
            f"{side} refuses PSYNC or REPLCONF: allow them for this user. Proxies and most hosted services"
            " cannot be followed (docs/start/migration.md)",
        )
    # Redis's `bf` has the name of Valkey's, but other types.
    copied = COPIED_MODULES | ({b"bf"} if product(source.primaries[0])[0] != "Redis" else set())
    for module in modules if isinstance(modules, list) else ():
        match module:
            case [b"name", b"search", *_]:
                if not source.primaries[0].version:
                    yield Finding(
                        "search", "the source's search indexes are not copied: create them again", False
                    )
            case [b"name", b"ReJSON", *_] if product(source.primaries[0])[0] == "Redis":
                yield Finding(
                    "json",
                    "the source has RedisJSON: a few JSON writes have another effect here, such as JSON.SET"
                    " on a key with a TTL (docs/use/json.md). Pause such writes until the switch",
                    blocks=False,
                )
            case [b"name", bytes(name), *_] if name not in copied:
                text = name.decode(errors="replace")
                yield Finding(
                    named("module", text),
                    f"the source has the module {text}: a key of a type that Grapevine lacks would stop"
                    " the copy, unless --skip-types names it",
                    False,
                )
    if not source.is_grapevine and await config_of(source, REPLICAS) is None:  # hosted services hide CONFIG
        yield Finding(
            "config", f"{side} refuses CONFIG: you must stop its writers before the switch", blocks=False
        )


async def _commands(cluster: Layout, source: Layout, skip_types: Collection[str]) -> AsyncIterator[Finding]:
    async def used_on(node: NodeView) -> set[str]:
        stats = parse_info(await source.side.call(node.address, "INFO", "commandstats"), node.address)
        return {
            name.removeprefix("cmdstat_").lower()
            for name in stats
            if pairs(stats[name]).get("calls", "0") != "0"
        }

    used = set[str]().union(*await for_each(source.nodes, used_on))
    names = sorted(name for name in used if not name.startswith(OPERATORS_COMMANDS))
    rows = await cluster.side.pipeline(cluster.primaries[0].address, [("COMMAND", "INFO", n) for n in names])
    for name in (name for name, row in zip(names, rows, strict=True) if row == [None]):
        yield Finding(
            named("command", name.replace("|", "-")),
            f"the source's clients use a command that Grapevine lacks: {_listed([name])}",
            blocks=not is_command_of(name, skip_types),
        )
    if "vadd" in used and any(_loses_vadd(node) for node in source.primaries):
        yield Finding(
            "vadd",
            "this version of Redis does not replicate a VADD that replaces an element, so the copy keeps the"
            " old vector. Send VREM before such a VADD until the switch",
            blocks=False,
        )
    unsharded = source.is_single or source.primaries[0].plain
    if unsharded and len(cluster.primaries) > 1 and (crossing := sorted(used & TWO_KEY_WRITES)):
        yield Finding(
            "cross-shard",
            f"the source's clients use {_listed(crossing)}: with keys in different shards, each call costs a"
            " full sync, and fails after the switch. Use hash tags, or a replication group",
            blocks=False,
        )


def _loses_vadd(node: NodeView) -> bool:
    """Whether the server has the VADD bug seen in Redis 8.8.0. No later version is known to fix it."""
    name, version = product(node)
    return name == "Redis" and [int(part) for part in version.split(".")[:2] if part.isdecimal()] >= [8, 8]


def _listed(commands: list[str]) -> str:
    return ", ".join(commands).upper().replace("|", " ")
