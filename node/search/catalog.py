"""The catalog of index definitions, its encoding and its changes. No I/O.

A change is a function from one catalog to the next. The voters may apply it to its own result, so each
change is idempotent.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from gossip.register import Change, ChangeRefused
from gossip.search_register import SearchIndexes
from gossip.votes import Plain
from node.search.schema import Schema, decode_schema, encode_schema

INDEXES_MAX: Final = 1_000
CATALOG_BYTES_MAX: Final = 256 << 10  # a vote must fit into one frame of the cluster bus
SYNONYMS_MAX: Final = 10_000  # in all groups of an index


class Definition(msgspec.Struct, frozen=True):
    """One index. The field names are stored and sent.

    Attributes:
        database: the clients' number. The definition is the same for a spread and a whole database.
        schema: the encoded Schema, so that a member passes on what only a newer version understands.
        id: random. It differs between two FT.CREATE commands with the same words.
    """

    database: int
    name: bytes
    schema: bytes
    id: bytes

    @property
    def key(self) -> IndexKey:
        return self.database, self.name

    def __str__(self) -> str:
        return f"{self.name[:100].decode('utf-8', 'replace')!r} in database {self.database}"


type IndexKey = tuple[int, bytes]
type Catalog = Mapping[IndexKey, Definition]
type Edits = Mapping[IndexKey, Definition | None]
type CatalogChange = Callable[[Catalog], Catalog]


def encode(catalog: Catalog) -> bytes:
    return msgspec.msgpack.encode([catalog[key] for key in sorted(catalog)]) if catalog else b""


def decode(data: bytes) -> Catalog:
    """Raises ChangeRefused if the data is damaged."""
    try:
        definitions = msgspec.msgpack.decode(data, type=list[Definition]) if data else []
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise ChangeRefused(f"the search indexes cannot be read: {error}") from None
    return _limited({each.key: each for each in definitions})


def creating(definition: Definition) -> CatalogChange:
    """The change raises ChangeRefused if the name is taken, or at a limit."""

    def change(catalog: Catalog) -> Catalog:
        if catalog.get(definition.key, definition) != definition:
            raise ChangeRefused(f"Index already exists: {definition}")  # clients match the first words
        return _limited({**catalog, definition.key: definition})

    return change


def dropping(definition: Definition) -> CatalogChange:
    """A newer index of the same name stays."""
    return lambda catalog: {
        key: each for key, each in catalog.items() if (key, each.id) != (definition.key, definition.id)
    }


def altering(old: Definition, new: Definition) -> CatalogChange:
    """The change raises ChangeRefused if the index has changed meanwhile, or at a limit."""

    def change(catalog: Catalog) -> Catalog:
        if catalog.get(old.key) not in (old, new):
            raise ChangeRefused(f"the index {old} has changed meanwhile: repeat the command")
        return _limited({**catalog, old.key: new})

    return change


def aliasing(database: int, alias: bytes, index: bytes | None, *, replaces: bool) -> CatalogChange:
    """Gives the alias to an index, or with None to none.

    The change raises ChangeRefused if the index is gone, at a limit, or if another index has the alias and
    `replaces` is False.
    """

    def change(catalog: Catalog) -> Catalog:
        if index is not None and (database, index) not in catalog:
            raise ChangeRefused("Unknown index name")
        changed = dict(catalog)
        for key, definition in catalog.items():
            schema = _readable_schema(definition) if key[0] == database else None
            if schema is None or (alias in schema.aliases) == (schema.name == index):
                continue
            if schema.name != index and not replaces:
                raise ChangeRefused("Alias already exists")
            schema = msgspec.structs.replace(schema, aliases=tuple(sorted({*schema.aliases} ^ {alias})))
            changed[key] = msgspec.structs.replace(definition, schema=encode_schema(schema))
        return _limited(changed)

    return change


def adding_synonyms(key: IndexKey, group: bytes, words: list[bytes]) -> CatalogChange:
    """The change raises ChangeRefused if the index is gone, or at a limit."""

    def change(catalog: Catalog) -> Catalog:
        if key not in catalog or (schema := _readable_schema(catalog[key])) is None:
            raise ChangeRefused("Unknown index name")
        groups = dict(schema.synonyms)
        groups[group] = tuple(dict.fromkeys((*groups.get(group, ()), *words)))
        if sum(map(len, groups.values())) > SYNONYMS_MAX:
            raise ChangeRefused(f"an index has at most {SYNONYMS_MAX} synonyms")
        encoded = encode_schema(msgspec.structs.replace(schema, synonyms=tuple(groups.items())))
        return _limited({**catalog, key: msgspec.structs.replace(catalog[key], schema=encoded)})

    return change


def renamed(old: Definition, new: Definition) -> Schema | None:
    """The new schema if only aliases or synonyms differ, so that the index need not be built again."""
    before, after = _readable_schema(old), _readable_schema(new)
    if old.id != new.id or before is None or after is None:
        return None
    changed = msgspec.structs.replace(before, aliases=after.aliases, synonyms=after.synonyms)
    return after if changed == after else None


def _readable_schema(definition: Definition) -> Schema | None:
    try:
        return decode_schema(definition.schema)
    except msgspec.DecodeError, ValueError, RecursionError:
        return None  # a newer version wrote it


def restoring(backup: Catalog) -> CatalogChange:
    """The backup's indexes replace those of the same names. The change raises ChangeRefused at a limit."""
    return lambda catalog: _limited({**catalog, **backup})


def overlaid(catalog: Catalog, edits: Edits) -> Catalog:
    """The catalog with these definitions, and without the indexes that have None."""
    return {key: each for key, each in {**catalog, **edits}.items() if each is not None}


def swapped(catalog: Catalog, left: int, right: int) -> Catalog:
    """The catalog after SWAPDB."""
    other = {left: right, right: left}
    moved = (
        msgspec.structs.replace(each, database=other.get(each.database, each.database))
        for each in catalog.values()
    )
    return {each.key: each for each in moved}


def in_register(change: CatalogChange, initial: Catalog) -> Change:
    """The same change for the cluster's register. `initial` applies if the register was never written.

    The result raises ChangeRefused at a limit, because no member could read such a catalog.
    """

    def apply(data: Plain) -> Plain:
        old = SearchIndexes.from_data(data)
        catalog = encode(_limited(change(decode(old.catalog) if old.revision else initial)))
        if old.revision and catalog == old.catalog:
            return data
        return SearchIndexes(old.revision + 1, catalog).to_data()

    return apply


def _limited(catalog: Catalog) -> Catalog:
    if len(catalog) > INDEXES_MAX or len(encode(catalog)) > CATALOG_BYTES_MAX:
        raise ChangeRefused(
            f"the search indexes would exceed the limit of {INDEXES_MAX} definitions or"
            f" {CATALOG_BYTES_MAX >> 10} KiB of definitions"
        )
    return catalog
