"""Parses the words, phrases and patterns of a query. query_parser.py has the rest of the language."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from node.engine.search.documents import EMPTY_TERM, split_words
from node.engine.search.folding import folded
from node.search.languages import STEM_MARK, stemmer
from node.search.query import Filter, Near, Or, Pattern, TextMatch, Word
from node.search.schema import Schema, TextField
from node.search.words import NAME, Parameters, Scanner

# The text fields in which a term may occur. None: the query has not named any.
type Scope = tuple[int, ...] | None

TERMS_MAX: Final = 256
SYNONYMS_MAX: Final = 256  # for all words of a query
NOTHING: Final = Or(())
STOP_WORD: Final = Or(())  # compared by identity: the clause around it leaves it out
NEEDS_VERSION_2: Final = "needs an index of version 2; drop this one and create it again"
WILDCARD: Final = re.compile(rb"w(?=['\"])")

_UNRANKED_WORD: Final = re.compile(rb"(?:[\w\x80-\xff]++|\\.)(?:[-.,'!?/\w\x80-\xff]++|\\.)*+", re.DOTALL)
_FUZZY: Final = re.compile(rb"%{1,3}")
_TERM_START: Final = re.compile(rb"[\w\x80-\xff\\$\"']")
_SPECIAL: Final = re.compile(rb"[*?\\]")


def literally(text: bytes) -> bytes:
    """A pattern that only this text fits."""
    return _SPECIAL.sub(rb"\\\g<0>", text)


def stored_form(text: bytes, *, folds: bool = True) -> bytes:
    """The bytes that an index stores for this text."""
    if folds:
        text = folded(text)
    return text.replace(b"\xfe", b"\xfe\x00").replace(b"\xff", b"\xfe\x01")


def word_forms(word: bytes, language: str | None) -> tuple[bytes, ...]:
    """As in Redis: the word, the other words with its stem, and the stem as a word."""
    if language is None:
        return (word,)
    stem = stemmer(language)(word)
    return (word, STEM_MARK + stem) if stem == word else (word, STEM_MARK + stem, stem)


@lru_cache(maxsize=16)
def _synonym_groups(schema: Schema) -> dict[bytes, list[tuple[bytes, ...]]]:
    groups: dict[bytes, list[tuple[bytes, ...]]] = {}
    for _, words in schema.synonyms:
        for word in words:
            groups.setdefault(word, []).append(words)
    return groups


class TextParser(Scanner):
    """Set the attributes from the command's options before parsing.

    Attributes:
        language: None turns stemming off.
        synonyms: whether a word also finds those of its groups.
        has_words: the query has a word that scores.
    """

    def __init__(self, schema: Schema, text: bytes, parameters: Parameters) -> None:
        super().__init__(text, "the query", parameters)
        self._schema, self._fields = schema, schema.fields
        self._blanked = schema.blanked(text)
        self._terms = self._synonym_count = 0
        self.synonyms = bool(schema.synonyms)
        self.language: str | None = schema.language
        self.stop_words = schema.ignored_words
        self.default_scope: Scope = None
        self.has_words = False

    def _match_words(self, pattern: re.Pattern[bytes]) -> bytes:
        """As `match`, but the index's word separators outside ASCII read as blanks. In a tag they do not."""
        found = pattern.match(self._blanked, self.at, len(self.text))
        if found is None:
            return b""
        self.move_to(found.end())
        return found[0]

    def _count_terms(self, count: int) -> None:
        self._terms += count
        if self._terms > TERMS_MAX:
            raise self.error(f"a query has at most {TERMS_MAX} terms")

    def _text_fields(self, scope: Scope) -> dict[int, TextField]:
        positions = scope or self.default_scope or range(len(self._fields))
        return {at: field for at in positions if isinstance(field := self._fields[at], TextField)}

    def _text(self, scope: Scope) -> Filter:
        start = self.at
        read = self._unranked_text if self._schema.version == 1 else self._ranked_text
        found = read(scope)
        if found is not STOP_WORD and not self._text_fields(scope):
            raise self.error("the index has no TEXT field; use @field:{tag} or @field:[low high]", start)
        return found

    def _unranked_text(self, scope: Scope) -> Filter:
        start = self.at
        if self.text.startswith((b"*", b"%", b"w'"), start):
            raise self.error(f"a suffix, wildcard or fuzzy term {NEEDS_VERSION_2}")
        # The engine splits a phrase into words as it splits a document, so it needs the escapes.
        phrase = self.literal(keep_escapes=True)
        if phrase is None and not (phrase := self.match(_UNRANKED_WORD)):
            raise self.error("expected a word" if scope else "expected @field, a word, '(' or '*'")
        end = self.at
        adjacent = self.text[start:end] == phrase or not self.text[end - 1 : end].isspace()
        prefix = adjacent and self.accept(b"*")
        if prefix and _UNRANKED_WORD.match(self.text, end + 1):
            raise self.error("'*' is supported only at the end of a word", end)
        matches = [TextMatch(at, phrase, prefix) for at in self._text_fields(scope)]
        self._count_terms(len(matches) - 1)
        return matches[0] if len(matches) == 1 else Or(tuple(matches))

    def _starts_term(self, at: int) -> bool:
        return _TERM_START.match(self.text, at) is not None

    def _ranked_text(self, scope: Scope) -> Filter:
        fields = {at: field for at, field in self._text_fields(scope).items() if not field.no_index}
        start, positions = self.at, tuple(fields)
        terms: list[Filter]
        if self.match(WILDCARD):
            terms = [Pattern(positions, self._wildcard(folds=True))]
        elif marks := self.match(_FUZZY):
            terms = [Pattern(positions, word, len(marks)) for word in split_words(self._words(scope)[0])]
            self.expect(marks)
        else:
            suffix = self.accept(b"*")
            is_quoted = self.text.startswith((b'"', b"'"), self.at)
            text, adjacent = self._words(scope)
            prefix, words = adjacent and self.accept(b"*"), split_words(text)
            if not text:
                if not any(field.index_empty for field in fields.values()):
                    raise self.error("an empty string needs a field with INDEXEMPTY", start)
                words = [EMPTY_TERM]
            stems = not is_quoted and not all(field.no_stem for field in fields.values())
            terms = []
            for at, word in enumerate(words):
                before, after = b"*" * (suffix and at == 0), b"*" * (prefix and at == len(words) - 1)
                if before or after:
                    terms.append(Pattern(positions, before + literally(word) + after))
                elif word not in self.stop_words:
                    self._count_terms(bool(terms))
                    forms = word_forms(word, self.language if stems else None)
                    if self.synonyms and not is_quoted:
                        forms = self._with_synonyms(word, forms)
                    terms.append(Word(positions, forms))
        if not terms:
            return STOP_WORD
        if not fields:
            return NOTHING
        self.has_words = True
        return terms[0] if len(terms) == 1 else Near(tuple(terms), 0, True)

    def _words(self, scope: Scope) -> tuple[bytes, bool]:
        """Reads a word, a string or a parameter. Also returns whether the next token touches it."""
        start = self.at
        text = self.literal(keep_escapes=True)
        if text is None and not (text := self._match_words(NAME)):
            raise self.error("expected a word" if scope else "expected @field, a word, '(' or '*'")
        adjacent = self.text[start : self.at] == text or not self.text[self.at - 1 : self.at].isspace()
        return self._schema.blanked(text), adjacent

    def _wildcard(self, *, folds: bool) -> bytes:
        """Reads the string after `w`, which may name a parameter."""
        start = self.at
        if self.text.startswith(b"$", start + 1):
            self.move_to(start + 1)
            pattern = self.literal()
            self.expect(self.text[start : start + 1])
        else:
            pattern = self.literal(keep_escapes=True)
        return stored_form(pattern or b"", folds=folds)

    def _with_synonyms(self, word: bytes, forms: tuple[bytes, ...]) -> tuple[bytes, ...]:
        for group in _synonym_groups(self._schema).get(word, ()):
            forms += group
            self._synonym_count += len(group)
            if self._synonym_count > SYNONYMS_MAX:
                raise self.error(f"the words of a query have at most {SYNONYMS_MAX} synonyms")
        return tuple(dict.fromkeys(forms))
