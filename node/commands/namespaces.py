"""NAMESPACE: quotas, protection from eviction and TTLs for groups of keys (node/namespaces)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

from client.resp import as_bytes
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, shown
from node.commands.help import help_row
from node.config.config_text import quote
from node.config.namespace_definitions import (
    PREFIX_BYTES_MAX,
    PREFIXES_MAX,
    Definitions,
    check_name,
    parse_definition,
)
from node.config.parameter_kinds import BadValue
from node.context import node_of
from node.engine.requests.reply import OK, CommandError, Reply
from node.namespaces.statistics import statistics
from node.removed import redirect_if_removed, unless_removed

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.namespaces.manager import Edit


def _words(args: list[bytes]) -> list[str]:
    """The arguments, cut to a size that bounds the work. What is cut is still too long to be accepted."""
    return [shown(word[: PREFIX_BYTES_MAX + 1]) for word in args[2 : 4 * PREFIXES_MAX]]


@contextmanager
def _refusing() -> Iterator[None]:
    try:
        yield
    except BadValue as reason:
        raise CommandError(f"ERR {reason}") from None


def _set(session: Session, args: list[bytes]) -> Reply:
    namespaces = node_of(session).namespaces
    with _refusing():
        definition = parse_definition(_words(args))
        return _change(session, partial(namespaces.catalog.after_set, new=definition), lambda: OK)


def _delete(session: Session, args: list[bytes]) -> Reply:
    catalog, name, existed = node_of(session).namespaces.catalog, _words(args)[0], False

    def edit(changes: Definitions) -> Definitions:
        nonlocal existed
        existed |= catalog.layered(changes).get(name) is not None
        return catalog.after_delete(changes, name)

    with _refusing():
        check_name(name)
        return _change(session, edit, lambda: int(existed))


def _change(session: Session, edit: Edit, reply: Callable[[], Reply]) -> Reply:
    node = node_of(session)
    if node.cluster is None:
        node.namespaces.change_here(edit)
        return reply()

    async def job() -> Reply:
        await node.namespaces.change_in_cluster(edit)
        return reply()

    return node.cluster.background_jobs.start(session, unless_removed(session, job))


def _list(session: Session, _args: list[bytes]) -> Reply:
    redirect_if_removed(session)
    catalog = node_of(session).namespaces.catalog
    return {
        each.name.encode(): {
            b"db": each.database,
            b"prefixes": [as_bytes(prefix) for prefix in each.prefixes],
            b"maxmemory": each.maxmemory.encode(),
            b"evict": b"yes" if each.evicts else b"no",
            b"default-ttl": each.default_ttl_s,
            b"max-ttl": each.max_ttl_s,
        }
        for each in sorted(catalog.definitions(catalog.changes))
    }


def _stats(session: Session, args: list[bytes]) -> Reply:
    found, names = statistics(session.engine), _words(args)
    if len(names) > 1:
        raise CommandError(SYNTAX_ERROR)
    if names and names[0] not in found:
        raise CommandError(f"ERR no such namespace: {quote(names[0])}")
    return {
        name.encode(): {field.encode(): value for field, value in found[name].items()}
        for name in names or found
    }


_namespace = partial(command, group="server", since="7.0.0")
_CHANGES = "admin noscript loading stale no_multi"  # a restore defines them while it loads
_EACH = "O(N) in the number of namespaces"

COMMANDS = (
    _namespace(
        "namespace", -2, "",
        complexity="Depends on the subcommand",
        summary="Container of commands about namespaces: groups of keys with their own limits.",
        subcommands=(
            _namespace(
                "namespace|del", 3, _CHANGES, audit=True, internal_flags="all_databases",
                handler=_delete, complexity=_EACH, arguments="name:string",
                fan_out="any_primary",
                summary="Deletes a namespace in the whole cluster. Its keys stay.",
            ),
            help_row(_namespace, "namespace", fan_out="any_primary"),
            _namespace(
                "namespace|list", 2, "loading stale",
                handler=_list, complexity=_EACH, categories="dangerous",
                fan_out="any_primary",
                summary="Returns the definition of each namespace.",
            ),
            _namespace(
                "namespace|set", -3, _CHANGES, audit=True, internal_flags="all_databases",
                handler=_set, complexity=_EACH,
                arguments="name:string [DB db:integer] [PREFIX prefix:string +...] [LITERAL text:string +...]"
                " [MAXMEMORY quota:string] [EVICT evict=(YES | NO)]"
                " [DEFAULT-TTL seconds:integer] [MAX-TTL max-seconds:integer]",
                fan_out="any_primary",
                summary="Defines a namespace in the whole cluster, or replaces its definition.",
            ),
            _namespace(
                "namespace|stats", -2, "loading stale",
                handler=_stats, complexity=_EACH, arguments="[name:string]", categories="dangerous",
                tips="nondeterministic_output request_policy:all_shards response_policy:special",
                fan_out="summed_namespaces",
                summary="Returns the keys, memory, hits and evictions of each namespace.",
            ),
        ),
    ),
)  # fmt: skip
