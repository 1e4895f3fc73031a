"""Reads and changes namespaces, for `grapevine namespace` and the console."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, cast

import trio

from client.call import call_ok, connect
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.cluster_view import ClusterView, missing_shards
from client.inspection.databases import enter_database
from client.inspection.finding import Finding
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView, Views, observe_all
from client.resp import ErrorReply, Reply, as_bytes, encode_command
from client.settings import DECIDE_MS
from client.text import many
from deploy.advice.parameter_checks import LARGE_SHARE
from node.config.namespace_definitions import DEFAULT, Definition, parse_definition, prefix_option
from node.config.size_advice import legal_size
from node.namespaces.layout import Layout

OPTIONS: Final = ("maxmemory", "evict", "default-ttl", "max-ttl")
COUNT_S: Final = 5.0  # then the warning names the keys counted so far
STEP_KEYS: Final = 1_000


def parse_listing(reply: Reply) -> dict[str, Definition]:
    """The definitions in a reply to NAMESPACE LIST; none in an error."""
    found = {}
    pairs = reply if isinstance(reply, list) else []
    for name, fields in zip(pairs[::2], pairs[1::2], strict=True):
        assert isinstance(fields, list)
        given = dict(zip(map(_text, fields[::2]), fields[1::2], strict=True))
        prefixes = given["prefixes"]
        assert isinstance(prefixes, list)
        found[_text(name)] = Definition(
            _text(name), int(_text(given["db"])), tuple(map(_text, prefixes)), _text(given["maxmemory"]),
            given["evict"] == b"yes", int(_text(given["default-ttl"])), int(_text(given["max-ttl"])),
        )  # fmt: skip
    return found


def _text(reply: Reply) -> str:
    return reply.decode(errors="surrogateescape") if isinstance(reply, bytes) else str(reply)


async def read_definitions(shards: Sequence[NodeView]) -> dict[str, Definition]:
    """By name. Raises Failed."""
    return parse_listing(await call_ok(shards[0].address, "NAMESPACE", "LIST"))


def changed(definition: Definition, options: Mapping[str, str]) -> Definition:
    """The definition with these of OPTIONS. Raises BadValue."""
    given = {**_options(definition), **options}
    if "." in given["maxmemory"] or "i" in given["maxmemory"].lower():
        given["maxmemory"] = legal_size(given["maxmemory"]) or given["maxmemory"]
    return parse_definition(_words(definition, given))


def _options(definition: Definition) -> dict[str, str]:
    evict = "yes" if definition.evicts else "no"
    values = (definition.maxmemory, evict, definition.default_ttl_s, definition.max_ttl_s)
    return dict(zip(OPTIONS, map(str, values), strict=True))


def _words(definition: Definition, options: Mapping[str, str]) -> list[str]:
    words = [definition.name, "DB", str(definition.database)]
    words += [word for prefix in definition.prefixes for word in (prefix_option(prefix), prefix)]
    usual = _options(Definition(""))
    return words + [
        word for name, value in options.items() if value != usual[name] for word in (name.upper(), value)
    ]


def set_words(definition: Definition) -> list[str]:
    """The arguments of NAMESPACE SET."""
    return _words(definition, _options(definition))


async def send(shards: Sequence[NodeView], *words: str) -> None:
    """Sends NAMESPACE with these words to a cluster, or to each stand-alone node. Raises Failed."""
    for view in shards[:1] if shards[0].cluster else shards:
        await call_ok(view.address, "NAMESPACE", *words, timeout_ms=DECIDE_MS)


def check_definition(shards: Sequence[NodeView], present: Mapping[str, Definition], new: Definition) -> None:
    """Raises BadValue where NAMESPACE SET would, except for a database that the nodes lack."""
    others = [each for each in present.values() if each.name != new.name]
    layout = Layout({each.database for each in (new, *others)}, (), shards[0].quota_base_bytes)
    layout.check_places([new], others)
    layout.check_quota(new)


async def check_quotas(
    members: Views, present: Mapping[str, Definition], name: str, new: Definition | None
) -> list[Finding]:
    """What it does to the existing keys if the namespace `name` becomes `new`, or ends for None."""
    members = await observe_all(members)  # the console's views can be older than the keys
    shards = ClusterView.of(members).shards()
    if not shards:
        raise Failed("no primary answers: see grapevine status")

    old = present.get(name)
    after = [each for each in {**present, name: new}.values() if each is not None]

    findings = []
    is_full = any(each.fullness >= 1 - LARGE_SHARE for each in shards)
    if old is not None and not old.evicts and (new is None or new.evicts) and is_full:
        findings.append(
            Finding(f"a shard is nearly full, and may then evict the keys of {name}", destroys=True)
        )

    # The keys that a namespace gives up fall to the one with the next shorter prefix, and under its quota.
    heirs = set()
    for each in filter(None, (old, new)):
        was, becomes = (
            namespace_finder(present.values(), each.database),
            namespace_finder(after, each.database),
        )
        heirs |= {becomes(prefix) for prefix in _prefixes(each) if becomes(prefix) != was(prefix)}

    for each in after:
        earlier = present.get(each.name, Definition(""))
        is_known = each.name not in heirs and earlier.prefixes == each.prefixes
        keeps_limit = (earlier.maxmemory, earlier.evicts) == (each.maxmemory, each.evicts)
        if each.maxmemory != "0" and not (is_known and keeps_limit):
            findings += await _check_quota(members, each, after, is_known=is_known)
    return findings


@dataclass(slots=True)
class _Holding:
    """What a namespace would hold on one shard. Unless it is `whole`, it holds at least this."""

    quota_bytes: int
    keys: int = 0
    bytes: int = 0
    whole: bool = False

    @property
    def excess_keys(self) -> int:
        return (
            math.ceil(self.keys * (1 - self.quota_bytes / self.bytes)) if self.bytes > self.quota_bytes else 0
        )


async def _check_quota(
    members: Views, definition: Definition, definitions: Sequence[Definition], *, is_known: bool
) -> list[Finding]:
    """`is_known`: the namespace keeps its keys, so the nodes have its figures."""
    shards = ClusterView.of(members).shards()
    holdings = []
    with trio.move_on_after(COUNT_S):
        async with trio.open_nursery() as nursery:
            for view in shards:
                holding = _Holding(definition.quota_bytes(view.quota_base_bytes))
                if not 0 < holding.quota_bytes < view.data_bytes:
                    continue
                holdings.append(holding)
                usage = dict(node_usage(view.info)).get(definition.name)
                if is_known and usage is not None and not usage.counting:
                    holding.keys, holding.bytes, holding.whole = usage.keys, usage.bytes, True
                else:
                    nursery.start_soon(_count, view, definition, definitions, holding)

    policy = shards[0].info["maxmemory_policy"] if definition.evicts else "noeviction"
    effect = "are evicted"
    if policy == "noeviction":
        effect = "stay, and its writes are refused"
    elif policy.startswith("volatile-"):
        effect = "are evicted if they have a TTL. Otherwise its writes are refused"

    excess = sum(each.excess_keys for each in holdings)
    quota = f"the quota of {definition.name} ({definition.maxmemory} on each shard)"
    amount = f"about {many(excess, 'key')}"
    if missing_shards(members) or not all(each.whole for each in holdings):
        known = f"at least {many(excess, 'key')}" if excess else "any keys"
        amount = f"not all of its memory could be counted: {known}"
    elif not excess:
        return []
    return [Finding(f"{amount} above {quota} {effect}", destroys=policy != "noeviction")]


async def _count(
    view: NodeView, definition: Definition, definitions: Sequence[Definition], found: _Holding
) -> None:
    """Adds up the keys that would belong to a namespace.

    A refusal or a failure leaves `found` not whole. So do search indexes, of which a key's size has no share.
    """
    database = definition.database
    prefix, *others = _prefixes(definition)
    glob = b"*" if others else re.sub(rb"[*?[\\]", rb"\\\g<0>", prefix) + b"*"
    owner = namespace_finder(definitions, database)

    with suppress(NoAnswer):
        async with connect(view.address) as node:
            entered, _ = await enter_database(node, database, sharded=view.cluster and not view.plain)
            if isinstance(entered, ErrorReply):
                return

            cursor, has_ended = b"0", False
            while not has_ended:
                reply = await node.request("SCAN", cursor, "MATCH", glob, "COUNT", STEP_KEYS)
                if isinstance(reply, ErrorReply):
                    return
                cursor, keys = cast("tuple[bytes, list[bytes]]", reply)

                own = [key for key in keys if owner(key) == definition.name]
                replies = await node.pipeline([encode_command("MEMORY", "USAGE", key) for key in own])
                sizes = [each for each in replies if isinstance(each, int)]
                found.keys += len(sizes)
                found.bytes += sum(sizes)
                if any(isinstance(each, ErrorReply) for each in replies):
                    return
                has_ended = cursor == b"0"

            found.whole = await node.request("FT._LIST") == []


def _prefixes(definition: Definition) -> list[bytes]:
    return [as_bytes(each) for each in definition.prefixes or ("",)]


def namespace_finder(definitions: Iterable[Definition], database: int) -> Callable[[bytes], str]:
    """Returns a function that names the namespace of a key: the one with its longest prefix."""
    names = {at: each.name for each in definitions if each.database == database for at in _prefixes(each)}
    lengths = sorted(set(map(len, names)), reverse=True)
    return lambda key: next((names[key[:end]] for end in lengths if key[:end] in names), DEFAULT)
