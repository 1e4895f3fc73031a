"""Builds the replies of FT.SEARCH, FT.AGGREGATE and FT.INFO.

With `maps`, a reply has the form that Redis sends in RESP3. Otherwise it is the array that Redis sends in
RESP2 and valkey-search in both protocols.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from node.engine.requests.reply import CommandError, Reply
from node.engine.requests.steps import Steps
from node.search.aggregation import ROWS_MAX, Run, aggregate
from node.search.cursors import Cursor, Cursors
from node.search.expressions import Row, Value, as_number, number_text
from node.search.highlighting import Marker
from node.search.json_scalars import JsonScalar, typed
from node.search.merging import Pace, drain, merge, truncate
from node.search.query import Hit, IndexStats, ShardResult
from node.search.request_parser import DISTANCE, FIGURES, PAGE, RESULTS_MAX, Plan
from node.search.schema import Field, Schema, TagField, TextField, VectorField
from node.search.schema_parser import FLAGS

# node-redis 4 reads FT.INFO by position, so Redis's figures keep their places even if we have no such figure.
_NOT_MEASURED: Final = b"nan"
_REDIS_FIGURES: Final = (
    *(b"inverted_sz_mb", b"vector_index_sz_mb", b"total_inverted_index_blocks", b"offset_vectors_sz_mb"),
    *(b"doc_table_size_mb", b"sortable_values_size_mb", b"key_table_size_mb", b"records_per_doc_avg"),
    *(b"bytes_per_record_avg", b"offsets_per_term_avg", b"offset_bits_per_record_avg"),
)


def merged(plan: Plan, results: list[ShardResult]) -> Steps[tuple[int, list[Hit]]]:
    """Like `merge`, and makes the scores relative if the plan says so."""
    total, hits = yield from merge(plan.query, results)
    if plan.relative_scores and plan.query.scorer:
        pace, highest = Pace(), 0.0
        for hit in hits:
            highest = max(highest, float(hit[3][0] or 0))
            if pace.due():
                yield
        for at, (key, distance, value, content) in enumerate(hits if highest else ()):
            score = float(content[0] or 0) / highest
            hits[at] = key, distance, score if plan.query.ranked else value, (b"%.17g" % score, *content[1:])
            if pace.due():
                yield
    return total, hits


def search_reply(plan: Plan, maps: bool, results: list[ShardResult]) -> Steps[Reply]:
    """The reply to FT.SEARCH from the results of all shards."""
    total, hits = yield from merged(plan, results)
    pace = Pace() if len(hits) > PAGE else None  # the clock is not worth reading for one page
    items: list[Reply] = [] if maps else [total]
    marker = None if plan.marking is None else Marker(plan.marking)
    for hit in hits[plan.offset : plan.offset + plan.count]:
        content = _content(plan, hit) if plan.content else {}
        if marker is not None:
            yield from marker.rewrite(content)
        if maps:
            item: dict[bytes, Reply] = {b"id": hit[0]}
            if plan.scores:
                item[b"score"] = float(hit[3][0] or 0)
            if plan.payloads:
                item[b"payload"] = None
            if plan.sort_keys:
                item[b"sortkey"] = _sort_key(plan, hit)
            if plan.content:
                item[b"extra_attributes"] = content
            item[b"values"] = ()
            items.append(item)
        else:
            items.append(hit[0])
            if plan.scores:
                items.append(hit[3][0])
            if plan.payloads:
                items.append(None)
            if plan.sort_keys:
                items.append(_sort_key(plan, hit))
            if plan.content:
                items.append(flat(content))
        if pace is not None and pace.due():
            yield
    if len(hits) > 1_000:
        yield from truncate(hits, 0)
    return _envelope(total, items) if maps else items


def documents_reply(keys: list[bytes], results: list[ShardResult]) -> Steps[Reply]:
    """The reply to FT.MGET from the results of all shards."""
    yield from ()
    found = {hit[0]: hit[3] for result in results for hit in result.hits}
    return [found.get(key) for key in keys]


def tags_reply(results: list[ShardResult]) -> Steps[Reply]:
    """The reply to FT.TAGVALS from the results of all shards."""
    yield from ()
    return [hit[0] for result in results for hit in result.hits]


def synonyms_reply(schema: Schema, maps: bool) -> Steps[Reply]:
    """The reply to FT.SYNDUMP: the groups of each word."""
    groups, pace = dict[bytes, list[bytes]](), Pace()
    for group, words in schema.synonyms:
        for word in words:
            groups.setdefault(word, []).append(group)
            if pace.due():
                yield
    return groups if maps else flat(groups)


def aggregate_reply(plan: Plan, maps: bool, results: list[ShardResult]) -> Steps[Reply]:
    """The reply to FT.AGGREGATE from the results of all shards. Raises CommandError above a limit."""
    run = Run()  # counts the computed values until the reply is complete
    rows = yield from _aggregated(plan, results, run)
    if (count := len(rows)) > RESULTS_MAX:
        yield from truncate(rows, 0)
        raise CommandError(
            f"ERR the result has {count} rows, but a reply holds at most {RESULTS_MAX}; add LIMIT or"
            " WITHCURSOR"
        )
    return (yield from _rows_reply(drain(rows), count, maps))


def first_cursor_reply(
    plan: Plan, maps: bool, cursors: Cursors, owner: tuple[object, ...], results: list[ShardResult]
) -> Steps[Reply]:
    """The same with WITHCURSOR."""
    assert plan.cursor is not None
    run, cursor = Run(), Cursor(owner, *plan.cursor)
    for row in drain((yield from _aggregated(plan, results, run))):
        cursor.add(row)
        if run.due():
            yield
    return (yield from cursor_reply(maps, cursors, cursor, 0))


def cursor_reply(maps: bool, cursors: Cursors, cursor: Cursor, id: int) -> Steps[Reply]:
    """The next rows of a cursor, and its id. An id of 0 opens it."""
    count = min(cursor.count, cursor.rows_left)
    reply = yield from _rows_reply((cursor.take() for _ in range(count)), count, maps)
    return reply, cursors.keep(cursor, id)


def _aggregated(plan: Plan, results: list[ShardResult], run: Run) -> Steps[list[Row]]:
    total, hits = yield from merged(plan, results)
    if min(total, plan.query.limit) > ROWS_MAX:  # not len(hits): a hit may expire before it is loaded
        yield from truncate(hits, 0)
        raise CommandError(
            f"ERR {total} keys match, but FT.AGGREGATE reads at most {ROWS_MAX}; narrow the query"
        )
    rows: list[Row] = []
    for hit in drain(hits):
        rows.append(row_of(plan, hit))
        if run.due():
            yield
    return (yield from aggregate(rows, plan.stages, run))


def _rows_reply(rows: Iterable[Row], count: int, maps: bool) -> Steps[Reply]:
    pace = Pace()
    items: list[Reply] = [] if maps else [count]
    for row in rows:
        yield from as_texts(row, pace)
        items.append({b"extra_attributes": row, b"values": ()} if maps else flat(row))
    return _envelope(count, items) if maps else items


def row_of(plan: Plan, hit: Hit) -> Row:
    """A hit as the first stage of a pipeline takes it."""
    row = _content(plan, hit)
    for name, source, numeric in plan.columns:
        if plan.query.marks_types and source >= 0 and name in row:
            row[name] = typed(row[name])
        if numeric and (number := as_number(row.get(name))) is not None:
            row[name] = number
    return row


def as_texts(row: Row, pace: Pace) -> Steps[None]:
    """Replaces the numbers of a row with their texts."""
    for name, value in row.items():
        row[name] = (yield from _texts(value, pace)) if isinstance(value, (tuple, list)) else _text(value)
    if pace.due():
        yield


def _sort_key(plan: Plan, hit: Hit) -> bytes | None:
    if plan.query.ranked:
        return None
    value = hit[1] if plan.query.sort_by is None and plan.query.nearest else hit[2]
    return None if value is None else b"$" + value if isinstance(value, bytes) else b"#%.17g" % value


def _text(value: Value) -> Value:
    if isinstance(value, JsonScalar):
        return bytes(value)
    return number_text(value) if isinstance(value, float) else value


def _texts(values: Iterable[Value], pace: Pace) -> Steps[Value]:
    texts: list[Value] = []
    for value in values:
        texts.append((yield from _texts(value, pace)) if isinstance(value, (tuple, list)) else _text(value))
        if pace.due():
            yield
    return tuple(texts)


def _content(plan: Plan, hit: Hit) -> dict[bytes, Any]:
    key, distance, _, figures = hit
    values = figures[plan.figure_count :]
    stored: dict[Any, bytes | None] | None = None
    if plan.query.load is None:
        stored = dict(zip(values[::2], values[1::2], strict=True))
        values = tuple(map(stored.get, plan.identifiers))
    content = {}
    for name, source, _ in plan.columns:
        if FIGURES < source < 0:
            content[name] = b"%.12g" % distance if source == DISTANCE else key
        elif (value := values[source] if source >= 0 else figures[FIGURES - source]) is not None:
            content[name] = value
    # The columns come first, and they win over stored fields of the same name.
    return {**content, **stored, **content} if stored else content


def flat(pairs: dict[bytes, Any]) -> tuple[Reply, ...]:
    """A map in the form of RESP2."""
    items: list[Reply] = []
    for pair in pairs.items():
        items += pair
    return tuple(items)


def _envelope(total: int, results: list[Reply]) -> Reply:
    return {
        b"attributes": (),
        b"format": b"STRING",
        b"results": results,
        b"total_results": total,
        b"warning": (),
    }


def info_reply(schema: Schema, maps: bool, cursor_count: int, shards: list[IndexStats]) -> Reply:
    """The reply to FT.INFO. Where Redis and valkey-search name a figure differently, it has both names."""
    progress = min((shard.backfill_progress for shard in shards), default=1.0)
    definition: dict[bytes, Reply] = {
        b"key_type": schema.key_type.encode(),
        b"prefixes": schema.prefixes,
        b"default_score": number_text(schema.score),
    }
    if schema.language != "english":
        definition[b"default_language"] = schema.language.encode()
    cursors: dict[bytes, Reply] = {b"global_idle": cursor_count, b"global_total": cursor_count}
    info: dict[bytes, Reply] = {
        b"index_name": schema.name,
        b"index_options": () if schema.highlights else (b"NOHL",),
        b"index_definition": definition if maps else flat(definition),
        b"attributes": [_attribute(field, maps) for field in schema.fields],
        b"num_docs": sum(shard.documents for shard in shards),
        b"max_doc_id": _NOT_MEASURED,
        b"num_terms": sum(shard.words for shard in shards),
        b"num_records": sum(shard.records for shard in shards),
        **dict.fromkeys(_REDIS_FIGURES, _NOT_MEASURED),
        b"hash_indexing_failures": sum(shard.failures for shard in shards),
        b"indexing": int(progress < 1),
        b"percent_indexed": progress,
        b"gc_stats": {} if maps else (),
        b"cursor_stats": cursors if maps else flat(cursors),
        **({} if schema.stop_words is None else {b"stopwords_list": schema.stop_words}),
        b"index_version": schema.version,
        b"aliases": schema.aliases,
        b"total_index_memory_sz_mb": sum(shard.memory_bytes for shard in shards) / 2**20,
        b"backfill_in_progress": b"%d" % (progress < 1),
        b"backfill_complete_percent": b"%f" % progress,
        b"mutation_queue_size": b"%d" % sum(shard.pending for shard in shards),
        b"state": b"backfill_in_progress" if progress < 1 else b"ready",
    }
    return info if maps else flat(info)


def _attribute(field: Field, maps: bool) -> Reply:
    """Redis's form, from which redisvl rebuilds the schema to compare it with its own."""
    kind = str(field.__struct_config__.tag).encode()
    pairs: dict[bytes, Reply] = {b"identifier": field.identifier, b"attribute": field.name, b"type": kind}
    flags = [word for word, (attribute, _) in FLAGS.items() if getattr(field, attribute, False)]
    if isinstance(field, TagField):
        pairs[b"SEPARATOR"] = field.separator
    elif isinstance(field, TextField):
        pairs[b"WEIGHT"] = number_text(field.weight)
    elif isinstance(field, VectorField):
        pairs |= {b"algorithm": field.algorithm.encode(), b"data_type": field.number_type.encode()}
        pairs |= {b"dim": field.dimensions, b"distance_metric": field.metric.encode()}
        if field.algorithm == "HNSW":
            pairs |= {b"M": field.m, b"ef_construction": field.ef_construction}
            pairs |= {b"ef_runtime": field.ef_runtime, b"epsilon": number_text(field.epsilon)}
    return {**pairs, b"flags": flags} if maps else (*flat(pairs), *flags)
