"""The definition of a search index, as FT.CREATE gives it.

Definitions are stored and sent between members: never rename a field, and give a new field a default.
Defaults are not stored, because the size of the catalog is limited. So never change one.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from node.engine.search.documents import blank_separators
from node.search.languages import STOP_WORDS


class _Field(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part that all kinds of field share.

    Attributes:
        identifier: the field of the hash, or the JSON path.
        name: the name in queries: the word after AS, or else the identifier.
        sortable: its values are kept in order. SORTBY accepts every field but a vector or a point.
        keeps_case: UNF. SORTBY compares the stored bytes.
        no_index: no query matches the field.
        index_empty, index_missing: queries may ask for an empty value, and for a missing one.
        suffix_trie: only FT.INFO reads it. Every field takes suffix and wildcard terms.
    """

    identifier: bytes
    name: bytes
    sortable: bool = False
    keeps_case: bool = False
    no_index: bool = False
    index_empty: bool = False
    index_missing: bool = False
    suffix_trie: bool = False


class TagField(_Field, frozen=True, kw_only=True, tag="TAG"):
    """Labels, split at the one-byte `separator` and trimmed of blanks. An empty separator does not split."""

    separator: bytes = b","
    case_sensitive: bool = False


class NumericField(_Field, frozen=True, kw_only=True, tag="NUMERIC"):
    """A 64-bit floating-point number."""


class TextField(_Field, frozen=True, kw_only=True, tag="TEXT"):
    """Words, matched without regard to case. In a score, each counts `weight` times."""

    no_stem: bool = False
    weight: float = 1.0


class GeoField(_Field, frozen=True, kw_only=True, tag="GEO"):
    """A point: "longitude,latitude"."""


class VectorField(_Field, frozen=True, kw_only=True, tag="VECTOR"):
    """A vector. `m` and the attributes after it apply to HNSW only.

    Attributes:
        metric: the distance is the squared length of the difference (L2), 1 - the inner product (IP),
            or 1 - the cosine.
        number_type: that of the numbers in hashes and in queries. The index keeps FLOAT32.
        m: links per vector and layer.
        ef_construction, ef_runtime: candidates kept while inserting and while searching.
        epsilon: a range search explores vectors up to radius * (1 + epsilon).
    """

    algorithm: Literal["HNSW", "FLAT"]
    dimensions: int
    metric: Literal["L2", "IP", "COSINE"]
    number_type: str = "FLOAT32"
    m: int = 16
    ef_construction: int = 200
    ef_runtime: int = 10
    epsilon: float = 0.01


type Field = TagField | NumericField | TextField | GeoField | VectorField


class Schema(msgspec.Struct, frozen=True, kw_only=True, cache_hash=True, omit_defaults=True):
    """One index.

    Attributes:
        prefixes: at least one; the empty prefix covers every key.
        fields: queries refer to a field by its position here.
        version: 1 matches text without stems, stop words or scores, and sorts by bytes. Members that know
            only that version ignore the attributes that it lacks. 3 also separates words at punctuation and
            spaces outside ASCII.
        stop_words: folded. None selects the default.
        score: multiplies every score.
        highlights: False refuses HIGHLIGHT and SUMMARIZE.
        synonyms: the name and the folded words of each group.
    """

    name: bytes
    key_type: Literal["HASH", "JSON"] = "HASH"
    prefixes: tuple[bytes, ...] = (b"",)
    fields: tuple[Field, ...]
    version: Literal[1, 2, 3] = 1
    language: str = "english"
    stop_words: tuple[bytes, ...] | None = None
    score: float = 1.0
    aliases: tuple[bytes, ...] = ()
    highlights: bool = True
    synonyms: tuple[tuple[bytes, tuple[bytes, ...]], ...] = ()

    @property
    def ignored_words(self) -> frozenset[bytes]:
        """The stop words that apply."""
        return STOP_WORDS if self.stop_words is None else frozenset(self.stop_words)

    def blanked(self, text: bytes) -> bytes:
        """The text with blanks in place of the word separators outside ASCII, if the index has those."""
        return blank_separators(text) if self.version >= 3 else text

    @property
    def fits_version_1(self) -> bool:
        """Whether version 1 has all of its options."""
        return (self.language, self.score, self.stop_words or ()) == ("english", 1, ()) and not any(
            isinstance(field, GeoField)
            or (field.no_index or field.index_empty or field.index_missing or field.suffix_trie)
            or (isinstance(field, TextField) and field.weight != 1)
            or (isinstance(field, VectorField) and field.number_type != "FLOAT32")
            for field in self.fields
        )


def encode_schema(schema: Schema) -> bytes:
    """A schema that version 1 would match differently is wrapped in an array, which that version refuses."""
    has_text = any(isinstance(field, TextField) for field in schema.fields)
    wrapped = schema.version > 1 and (has_text or not schema.fits_version_1)
    return msgspec.msgpack.encode([schema] if wrapped else schema)


def decode_schema(data: bytes) -> Schema:
    """Raises msgspec.DecodeError, ValueError or RecursionError if this version cannot read it."""
    decoded: Schema | tuple[Schema] = _SCHEMA.decode(data)
    return decoded[0] if isinstance(decoded, tuple) else decoded


_SCHEMA: Final = msgspec.msgpack.Decoder(Schema | tuple[Schema])
