"""Queries that only list words, such as `red shoes` or `@title:(red | shoes)`.

What people type into a search box hardly repeats, and parsing the command takes longer than the search. So
the plan of one such query serves all that differ from it only in their words.
"""

from __future__ import annotations

import re
from typing import Final

import msgspec

from node.engine.search.documents import split_words
from node.search.query import And, Filter, Or, Word
from node.search.query_parser import QueryParser
from node.search.schema import Schema
from node.search.text_parser import TERMS_MAX, word_forms

_WORD: Final = rb"[\w\x80-\xff]++"
_MORE: Final = rb"{0,%d}" % (TERMS_MAX // 2)
PLAIN: Final = re.compile(
    rb"(?P<scope>@\w++:\()?(?P<words>%b(?:(?: ++%b)%b|(?: *+\| *+%b)%b))(?(scope)\))"
    % (_WORD, _WORD, _MORE, _WORD, _MORE)
)


def plain_query(schema: Schema, text: bytes) -> re.Match[bytes] | None:
    """The match of PLAIN. To it, a separator outside ASCII would be part of a word."""
    return PLAIN.fullmatch(text) if schema.blanked(text) == text else None


class Wording(msgspec.Struct, frozen=True):
    """How the words of a plain query become its filter. A `language` of None turns stemming off."""

    fields: tuple[int, ...]
    language: str | None
    stop_words: frozenset[bytes]

    def filter(self, text: bytes) -> Filter | None:
        """The filter for the group `words` of PLAIN. None if it has only stop words."""
        kept = [word for word in split_words(text) if word not in self.stop_words]
        words = [Word(self.fields, word_forms(word, self.language)) for word in kept]
        if len(words) < 2:
            return words[0] if words else None
        return Or(tuple(words)) if b"|" in text else And(tuple(words))


def wording_of(schema: Schema, parser: QueryParser, found: Filter | None) -> Wording | None:
    """None unless the query is plain, and `found`, the request's whole filter, has nothing but its words."""
    operands = found.operands if isinstance(found, (And, Or)) else (found,)
    words = [each for each in operands if isinstance(each, Word)]
    if not words or len(words) < len(operands) or not plain_query(schema, parser.text):
        return None
    if parser.synonyms or parser.slop >= 0 or parser.in_order:
        return None
    stems = not all(getattr(schema.fields[at], "no_stem", True) for at in words[0].fields)
    return Wording(words[0].fields, parser.language if stems else None, parser.stop_words)
