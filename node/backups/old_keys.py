"""Keeps the keys of some databases aside while a restore replaces them, in case it fails.

Neither replicas nor the AOF learn of it. A whole database shares the nodes' database 0 with others, so its
keys are sorted out into a hidden database, which is empty while no slot moves. Tables move at once. Only the
keys that share the slot of a whole database move one by one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING

from node.engine.data.database_layout import FlushScope
from node.engine.data.flushing import flush, names_of
from node.engine.data.hidden_databases import ARRIVING
from node.engine.structures.whole_databases import home_of

if TYPE_CHECKING:
    from node.engine.data.keyspace import Keyspace
    from node.engine.requests.engine import Engine


def set_databases_aside(engine: Engine, numbers: frozenset[int]) -> Callable[[], None]:
    """Empties these databases. `keyspace.drop_aside` frees their keys.

    Returns:
        A function that deletes their new keys, and brings back the old ones unless they were freed.
    """
    keyspace, layout = engine.keyspace, engine.database_layout
    shared = frozenset(each for each in numbers if engine.cluster and (each == 0 or layout.is_whole(each)))
    separate = sorted(numbers - shared)
    if not shared:
        keyspace.set_some_aside(separate)
        return partial(keyspace.take_some_back, separate)

    scope = FlushScope(shared, spares=False)
    if 0 in shared and not layout.is_whole(0):
        scope = FlushScope(frozenset(layout.prefixed) - shared, spares=True)
    hidden = ARRIVING * keyspace.shown_count
    _sort_out(keyspace, scope, hidden)
    keyspace.set_some_aside([*separate, hidden])

    def take_back() -> None:
        flush(keyspace, 0, scope)
        keyspace.take_some_back([*separate, hidden])
        _merge(keyspace, hidden)

    return take_back


def _sort_out(keyspace: Keyspace, scope: FlushScope, hidden: int) -> None:
    """Moves the keys of a scope from database 0 to the hidden one."""
    if scope.spares:
        keyspace.swap(0, hidden)
        plain_place = hidden
        wholes_place = 0
    else:
        plain_place = 0
        wholes_place = hidden

    for slot in set(map(home_of, scope.wholes)):
        keyspace.shift_slot(plain_place, wholes_place, slot)
    for neighbours in names_of(keyspace, wholes_place, FlushScope(scope.wholes, spares=True)):
        _move(keyspace, neighbours, wholes_place, plain_place)


def _merge(keyspace: Keyspace, hidden: int) -> None:
    """Moves all keys of the hidden database to database 0."""
    if len(keyspace.filled_slots(hidden)) > len(keyspace.filled_slots(0)):
        keyspace.swap(0, hidden)

    for slot in keyspace.filled_slots(hidden):
        source, target = sorted((0, hidden), key=lambda number: keyspace.slot_size(number, slot))
        names = keyspace.keys_in_slot(source, slot, keyspace.slot_size(source, slot), ended=True)
        _move(keyspace, names, source, target)
        keyspace.shift_slot(hidden, 0, slot)


def _move(keyspace: Keyspace, names: Iterable[bytes], source: int, target: int) -> None:
    keyspace.applying = True  # an expired key moves too, because the replicas still wait for its DEL
    try:
        for name in names:
            keyspace.move(source, name, target)
    finally:
        keyspace.applying = False
