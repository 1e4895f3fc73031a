"""HIGHLIGHT and SUMMARIZE of FT.SEARCH. The node that replies finds the query's words again in the texts."""

from __future__ import annotations

import heapq
from array import array
from bisect import bisect_left
from collections.abc import Iterator
from typing import Final, NamedTuple

from node.engine.requests.queries import QueryMemory
from node.engine.requests.reply import CommandError
from node.engine.requests.steps import Steps
from node.engine.search.documents import split_words
from node.engine.search.filters import word_fits
from node.search import query as clauses
from node.search.languages import STEM_MARK, stemmer
from node.search.merging import Pace
from node.search.query import Filter, Pattern, Word
from node.search.schema import Schema
from node.search.words import NAME, Words

FRAGMENTS_MAX: Final = 100
FRAGMENT_WORDS_MAX: Final = 1_000
TEXT_BYTES_MAX: Final = 8 << 20  # of one text with its tags, which is copied in one step
KNOWN_WORDS_MAX: Final = 4_096
_KNOWN_BYTES_MAX: Final = 512  # of a word whose term is remembered


class Highlight(NamedTuple):
    """The tags around each matching word. Without `fields`, all TEXT fields get them."""

    fields: frozenset[int]
    before: bytes = b"<b>"
    after: bytes = b"</b>"


class Summary(NamedTuple):
    """The best `fragments`, of `length` words each. Without `fields`, of all TEXT fields."""

    fields: frozenset[int]
    fragments: int = 3
    length: int = 20
    separator: bytes = b"... "


def read_highlight(words: Words, fields: frozenset[int]) -> Highlight:
    """Reads the options after HIGHLIGHT and its FIELDS."""
    if words.accept(b"TAGS"):
        return Highlight(fields, words.take("the opening tag"), words.take("the closing tag"))
    return Highlight(fields)


def read_summary(words: Words, fields: frozenset[int]) -> Summary:
    """Reads the options after SUMMARIZE and its FIELDS."""
    summary = Summary(fields)
    while True:
        if words.accept(b"FRAGS"):
            summary = summary._replace(fragments=words.integer("FRAGS", 1, FRAGMENTS_MAX))
        elif words.accept(b"LEN"):
            summary = summary._replace(length=words.integer("LEN", 1, FRAGMENT_WORDS_MAX))
        elif words.accept(b"SEPARATOR"):
            summary = summary._replace(separator=words.take("the separator"))
        else:
            return summary


class Marking(NamedTuple):
    """`names` has each name under which a reply may hold a text, with the TEXT fields that index it."""

    schema: Schema
    matching: Filter | None
    names: dict[bytes, frozenset[int]]
    highlight: Highlight | None
    summary: Summary | None


class Marker:
    """Rewrites the texts of one reply. They count as memory of the query while this object lives."""

    def __init__(self, marking: Marking) -> None:
        self._marking, self._pace, self._memory = marking, Pace(), QueryMemory()
        self._terms = list(_terms(marking.matching))
        self._known: dict[tuple[frozenset[int], bytes], int] = {}

    def rewrite(self, content: dict[bytes, bytes]) -> Steps[None]:
        """Changes the fields of one key in place. Raises CommandError if a text becomes too long."""
        _, _, names, any_highlight, any_summary = self._marking
        for name, fields in names.items():
            highlight = any_highlight if _applies(any_highlight, fields) else None
            summary = any_summary if _applies(any_summary, fields) else None
            if name in content and (highlight or summary):
                content[name] = yield from self._rewritten(content[name], fields, highlight, summary)
                self._memory.add(len(content[name]))

    def _rewritten(
        self, text: bytes, fields: frozenset[int], highlight: Highlight | None, summary: Summary | None
    ) -> Steps[bytes]:
        # The offsets of all words; then the numbers of those that match, and the term that each matches.
        starts, ends, found, terms = array("I"), array("I"), array("I"), array("I")
        for word in NAME.finditer(self._marking.schema.blanked(text)):
            if (term := self._known.get((fields, word[0]))) is None:
                term = yield from self._term_of(fields, word[0])
            if term >= 0:
                found.append(len(starts))
                terms.append(term)
            starts.append(word.start())
            ends.append(word.end())
            if self._pace.due():
                yield
        if summary is None or not starts:
            pieces = [(0, len(text), b"")]
        elif not found:
            pieces = [(0, ends[min(summary.length, len(ends)) - 1], b"")]
        else:
            best = yield from self._fragments(summary, found, terms, len(starts))
            pieces = [(starts[first], ends[last], summary.separator) for first, last in best]
        out = bytearray()
        for at, end, separator in pieces:
            copied = at
            for number in found[bisect_left(found, at, key=starts.__getitem__) :]:
                if highlight is None or starts[number] >= end:
                    break
                out += text[copied : starts[number]] + highlight.before
                out += text[starts[number] : ends[number]] + highlight.after
                copied = ends[number]
                if len(out) > TEXT_BYTES_MAX:
                    raise CommandError(f"ERR a text with its tags exceeds {TEXT_BYTES_MAX >> 20} MiB")
                if self._pace.due():
                    yield
            out += text[copied:end] + separator
            if self._pace.due():
                yield
        return bytes(out)

    def _fragments(
        self, summary: Summary, found: array[int], terms: array[int], word_count: int
    ) -> Steps[list[tuple[int, int]]]:
        """The first and last word of the fragments with the most different terms, in the text's order."""
        best: list[tuple[int, int, int, int]] = []
        at, free = 0, 0  # fragments do not overlap
        while at < len(found):
            end = bisect_left(found, found[at] + summary.length)
            spare = summary.length - (found[end - 1] - found[at] + 1)
            limit = found[end] if end < len(found) else word_count
            first = max(free, min(found[at] - spare // 2, limit - summary.length))
            free = min(first + summary.length, limit)
            heapq.heappush(best, (len(set(terms[at:end])), end - at, -first, free - 1))
            if len(best) > summary.fragments:
                heapq.heappop(best)
            at = end
            if self._pace.due():
                yield
        return sorted((-first, last) for _, _, first, last in best)

    def _term_of(self, fields: frozenset[int], written: bytes) -> Steps[int]:
        """The number of the first term that a word matches, or -1."""
        schema, word, matched = self._marking.schema, b"".join(split_words(written)), -1
        no_stem = all(getattr(schema.fields[at], "no_stem", True) for at in fields)
        forms = {word} if no_stem else {word, STEM_MARK + stemmer(schema.language)(word)}
        for number, term in enumerate(() if word in schema.ignored_words else self._terms):
            if not fields.isdisjoint(term.fields) and (
                not forms.isdisjoint(term.forms)
                if isinstance(term, Word)
                else word_fits(word, term.pattern, term.edits)
            ):
                matched = number
                break
            if self._pace.due():
                yield
        if len(self._known) < KNOWN_WORDS_MAX and len(written) <= _KNOWN_BYTES_MAX:
            self._known[fields, written] = matched
        return matched


def _applies(option: Highlight | Summary | None, fields: frozenset[int]) -> bool:
    return option is not None and (not option.fields or not fields.isdisjoint(option.fields))


def _terms(clause: Filter | None) -> Iterator[Word | Pattern]:
    """All terms but the negated ones."""
    match clause:
        case Word() | Pattern():
            yield clause
        case clauses.And(operands) | clauses.Or(operands) | clauses.Near(operands):
            for operand in operands:
                yield from _terms(operand)
        case clauses.Optionally(operand) | clauses.Weighted(operand):
            yield from _terms(operand)
