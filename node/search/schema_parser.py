"""Parses the arguments of FT.CREATE and FT.ALTER."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from node.engine.search.documents import blank_separators, split_words
from node.engine.search.number_types import NUMBER_BYTES
from node.search.languages import LANGUAGES
from node.search.schema import Field, GeoField, NumericField, Schema, TagField, TextField, VectorField
from node.search.words import Words

FIELDS_MAX: Final = 64
PREFIXES_MAX: Final = 16
DIMENSIONS_MAX: Final = 32_768
EF_MAX: Final = 4_096
WEIGHT_MAX: Final = 1_000
SYNONYM_BYTES_MAX: Final = 128

_HNSW_RANGES: Final = {b"M": (2, 512), b"EF_CONSTRUCTION": (1, EF_MAX), b"EF_RUNTIME": (1, EF_MAX)}
_KINDS: Final[dict[str, type[Field]]] = {
    "TAG": TagField,
    "NUMERIC": NumericField,
    "TEXT": TextField,
    "GEO": GeoField,
    "VECTOR": VectorField,
}
_SCALARS: Final = ("TAG", "NUMERIC", "TEXT", "GEO")
# By keyword: the attribute that it sets, and the kinds that take it. FT.INFO lists them in this order.
FLAGS: Final = {
    b"CASESENSITIVE": ("case_sensitive", ("TAG",)),
    b"SORTABLE": ("sortable", _SCALARS),
    b"UNF": ("keeps_case", _SCALARS),
    b"NOSTEM": ("no_stem", ("TEXT",)),
    b"NOINDEX": ("no_index", _SCALARS),
    b"WITHSUFFIXTRIE": ("suffix_trie", ("TAG", "TEXT")),
    b"INDEXEMPTY": ("index_empty", ("TAG", "TEXT")),
    b"INDEXMISSING": ("index_missing", tuple(_KINDS)),
}


def parse_schema(args: list[bytes]) -> Schema:
    """Parses the arguments that follow the word FT.CREATE.

    Raises:
        CommandError: names the argument that is wrong or not supported.
    """
    words = Words([b"FT.CREATE", *args], 1)
    name = words.take("the index name")
    options: dict[str, Any] = {}
    prefixes: list[bytes] = []
    while (option := words.keyword("SCHEMA")) != b"SCHEMA":
        match option:
            case b"ON":
                options["key_type"] = _one_of(words, "HASH", "JSON")
            case b"PREFIX":
                listed = words.counted("PREFIX")
                while listed:
                    prefixes.append(listed.take("a prefix"))
                    if len(prefixes) > PREFIXES_MAX:
                        raise listed.error(f"an index has at most {PREFIXES_MAX} prefixes")
            case b"SCORE":
                options["score"] = words.number("SCORE", 1)
            case b"LANGUAGE":
                options["language"] = read_language(words)
            case b"STOPWORDS":
                listed, stop_words = words.counted("STOPWORDS"), []
                while listed:
                    stop_words += split_words(blank_separators(listed.take("a word")))
                options["stop_words"] = tuple(stop_words)
            case b"NOSTOPWORDS":
                options["stop_words"] = ()
            case b"NOHL" | b"NOOFFSETS":
                options["highlights"] = False
            case b"NOFREQS" | b"WITHOFFSETS" | b"MAXTEXTFIELDS":
                pass  # hints about memory
            case _:
                raise words.error("this option is not supported")
    schema = Schema(name=name, prefixes=tuple(prefixes or [b""]), fields=(), version=3, **options)
    return _with_fields(schema, words)


def parse_alteration(schema: Schema, args: list[bytes]) -> Schema:
    """The schema after a whole FT.ALTER command. Raises CommandError like `parse_schema`."""
    words = Words(args, 2)
    _one_of(words, "SCHEMA")
    _one_of(words, "ADD")
    altered = _with_fields(schema, words)
    if altered.version == 1 and not altered.fits_version_1:
        raise words.error("these fields need an index of version 2; drop this one and create it again")
    return altered


def parse_synonyms(schema: Schema, args: list[bytes]) -> tuple[bytes, list[bytes]]:
    """The group and the folded words of a whole FT.SYNUPDATE command. Raises CommandError."""
    words, synonyms = Words(args, 2), list[bytes]()
    group = words.take("the group")
    words.accept(b"SKIPINITIALSCAN")  # no key is ever scanned: queries look the synonyms up
    while words or not synonyms:
        split = split_words(schema.blanked(words.take("a word", SYNONYM_BYTES_MAX)))
        if len(split) != 1:
            raise words.error("a synonym must be one word")
        synonyms += split
    return group, synonyms


def read_language(words: Words) -> str:
    """Reads the argument after LANGUAGE."""
    language = words.take("a language").decode("latin-1").lower()
    if language not in LANGUAGES:
        raise words.error("this language is not supported")
    return language


def _with_fields(schema: Schema, words: Words) -> Schema:
    fields = {field.name: field for field in schema.fields}
    while words or len(fields) == len(schema.fields):
        identifier = words.take("a field")
        if len(fields) == FIELDS_MAX:
            raise words.error(f"an index has at most {FIELDS_MAX} fields")
        alias = words.take("the field's name") if words.accept(b"AS") else identifier
        if alias in fields:
            raise words.error("Duplicate field in schema")
        fields[alias] = _field(words, identifier, alias, schema.key_type)
    return replace(schema, fields=tuple(fields.values()))


def _one_of(words: Words, *choices: str) -> str:
    what = " or ".join(choices)
    word = words.keyword(what).decode("latin-1")
    if word not in choices:
        raise words.error(f"not supported; expected {what}")
    return word


def _field(words: Words, identifier: bytes, name: bytes, key_type: str) -> Field:
    kind = _one_of(words, *_KINDS)
    options: dict[str, Any] = {"identifier": identifier, "name": name}
    if kind == "VECTOR":
        options |= _vector_options(words)
    if kind == "TAG" and key_type == "JSON":
        options["separator"] = b""  # a document lists its tags in an array
    while True:
        if flag := next((flag for word, flag in FLAGS.items() if words.accept(word)), None):
            if kind not in flag[1]:
                raise words.error(f"not an option of {kind}")
            options[flag[0]] = True
        elif kind == "TAG" and words.accept(b"SEPARATOR"):
            options["separator"] = words.take("the separator")
            if len(options["separator"]) > 1:
                raise words.error("the separator must be one byte")
        elif kind == "TEXT" and words.accept(b"WEIGHT"):
            options["weight"] = words.number("WEIGHT", WEIGHT_MAX)
        elif words.accept(b"PHONETIC"):
            raise words.error("this option is not supported")
        else:
            return _KINDS[kind](**options)


def _vector_options(words: Words) -> dict[str, Any]:
    algorithm = _one_of(words, "HNSW", "FLAT")
    options: dict[str, Any] = {"algorithm": algorithm}
    pairs = words.counted(algorithm)
    missing = {b"TYPE", b"DIM", b"DISTANCE_METRIC"}
    while pairs:
        option = pairs.keyword()
        missing.discard(option)
        if option == b"TYPE":
            options["number_type"] = _one_of(pairs, *NUMBER_BYTES)
        elif option == b"DIM":
            options["dimensions"] = pairs.integer("DIM", 1, DIMENSIONS_MAX)
        elif option == b"DISTANCE_METRIC":
            options["metric"] = _one_of(pairs, "L2", "IP", "COSINE")
        elif option in (b"INITIAL_CAP", b"BLOCK_SIZE"):
            pairs.integer(option.decode())  # allocation hints: an index grows on demand
        elif algorithm == "HNSW" and option in _HNSW_RANGES:
            options[option.decode().lower()] = pairs.integer(option.decode(), *_HNSW_RANGES[option])
        elif algorithm == "HNSW" and option == b"EPSILON":
            options["epsilon"] = pairs.number("EPSILON", 1_000)
        else:
            raise pairs.error(f"not an option of {algorithm}")
    if missing:
        raise words.error(f"the vector field's options end here without {min(missing).decode()}")
    return options
