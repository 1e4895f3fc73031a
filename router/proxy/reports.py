"""Joins the reports of the router and the primaries: logs, latencies and memory.

The proxy answers some commands itself and forwards the others, so each process has only a part.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from itertools import accumulate, chain
from typing import Any, Final

from node.command_facts import ReportJoin
from node.engine.requests.reply import OK, Reply, Verbatim
from node.engine.requests.steps import Steps

# For each process, the router first: its name, and its reply as in RESP2.
type Reports = Mapping[str, Any]
type Join = Callable[[Reports, Sequence[bytes]], Reply | Steps[Reply]]

USUAL_COUNT: Final = 10
WAIT_S: Final = 2.0  # a primary that takes longer is left out, unless the command changes something


def join_in_steps(join: ReportJoin, reports: Reports, words: Sequence[bytes]) -> Steps[Reply]:
    """The reply to the command `words`."""
    yield
    result = JOINS[join](reports, words)
    reply = (yield from result) if isinstance(result, Generator) else result
    yield
    return reply


def _pairs(row: Sequence[Any]) -> dict[Any, Any]:
    return dict(zip(row[::2], row[1::2], strict=True))


def _done(_reports: Reports, _words: Sequence[bytes]) -> Reply:
    return OK


def _total(reports: Reports, _words: Sequence[bytes]) -> Reply:
    return int(sum(reports.values()))


def _texts(reports: Reports, _words: Sequence[bytes]) -> Reply:
    """A paragraph for each process."""
    return Verbatim(b"txt", b"\n".join(b"# %b\n%b" % (name.encode(), text) for name, text in reports.items()))


def _first(entries: list[Any], words: Sequence[bytes]) -> list[Any]:
    """As many entries as the command asks for; a negative count means all."""
    count = int(words[2]) if len(words) > 2 else USUAL_COUNT
    return entries if count < 0 else entries[:count]


def _newest_calls(reports: Reports, words: Sequence[bytes]) -> Reply:
    """Times are whole seconds. Within one, each process's newest entry comes first, the router's last."""
    ranked = [
        (-entry[1], age, -place, entry)
        for place, entries in enumerate(reports.values())
        for age, entry in enumerate(entries)
    ]
    return _first([entry for *_, entry in sorted(ranked, key=lambda each: each[:3])], words)


def _newest_entries(reports: Reports, words: Sequence[bytes]) -> Reply:
    return _first(sorted(chain.from_iterable(reports.values()), key=lambda entry: -entry[0]), words)


def _denials(reports: Reports, words: Sequence[bytes]) -> Reply:
    if words[2:] and words[2].lower() == b"reset":
        return OK
    entries = [_pairs(entry) for entry in chain.from_iterable(reports.values())]
    for entry in entries:
        entry[b"age-seconds"] = float(entry[b"age-seconds"])
    entries.sort(key=lambda entry: entry[b"age-seconds"])
    return [] if words[2:] and int(words[2]) < 0 else _first(entries, words)


def _latest(reports: Reports, _words: Sequence[bytes]) -> Reply:
    events: dict[bytes, list[Any]] = {}
    for name, *sample, worst_ms in chain.from_iterable(reports.values()):
        _, *known, known_ms = events.get(name, [name, *sample, worst_ms])
        events[name] = [name, *max(sample, known), max(worst_ms, known_ms)]
    return list(events.values())


def _history(reports: Reports, _words: Sequence[bytes]) -> Reply:
    worst_of_each_second = dict(sorted(chain.from_iterable(reports.values())))
    return [list(sample) for sample in worst_of_each_second.items()]


def _histograms(reports: Reports, _words: Sequence[bytes]) -> Steps[Reply]:
    calls: dict[bytes, Counter[int]] = {}
    for report in reports.values():
        for name, entry in _pairs(report).items():
            yield
            calls.setdefault(name, Counter()).update(dict(_buckets(_pairs(entry)[b"histogram_usec"])))
    joined: dict[bytes, Any] = {}
    for name, counts in calls.items():
        yield
        bounds = sorted(counts)
        so_far = dict(zip(bounds, accumulate(counts[bound] for bound in bounds), strict=True))
        joined[name] = {b"calls": counts.total(), b"histogram_usec": so_far}
    return joined


def _buckets(cumulative: Sequence[int]) -> Iterator[tuple[int, int]]:
    before = 0
    for bound, so_far in _pairs(cumulative).items():
        yield bound, so_far - before
        before = so_far


def _sums(reports: Reports, _words: Sequence[bytes]) -> Reply:
    rows = list(map(_pairs, reports.values()))
    return {name: sum(row.get(name, 0) for row in rows) for name in dict.fromkeys(chain(*rows))}


def _memory_stats(reports: Reports, _words: Sequence[bytes]) -> Reply:
    """The primaries' sums, as in INFO. Ratios are weighted by each primary's memory."""
    own, *rows = map(_pairs, reports.values())
    rows = rows or [own]
    used = sum(row[b"total.allocated"] + 1 for row in rows)
    joined: dict[bytes, Any] = {
        name: sum(row.get(name, 0) for row in rows)
        if isinstance(value, int)
        else sum(float(row.get(name, 0)) * (row[b"total.allocated"] + 1) for row in rows) / used
        for name, value in rows[0].items()
    }
    joined[b"keys.bytes-per-key"] = (
        joined[b"keys.count"] and joined[b"dataset.bytes"] // joined[b"keys.count"]
    )
    return joined


JOINS: Final[dict[ReportJoin, Join]] = {
    "newest_calls": _newest_calls,
    "total": _total,
    "done": _done,
    "newest_entries": _newest_entries,
    "denials": _denials,
    "latest": _latest,
    "history": _history,
    "histograms": _histograms,
    "texts": _texts,
    "sums": _sums,
    "memory_stats": _memory_stats,
}
# Redis's words, which have no code.
DISABLED: Final = "ERR unknown command"  # of a primary whose rename-command has removed the report
NO_SAMPLES: Final = "ERR No samples available"  # LATENCY GRAPH, of a process that has not seen the event
