"""Reads from a snapshot's aux fields which of its databases are whole, and decides how a restore names keys.

The functions raise SnapshotError if a field is damaged.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from node.databases import COUNT_FIELD, DATABASES_MAX, SNAPSHOT_FIELD, USUAL_COUNT
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING, SnapshotError
from node.engine.data.translation import Translation

type Aux = Mapping[bytes, bytes]

NAMES_FIELD: Final = b"key-names-1"  # only in files that a tool has converted
OWN_NAMES: Final = b"own"  # an export: no database is whole, whatever its setting says
STORED_NAMES: Final = b"stored"  # made from a cluster's AOF, which has no layout: any database may be whole


def _saved_layout(aux: Aux, count: int) -> DatabaseLayout:
    try:
        text = aux.get(SNAPSHOT_FIELD, b"0").decode()
        layout = DatabaseLayout.parse(int(aux.get(COUNT_FIELD, max(count, USUAL_COUNT))), text)
    except ValueError:
        raise SnapshotError("its spread-databases is damaged") from None
    return replace(layout, count=min(layout.count, DATABASES_MAX))


def saved_whole(aux: Aux, here: DatabaseLayout | None = None) -> list[int]:
    """The databases whose prefixes mark keys in the file. `here`: the reader's layout, if it is a cluster."""
    names = aux.get(NAMES_FIELD)
    if names == OWN_NAMES or not aux.keys() & {
        NAMES_FIELD,
        SNAPSHOT_FIELD,
        CLUSTER_DATABASES,
        SLOTS_ARRIVING,
    }:
        return []
    whole = _saved_layout(aux, here.count if here else 0).whole
    if SNAPSHOT_FIELD not in aux and here is not None and not here.isolated:
        whole = here.whole  # the others keep their stored names, because both kinds may have keys
    return [0, *whole] if names == STORED_NAMES else whole


def setting_to_adopt(aux: Aux, here: DatabaseLayout | None) -> str:
    """The `spread-databases` that a cluster takes from the file, because it has set none; otherwise ''."""
    is_open = here is not None and not here.isolated
    return _saved_layout(aux, 0).text if is_open and SNAPSHOT_FIELD in aux else ""


def translation_into(here: DatabaseLayout | None, aux: Aux, *, adopts: bool = False) -> Translation | None:
    """
    Args:
        here: None without cluster mode.
        adopts: the cluster will have `setting_to_adopt`.
    Returns:
        None if neither side has whole databases.
    """
    if adopts and here is not None and (text := setting_to_adopt(aux, here)):
        here = DatabaseLayout.parse(here.count, text)
    source, target = saved_whole(aux, here), here.whole if here else []
    return Translation(source, target) if source or target else None
