"""The view of namespaces, and the action that makes one."""

from __future__ import annotations

from dataclasses import asdict
from typing import Final

import trio

from client.cluster_view import ClusterView
from client.namespace_usage import node_usage, total_usage
from client.node_view import Views
from client.resp import ErrorReply, Reply
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import Json
from console.data_connection import (
    as_bytes,
    as_fields,
    as_int,
    as_list,
    bytes_argument,
    database_argument,
    holders,
    open_member,
)
from console.members import denied_commands
from console.survey import pattern_of
from console.text import plain
from deploy.hit_ratio_advice import hit_ratio_advice
from deploy.local.report import Reporter
from node.config.namespace_definitions import Definition, parse_definition
from node.config.parameter_kinds import BadValue

OPTIONS: Final = ("maxmemory", "evict", "default-ttl", "max-ttl")


async def list_namespaces(members: Views, _arguments: Json) -> Json:
    """Each namespace's figures from INFO, and its definition if the user may run NAMESPACE LIST."""
    shards = ClusterView.of(members).shards()
    definitions: dict[str, Reply] = {}
    if shards and "namespace|list" not in await denied_commands(members):  # a poll must not crowd the ACL log
        async with open_member(shards[0].address) as node:
            (reply,) = await node.pipeline([("NAMESPACE", "LIST")])
        definitions = {} if isinstance(reply, ErrorReply) else as_fields(reply)  # 0.6.0 lacks the command
    return await trio.to_thread.run_sync(_table, members, definitions)  # it grows with shards and namespaces


def _table(members: Views, definitions: dict[str, Reply]) -> Json:
    usages = total_usage(each.info for each in ClusterView.of(members).shards())
    advice = hit_ratio_advice(members)
    return {
        "incomplete": advice.status == "incomplete",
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


def _definition(reply: Reply) -> Json:
    fields = as_fields(reply)
    prefixes = map(as_bytes, as_list(fields["prefixes"]))
    return {
        "db": as_int(fields["db"]),
        "prefixes": [{"prefix": plain(each), "pattern": pattern_of(each)} for each in prefixes],
        "default_ttl_s": as_int(fields["default-ttl"]),
        "max_ttl_s": as_int(fields["max-ttl"]),
    }


async def plan_namespace(members: Views, arguments: Json) -> ConfirmedAction:
    """The action that makes the namespace `namespace` from `db`, `prefix` and the OPTIONS that are not empty.

    Raises:
        ActionFailed: the definition is invalid, or the name is taken: NAMESPACE SET would replace that one.
        HttpRefusal: bad arguments, or no primary answers.
    """
    prefix = bytes_argument(arguments, "prefix", "")
    words = [bytes_argument(arguments, "namespace"), b"DB", b"%d" % database_argument(arguments)]
    words += [b"PREFIX", prefix] if prefix else []
    for option in OPTIONS:
        if value := bytes_argument(arguments, option, "").strip():
            words += [option.upper().encode(), value]
    try:
        definition = parse_definition([each.decode("utf-8", "surrogateescape") for each in words])
    except BadValue as error:
        raise ActionFailed(str(error)) from None
    shards, primaries = ClusterView.of(members).shards(), holders(members)
    if definition.name in dict(node_usage(shards[0].info)):
        raise ActionFailed(f"namespace {definition.name} exists: choose another name, or use NAMESPACE SET")

    async def do(_reporter: Reporter) -> str:
        for address in primaries[:1] if shards[0].cluster else primaries:
            async with open_member(address) as node:
                await node.ask("NAMESPACE", "SET", *words)
        return f"Namespace {definition.name} is defined."

    return ConfirmedAction(_describe(definition, prefix), do)


def _describe(definition: Definition, prefix: bytes) -> str:
    keys = f"that begin with {plain(prefix)} " if prefix else ""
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
    return f"{' '.join(parts)}\n\nNAMESPACE SET {definition}"
