"""The view of namespaces, and the actions that make, change and delete one."""

from __future__ import annotations

from dataclasses import asdict

import trio

from client.errors import Failed
from client.inspection.cluster_view import ClusterView
from client.inspection.namespace_usage import total_usage
from client.inspection.node_view import Views
from client.text import plain
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import HttpRefusal, Json
from console.data_connection import (
    bytes_argument,
    database_argument,
    holders,
    open_member,
)
from console.members import denied_commands
from console.survey import pattern_of
from console.text import warnings
from deploy.advice.hit_ratio import hit_ratio_advice
from deploy.local.report import Reporter
from deploy.operations.namespaces import (
    OPTIONS,
    changed,
    check_quotas,
    parse_listing,
    read_definitions,
    set_words,
)
from node.config.namespace_definitions import Definition, check_prefix
from node.config.parameter_kinds import BadValue


async def list_namespaces(members: Views, _arguments: Json) -> Json:
    """Each namespace's figures from INFO, and its definition if the user may run NAMESPACE LIST."""
    shards = ClusterView.of(members).shards()
    definitions: dict[str, Definition] = {}
    if shards and "namespace|list" not in await denied_commands(members):  # a poll must not crowd the ACL log
        async with open_member(shards[0].address) as node:
            (reply,) = await node.pipeline([("NAMESPACE", "LIST")])
        definitions = parse_listing(reply)
    return await trio.to_thread.run_sync(_table, members, definitions)  # it grows with shards and namespaces


def _table(members: Views, definitions: dict[str, Definition]) -> Json:
    usages = total_usage(each.info for each in ClusterView.of(members).shards())
    advice = hit_ratio_advice(members)
    return {
        "namespaces": [
            {
                "name": name,
                **usage._asdict(),
                "definition": _definition(definitions[name]) if name in definitions else None,
                "recent": asdict(advice.namespaces[name]) if name in advice.namespaces else None,
            }
            for name, usage in usages.items()
        ],
    }


def _definition(definition: Definition) -> Json:
    prefixes = map(_bytes, definition.prefixes)
    return {
        "db": definition.database,
        "prefixes": [{"prefix": plain(each), "pattern": pattern_of(each)} for each in prefixes],
        "maxmemory": definition.maxmemory,
        "default_ttl_s": definition.default_ttl_s,
        "max_ttl_s": definition.max_ttl_s,
    }


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _field(arguments: Json, name: str) -> str:
    return bytes_argument(arguments, name, "").decode("utf-8", "surrogateescape")


async def plan_namespace(members: Views, arguments: Json) -> ConfirmedAction:
    """The action on the namespace `namespace` that `change` names: `edit`, `delete`, or none for a new one.

    A new one takes `db` and `prefix`. It and an edited one get the OPTIONS; an empty one has its default.

    Raises:
        ActionFailed: the definition is invalid, or the name is taken, or no longer exists.
        HttpRefusal: bad arguments, or no primary answers.
    """
    name, change = _field(arguments, "namespace"), _field(arguments, "change")
    shards, primaries = ClusterView.of(members).shards(), holders(members)
    options = {each: value for each in OPTIONS if (value := _field(arguments, each).strip())}
    old = new = None
    try:
        present = await read_definitions(shards)
        if not change:
            prefixes = tuple(filter(None, [check_prefix(_field(arguments, "prefix"))]))
            new = changed(Definition(name, database_argument(arguments), prefixes), options)
            if name in present:
                raise ActionFailed(f"namespace {name} exists: choose another name, or edit that one")
        elif (old := present.get(name)) is None:
            raise ActionFailed(f"there is no namespace {name}")
        elif change != "delete":
            new = changed(Definition(name, old.database, old.prefixes), options)
    except BadValue as error:
        raise ActionFailed(str(error)) from None
    except Failed as error:
        raise HttpRefusal.of_member(str(error)) from None
    words = ("DEL", name) if new is None else ("SET", *set_words(new))

    async def do(_reporter: Reporter) -> str:
        for address in primaries[:1] if shards[0].cluster else primaries:
            async with open_member(address) as node:
                await node.ask("NAMESPACE", *map(_bytes, words))
        return f"Namespace {name} is {'deleted' if new is None else 'defined'}."

    findings = [] if arguments.get("sure") is True else await check_quotas(members, present, name, new)
    if new is None:
        text = f"The namespace {name} ends, with its quota, TTLs and protection."
        text += warnings(findings) or " Its keys stay."
        return ConfirmedAction(f"{text}\n\nTo get it back: NAMESPACE SET {old}", do)
    text = " ".join([*_describe(new), *(_ended_limits(old, new) if old else ())])
    return ConfirmedAction(f"{text}{warnings(findings)}\n\nNAMESPACE SET {new}", do)


def _ended_limits(old: Definition, new: Definition) -> list[str]:
    """A field that is left empty removes its limit."""
    limits = (
        (f"quota of {old.maxmemory}", old.maxmemory != "0" and new.maxmemory == "0"),
        ("protection from eviction", not old.evicts and new.evicts),
        (f"default TTL of {old.default_ttl_s:,} s", old.default_ttl_s and not new.default_ttl_s),
        (f"longest TTL of {old.max_ttl_s:,} s", old.max_ttl_s and not new.max_ttl_s),
    )
    return [f"Its {name} ends." for name, ends in limits if ends]


def _describe(definition: Definition) -> list[str]:
    prefixes = " or ".join(plain(_bytes(each)) for each in definition.prefixes)
    keys = f"that begin with {prefixes} " if prefixes else ""
    parts = [f"The keys {keys}in database {definition.database} form the namespace {definition.name}."]
    if not definition.evicts:
        parts.append("They are never evicted.")
    if definition.maxmemory != "0":
        effect = "its keys are evicted, existing ones too" if definition.evicts else "its writes are refused"
        parts.append(f"Above {definition.maxmemory} on a shard, {effect}.")
    if definition.default_ttl_s:
        parts.append(f"A key that is written without a TTL expires after {definition.default_ttl_s:,} s.")
    if definition.max_ttl_s:
        parts.append(f"A key that is written expires within {definition.max_ttl_s:,} s.")
    return parts
