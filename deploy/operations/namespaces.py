"""Reads and changes namespaces, for `grapevine namespace` and the console."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from client.call import call_ok
from client.inspection.finding import Finding
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView
from client.resp import Reply
from client.settings import DECIDE_MS
from client.units import percent, size
from deploy.advice.parameter_checks import LARGE_SHARE
from node.config.namespace_definitions import DEFAULT, Definition, parse_definition
from node.config.size_advice import legal_size
from node.namespaces.layout import Layout

OPTIONS: Final = ("maxmemory", "evict", "default-ttl", "max-ttl")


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
    words += [word for prefix in definition.prefixes for word in ("PREFIX", prefix)]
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


def check_quota(shards: Sequence[NodeView], old: Definition | None, new: Definition | None) -> list[Finding]:
    """What a change of a namespace does to the keys that exist. None: there is no such namespace."""
    if new is None or new.evicts:
        is_full = any(each.fullness >= 1 - LARGE_SHARE for each in shards)
        if old is not None and not old.evicts and is_full:
            return [Finding(f"a shard is nearly full, and may then evict the keys of {old.name}")]
    if new is None:
        return []
    is_counted = old is not None and (old.database, old.prefixes) == (new.database, new.prefixes)
    excess, quota_bytes = 0.0, 0
    for view in shards:
        usage = {name: each.bytes for name, each in node_usage(view.info)}
        held_bytes = usage.get(new.name, 0) + (0 if is_counted else usage.get(DEFAULT, view.data_bytes))
        if view.keys and 0 < (quota := new.quota_bytes(view.quota_base_bytes)) < held_bytes * (1 - excess):
            excess, quota_bytes = 1 - quota / held_bytes, quota
    keeps_quota = is_counted and old is not None and old.maxmemory == new.maxmemory
    if not excess or (new.evicts and keeps_quota and excess < LARGE_SHARE):  # it evicts at its quota anyway
        return []
    effect = "are evicted" if new.evicts else "stay, and its writes are refused"
    if is_counted:
        return [
            Finding(
                f"{percent(excess)} of {new.name} lie above its quota of {size(quota_bytes)} on a shard,"
                f" and {effect}"
            )
        ]
    return [
        Finding(f"if existing keys of {new.name} exceed {size(quota_bytes)} on a shard, those above {effect}")
    ]
