"""Builds the replies of FT.SEARCH, FT.AGGREGATE and FT.INFO.

With `maps`, a reply has the form that Redis sends in RESP3. Otherwise it is the array that Redis sends in
RESP2 and valkey-search in both protocols.
"""

from __future__ import annotations

from typing import Any

from node.engine.requests.reply import CommandError, Reply
from node.search.aggregation import ROWS_MAX, Run, aggregate
from node.search.expressions import Row, Value, as_number, number_text
from node.search.merging import Pace, Steps, drain, merge, truncate
from node.search.query import Hit, IndexStats, ShardResult
from node.search.request_parser import DISTANCE, PAGE, RESULTS_MAX, Plan
from node.search.schema import Field, Schema, TagField, TextField, VectorField


def search_reply(plan: Plan, maps: bool, results: list[ShardResult]) -> Steps[Reply]:
    """The reply to FT.SEARCH from the results of all shards."""
    total, hits = yield from merge(plan.query, results)
    pace = Pace() if len(hits) > PAGE else None  # the clock is not worth reading for one page
    items: list[Reply] = [] if maps else [total]
    for hit in hits[plan.offset : plan.offset + plan.count]:
        if maps:
            item: dict[bytes, Reply] = {b"id": hit[0]}
            if plan.sort_keys:
                item[b"sortkey"] = _sort_key(plan, hit)
            if plan.content:
                item[b"extra_attributes"] = _content(plan, hit)
            item[b"values"] = ()
            items.append(item)
        else:
            items.append(hit[0])
            if plan.sort_keys:
                items.append(_sort_key(plan, hit))
            if plan.content:
                items.append(_flat(_content(plan, hit)))
        if pace is not None and pace.due():
            yield
    if len(hits) > 1_000:
        yield from truncate(hits, 0)
    return _envelope(total, items) if maps else items


def aggregate_reply(plan: Plan, maps: bool, results: list[ShardResult]) -> Steps[Reply]:
    """The reply to FT.AGGREGATE from the results of all shards. Raises CommandError above a limit."""
    total, hits = yield from merge(plan.query, results)
    if min(total, plan.query.limit) > ROWS_MAX:  # not len(hits): a hit may expire before it is loaded
        yield from truncate(hits, 0)
        raise CommandError(
            f"ERR {total} keys match, but FT.AGGREGATE reads at most {ROWS_MAX}; narrow the query"
        )
    numeric = [column.name for column in plan.columns if column.numeric or column.source == DISTANCE]
    pace = Pace()
    rows: list[Row] = []
    for hit in drain(hits):
        row = _content(plan, hit)
        for name in numeric:
            if (number := as_number(row.get(name))) is not None:
                row[name] = number
        rows.append(row)
        if pace.due():
            yield
    run = Run()  # counts the computed values until the reply is complete
    rows = yield from aggregate(rows, plan.stages, run)
    if (count := len(rows)) > RESULTS_MAX:
        yield from truncate(rows, 0)
        raise CommandError(
            f"ERR the result has {count} rows, but a reply holds at most {RESULTS_MAX}; add LIMIT"
        )
    items: list[Reply] = [] if maps else [count]
    for row in drain(rows):
        for name, value in row.items():
            row[name] = (yield from _texts(value, pace)) if isinstance(value, tuple) else _text(value)
        items.append({b"extra_attributes": row, b"values": ()} if maps else _flat(row))
        if pace.due():
            yield
    return _envelope(count, items) if maps else items


def _sort_key(plan: Plan, hit: Hit) -> bytes | None:
    value = hit[1] if plan.query.sort_by is None and plan.query.nearest else hit[2]
    return None if value is None else b"$" + value if isinstance(value, bytes) else b"#%.17g" % value


def _text(value: Value) -> Value:
    return number_text(value) if isinstance(value, float) else value


def _texts(values: tuple[Value, ...], pace: Pace) -> Steps[Value]:
    texts = []
    for value in values:
        texts.append(_text(value))
        if pace.due():
            yield
    return tuple(texts)


def _content(plan: Plan, hit: Hit) -> dict[bytes, Any]:
    key, distance, _, values = hit
    stored: dict[Any, bytes | None] | None = None
    if plan.query.load is None:
        stored = dict(zip(values[::2], values[1::2], strict=True))
        values = tuple(map(stored.get, plan.identifiers))
    content = {}
    for name, source, _ in plan.columns:
        if source < 0:
            content[name] = b"%.12g" % distance if source == DISTANCE else key
        elif (value := values[source]) is not None:
            content[name] = value
    # The columns come first, and they win over stored fields of the same name.
    return {**content, **stored, **content} if stored else content


def _flat(pairs: dict[bytes, Any]) -> tuple[Reply, ...]:
    flat: list[Reply] = []
    for pair in pairs.items():
        flat += pair
    return tuple(flat)


def _envelope(total: int, results: list[Reply]) -> Reply:
    return {
        b"attributes": (),
        b"format": b"STRING",
        b"results": results,
        b"total_results": total,
        b"warning": (),
    }


def info_reply(schema: Schema, maps: bool, shards: list[IndexStats]) -> Reply:
    """The reply to FT.INFO. Where Redis and valkey-search name a figure differently, it has both names."""
    progress = min((shard.backfill_progress for shard in shards), default=1.0)
    definition: dict[bytes, Reply] = {
        b"key_type": schema.key_type.encode(),
        b"prefixes": schema.prefixes,
        b"default_score": b"1",
    }
    info: dict[bytes, Reply] = {
        b"index_name": schema.name,
        b"index_options": (),
        b"index_definition": definition if maps else _flat(definition),
        b"attributes": [_attribute(field, maps) for field in schema.fields],
        b"num_docs": sum(shard.documents for shard in shards),
        b"num_records": sum(shard.records for shard in shards),
        b"hash_indexing_failures": sum(shard.failures for shard in shards),
        b"total_index_memory_sz_mb": sum(shard.memory_bytes for shard in shards) / 2**20,
        b"indexing": int(progress < 1),
        b"percent_indexed": progress,
        b"backfill_in_progress": b"%d" % (progress < 1),
        b"backfill_complete_percent": b"%f" % progress,
        b"mutation_queue_size": b"%d" % sum(shard.pending for shard in shards),
        b"state": b"backfill_in_progress" if progress < 1 else b"ready",
    }
    return info if maps else _flat(info)


def _attribute(field: Field, maps: bool) -> Reply:
    """Redis's form, from which redisvl rebuilds the schema to compare it with its own."""
    kind = str(field.__struct_config__.tag).encode()
    pairs: dict[bytes, Reply] = {b"identifier": field.identifier, b"attribute": field.name, b"type": kind}
    flags = [b"SORTABLE"] * field.sortable
    if isinstance(field, TagField):
        pairs[b"SEPARATOR"] = field.separator
        flags += [b"CASESENSITIVE"] * field.case_sensitive
    elif isinstance(field, TextField):
        pairs[b"WEIGHT"] = b"1"
        flags += [b"NOSTEM"] * field.no_stem
    elif isinstance(field, VectorField):
        pairs |= {b"algorithm": field.algorithm.encode(), b"data_type": b"FLOAT32"}
        pairs |= {b"dim": field.dimensions, b"distance_metric": field.metric.encode()}
        if field.algorithm == "HNSW":
            pairs |= {b"M": field.m, b"ef_construction": field.ef_construction}
            pairs |= {b"ef_runtime": field.ef_runtime, b"epsilon": number_text(field.epsilon)}
    return {**pairs, b"flags": flags} if maps else (*_flat(pairs), *flags)
