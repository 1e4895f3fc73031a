"""Rows of the FT commands. Their handlers are in node/search/handlers.py, which tools need not import."""

from __future__ import annotations

from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Final, cast

from node.command_table import command
from node.removed import redirect_if_removed

if TYPE_CHECKING:
    from node.command_table import Handler
    from node.engine.requests.reply import Reply
    from node.engine.requests.session import Session


@cache
def _load(name: str) -> Handler:
    return cast("Handler", getattr(import_module("node.search.handlers"), name))


def _lazy(name: str) -> Handler:
    def handle(session: Session, args: list[bytes]) -> Reply:
        redirect_if_removed(session)
        return _load(name)(session, args)

    return handle


_search = partial(command, group="search", categories="search", since="8.0.0")
_SHARDS: Final = "[shards=(ALLSHARDS | SOMESHARDS)]"
_OPTIONS: Final = (
    "[params=(PARAMS count:integer pair=(name:string value:string)...)]"
    f" [TIMEOUT milliseconds:integer] [DIALECT dialect:integer] {_SHARDS}"
)
_LIMIT: Final = "limit=(LIMIT offset:integer count:integer)"

COMMANDS = (
    _search(
        "ft.create", -5, "write denyoom", handler=_lazy("create"),
        arguments="index:string [ON type=(HASH | JSON)] [prefixes=(PREFIX count:integer prefix:string...)]"
        " [LANGUAGE language:string] [stopwords=(STOPWORDS count:integer [word:string...])]"
        " SCHEMA field=(identifier:string [AS name:string] type=(NUMERIC | GEO"
        " | text=(text=TEXT [WEIGHT weight:double] [NOSTEM])"
        " | tag=(tag=TAG [SEPARATOR separator:string] [CASESENSITIVE])"
        " | vector=(VECTOR algorithm=(HNSW | FLAT) count:integer option=(name:string value:string)...)))...",
        complexity="O(1); existing keys are indexed in the background",
        internal_flags="cluster_wide", console="run",
        summary="Creates a search index over the hashes or JSON documents with given key prefixes.",
    ),
    _search(
        "ft.dropindex", -2, "write", handler=_lazy("drop"), audit=True,
        arguments="index:string [DD]",
        complexity="O(1); with DD, O(N) in the number of indexed keys",
        internal_flags="cluster_wide",
        summary="Removes a search index; with DD, also the keys in it.",
    ),
    _search(
        "ft._list", 1, "readonly", handler=_lazy("list_indexes"),
        complexity="O(N) in the number of indexes",
        summary="Lists the search indexes.",
    ),
    _search(
        "ft.info", -2, "readonly", handler=_lazy("info"),
        arguments=f"index:string [scope=(LOCAL | PRIMARY)] {_SHARDS}",
        summary="Returns the definition, the size and the progress of a search index.",
    ),
    _search(
        "ft.search", -3, "readonly", handler=_lazy("search"),
        arguments="index:string query:string [NOCONTENT] [return=(RETURN count:integer field:string...)]"
        " [WITHSCORES] [SCORER scorer:string] [VERBATIM] [SLOP slop:integer] [INORDER]"
        " [highlight=(HIGHLIGHT [fields=(FIELDS count:integer field:string...)]"
        " [tags=(TAGS before:string after:string)])]"
        " [summarize=(SUMMARIZE [fields=(FIELDS count:integer field:string...)] [FRAGS count:integer]"
        " [LEN words:integer] [SEPARATOR separator:string])]"
        f" [sortby=(SORTBY field:string [order=(ASC | DESC)])] [{_LIMIT}] {_OPTIONS}",
        complexity="About O(log N) for KNN with HNSW, else up to O(N), in the number of indexed keys",
        summary="Finds keys by vector similarity, tags, numbers and words.",
    ),
    _search(
        "ft.aggregate", -3, "readonly", handler=_lazy("aggregate"),
        arguments="index:string query:string [load=(LOAD count:integer field:string...)] [ADDSCORES]"
        " [cursor=(WITHCURSOR [COUNT rows:integer] [MAXIDLE milliseconds:integer])]"
        " [stage=(FILTER expression:string | apply=(APPLY expression:string AS name:string)"
        " | groupby=(GROUPBY count:integer property:string..."
        " [reduce=(REDUCE function:string count:integer [argument:string...] [AS name:string])...])"
        f" | sortby=(SORTBY count:integer property:string... [MAX rows:integer]) | {_LIMIT})...] {_OPTIONS}",
        complexity="That of the search, and O(M log M) in the number of matches",
        summary="Searches an index, then filters, groups and sorts the matches.",
    ),
    _search(
        "ft.cursor", -4, "readonly", handler=_lazy("cursor"),
        arguments="action=(READ | DEL) index:string cursor:integer [COUNT rows:integer]",
        complexity="O(N) in the number of rows",
        summary="Reads the next rows of an aggregation, or deletes its cursor.",
    ),
    _search(
        "ft.hybrid", -7, "readonly", handler=_lazy("hybrid"),
        arguments="index:string SEARCH query:string vsim=(VSIM field:string vector:string)"
        " [option:string...]",
        complexity="That of both searches",
        summary="Searches by words and by vector similarity, and fuses both rankings.",
    ),
    _search(
        "ft.explain", -3, "readonly", handler=_lazy("explain"),
        arguments="index:string query:string [DIALECT dialect:integer]",
        summary="Shows how a query is parsed.",
    ),
    _search(
        "ft.tagvals", 3, "readonly", handler=_lazy("tag_values"),
        arguments="index:string field:string",
        complexity="O(N) in the number of indexed keys",
        summary="Lists the different tags of a field.",
    ),
    _search(
        "ft.alter", -6, "write denyoom", handler=_lazy("alter"),
        arguments="index:string SCHEMA ADD field:string type:string [option:string...]",
        complexity="O(1); the index is built again in the background",
        internal_flags="cluster_wide",
        summary="Adds fields to a search index.",
    ),
    _search(
        "ft.aliasadd", 3, "write denyoom", handler=_lazy("set_alias"),
        arguments="alias:string index:string", internal_flags="cluster_wide",
        summary="Gives a search index another name.",
    ),
    _search(
        "ft.aliasupdate", 3, "write denyoom", handler=_lazy("set_alias"),
        arguments="alias:string index:string", internal_flags="cluster_wide",
        summary="Gives a search index another name, and takes it from the index that had it.",
    ),
    _search(
        "ft.aliasdel", 2, "write", handler=_lazy("delete_alias"),
        arguments="alias:string", internal_flags="cluster_wide",
        summary="Removes an alias of a search index.",
    ),
    _search(
        "ft.synupdate", -4, "write denyoom", handler=_lazy("add_synonyms"),
        arguments="index:string group:string [SKIPINITIALSCAN] word:string...", internal_flags="cluster_wide",
        complexity="O(N) in the number of synonyms",
        summary="Adds words to a group of synonyms of a search index.",
    ),
    _search(
        "ft.syndump", 2, "readonly", handler=_lazy("list_synonyms"),
        arguments="index:string",
        complexity="O(N) in the number of synonyms",
        summary="Lists the synonyms of a search index, each with its groups.",
    ),
    _search(
        "ft.mget", -3, "readonly", handler=_lazy("get_documents"),
        arguments="index:string name:string...",
        complexity="O(N) in the number of keys",
        summary="Returns the fields of indexed keys.",
    ),
)  # fmt: skip
