"""The handlers of the FT commands: they parse, check permissions, and pass the work to the search service."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Final

from node.engine.requests.reply import OK, CommandError, Reply
from node.search.catalog import adding_synonyms, aliasing
from node.search.explaining import explain as explanation
from node.search.hybrid import HybridParser, hybrid_cursors_reply, hybrid_reply
from node.search.permissions import READ, READ_WRITE, permits, require
from node.search.query import Keys, Query
from node.search.replies import (
    aggregate_reply,
    cursor_reply,
    documents_reply,
    first_cursor_reply,
    info_reply,
    search_reply,
    synonyms_reply,
    tags_reply,
)
from node.search.request_parser import RESULTS_MAX, TIMEOUT_MS, PlanCache, parse_aggregate, parse_search
from node.search.schema import Schema, TagField
from node.search.schema_parser import parse_alteration, parse_schema, parse_synonyms
from node.search.service import service_of
from node.search.text_parser import NEEDS_VERSION_2
from node.search.words import Words, no_such_index

if TYPE_CHECKING:
    from node.engine.requests.session import Session

_SEARCHES: Final = PlanCache(parse_search)
_AGGREGATIONS: Final = PlanCache(parse_aggregate)


def _schema(session: Session, args: list[bytes], position: int = 1) -> Schema:
    schema = service_of(session).schema(session, args[position])
    if schema is None:
        raise no_such_index(args[position], session.database_number)
    require(session, args, schema)
    return schema


def _reads_maps(session: Session) -> bool:
    """In RESP3, Redis's clients need maps. Valkey GLIDE needs the arrays that valkey-search sends."""
    return session.resp == 3 and not session.library_name.startswith(b"Glide")


def create(session: Session, args: list[bytes]) -> Reply:
    """FT.CREATE index [option ...] SCHEMA field ..."""
    schema = parse_schema(args[1:])
    service = service_of(session)
    require(session, args, schema)
    return service.create(session, schema)


def drop(session: Session, args: list[bytes]) -> Reply:
    """FT.DROPINDEX index [DD]. Older versions of redis-py send an empty argument in place of DD."""
    service, words = service_of(session), Words(args, 2)
    delete_keys = words.accept(b"DD")
    words.accept(b"")
    if words:
        words.keyword()
        raise words.error("the only option is DD")
    try:
        schema = service.schema(session, args[1])
    except CommandError:  # this node cannot build it. Its prefixes are unknown, so the user needs all keys
        schema = Schema(name=args[1], fields=())
    if schema is None:
        raise CommandError("Unknown index name")  # Redis OM compares the whole text
    require(session, args, schema, READ_WRITE if delete_keys else READ)
    return service.drop(session, schema.name, delete_keys)


def list_indexes(session: Session, args: list[bytes]) -> Reply:
    """FT._LIST: the indexes that the user may read."""
    return sorted(each.name for each in service_of(session).schemas(session) if permits(session, args, each))


def info(session: Session, args: list[bytes]) -> Reply:
    """FT.INFO index [LOCAL | PRIMARY] [ALLSHARDS | SOMESHARDS]."""
    schema, words = _schema(session, args), Words(args, 2)
    local = some_shards = False
    while words:
        option = words.keyword()
        if option in (b"LOCAL", b"PRIMARY"):
            local = option == b"LOCAL"
        elif option in (b"ALLSHARDS", b"SOMESHARDS"):
            some_shards = option == b"SOMESHARDS"
        elif option != b"CONSISTENT":
            raise words.error("not supported; expected LOCAL, PRIMARY, ALLSHARDS or SOMESHARDS")
    finish = partial(info_reply, schema, _reads_maps(session), len(service_of(session).cursors))
    return service_of(session).stats(session, schema, local, finish, partial=some_shards)


def search(session: Session, args: list[bytes]) -> Reply:
    """FT.SEARCH index query [option ...]."""
    schema = _schema(session, args)
    plan = _SEARCHES.plan(schema, args)
    finish = partial(search_reply, plan, _reads_maps(session))
    return service_of(session).search(
        session, schema, [plan.bind(args)], plan.timeout_ms, plan.partial, finish
    )


def aggregate(session: Session, args: list[bytes]) -> Reply:
    """FT.AGGREGATE index query [option ...] [stage ...]."""
    schema = _schema(session, args)
    plan = _AGGREGATIONS.plan(schema, args)
    finish = partial(aggregate_reply, plan, _reads_maps(session))
    if plan.cursor is not None:
        owner = _cursor_owner(session, schema)
        finish = partial(first_cursor_reply, plan, _reads_maps(session), service_of(session).cursors, owner)
    return service_of(session).search(
        session, schema, [plan.bind(args)], plan.timeout_ms, plan.partial, finish
    )


def _cursor_owner(session: Session, schema: Schema) -> tuple[object, ...]:
    return session.database_number, schema.name, session.user.name


def cursor(session: Session, args: list[bytes]) -> Reply:
    """FT.CURSOR READ index id [COUNT rows], and FT.CURSOR DEL index id."""
    words, cursors = Words(args, 1), service_of(session).cursors
    if (action := words.keyword()) not in (b"READ", b"DEL"):
        raise words.error("not supported; expected READ or DEL")
    words.take("an index")
    id = words.integer("the cursor")
    count = words.integer("COUNT", 1, RESULTS_MAX) if action == b"READ" and words.accept(b"COUNT") else 0
    if words:
        words.keyword()
        raise words.error("this option is not supported")
    found = cursors.take(_cursor_owner(session, _schema(session, args, 2)), id)
    if action == b"DEL":
        return OK
    found.count = count or found.count
    return session.reply_in_steps(cursor_reply(_reads_maps(session), cursors, found, id))


def hybrid(session: Session, args: list[bytes]) -> Reply:
    """FT.HYBRID index SEARCH query ... VSIM @field $vector ... [COMBINE ...] [stage ...]."""
    schema = _schema(session, args)
    plan = HybridParser(schema, args).plan_both()
    queries, first = [side.bind(args) for side in plan.sides], plan.sides[0]
    finish = partial(hybrid_reply, plan, _reads_maps(session), time.monotonic())
    if first.cursor is not None:
        cursors, owner = service_of(session).cursors, _cursor_owner(session, schema)
        finish = partial(hybrid_cursors_reply, plan, _reads_maps(session), cursors, owner)
    return service_of(session).search(session, schema, queries, first.timeout_ms, first.partial, finish)


def get_documents(session: Session, args: list[bytes]) -> Reply:
    """FT.MGET index key [key ...]: the fields of each key, or nil if the index does not have it."""
    schema, words, keys = _schema(session, args), Words(args, 2), []
    while words:
        keys.append(words.take("a key"))
    if len(set(keys)) < len(keys):  # the reply would outgrow what the shards have counted
        raise CommandError("ERR FT.MGET takes each key once")
    query, finish = Query(Keys(tuple(keys)), limit=len(keys)), partial(documents_reply, keys)
    return service_of(session).search(session, schema, [query], TIMEOUT_MS, False, finish)


def explain(session: Session, args: list[bytes]) -> Reply:
    """FT.EXPLAIN index query [option ...]."""
    schema = _schema(session, args)
    return explanation(schema, parse_search(schema, args).query)


def tag_values(session: Session, args: list[bytes]) -> Reply:
    """FT.TAGVALS index field."""
    schema, words = _schema(session, args), Words(args, 2)
    name = words.take("a field")
    for position, field in enumerate(schema.fields):
        if field.name == name and isinstance(field, TagField):
            queries = [Query(sort_by=position)]
            return service_of(session).search(session, schema, queries, TIMEOUT_MS, False, tags_reply, "tags")
    raise words.error("not a TAG field of the index")


def alter(session: Session, args: list[bytes]) -> Reply:
    """FT.ALTER index SCHEMA ADD field ..."""
    return service_of(session).alter(session, parse_alteration(_schema(session, args), args))


def add_synonyms(session: Session, args: list[bytes]) -> Reply:
    """FT.SYNUPDATE index group [SKIPINITIALSCAN] word [word ...]."""
    schema = _schema(session, args)
    if schema.version == 1:
        raise CommandError(f"ERR FT.SYNUPDATE {NEEDS_VERSION_2}")
    change = adding_synonyms((session.database_number, schema.name), *parse_synonyms(schema, args))
    return service_of(session).change(session, change)


def list_synonyms(session: Session, args: list[bytes]) -> Reply:
    """FT.SYNDUMP index."""
    return session.reply_in_steps(synonyms_reply(_schema(session, args), _reads_maps(session)))


def set_alias(session: Session, args: list[bytes]) -> Reply:
    """FT.ALIASADD alias index, and FT.ALIASUPDATE alias index."""
    service, alias = service_of(session), Words(args, 1).take("the alias")
    schema = _schema(session, args, 2)
    if (current := service.schema(session, alias)) is not None:
        if current.name == alias:
            raise CommandError("ERR Alias conflicts with an existing index name")
        require(session, args, current)
    change = aliasing(
        session.database_number, alias, schema.name, replaces=args[0].upper() == b"FT.ALIASUPDATE"
    )
    return service.change(session, change)


def delete_alias(session: Session, args: list[bytes]) -> Reply:
    """FT.ALIASDEL alias."""
    schema = service_of(session).aliased(session, args[1])
    if schema is None:
        raise CommandError("ERR Alias does not exist")
    require(session, args, schema)
    change = aliasing(session.database_number, args[1], None, replaces=True)
    return service_of(session).change(session, change)
