"""Keeps a session within its database.

A number has two places for keys (data/database_layout.py), and only one of them is open. The node refuses requests for the other, so
neither a cluster client nor a router with an outdated layout can store a key where nobody finds it. While a database changes its
kind, both places refuse writes (node/cluster/spread_databases.py).

Whole databases lie within the nodes' database 0. A session there neither lists nor flushes their keys, and is refused
their stored names.
"""

from dataclasses import replace

from node.engine.structures.whole_databases cimport WHOLE_DATABASES_MAX, named_database
from node.engine.memory.span cimport span_of
from node.engine.requests.call cimport SessionKind
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.registry cimport FLAG_ASKING, FLAG_MAY_REPLICATE, FLAG_MOVABLEKEYS, FLAG_PUBSUB, FLAG_WRITE

from node.engine.data.database_layout import FlushScope
from node.engine.structures.whole_databases import prefix_of

cdef bytes RESERVED = b"ERR this key name is reserved for database %d: select that database, or choose another name"


cdef object whole_scope(Call call):
    cdef int number = -1 if call.key_prefix is None else call.key_prefix.database
    is_exact = 0 <= number < WHOLE_DATABASES_MAX and call.key_prefix.text == prefix_of(number)
    return FlushScope.of_whole(number) if is_exact else None


cdef object layout_of(Call call):
    layout, proxys = call.engine.database_layout, call.proxy_layout
    if proxys is None or not layout.isolated:
        return layout if proxys is None else proxys
    return layout if proxys.count <= layout.count else replace(layout, count=proxys.count)


cdef bint hides_keys(Call call) except -1:
    return shares_database(call) and whole_database(call) < 0


cdef bint is_foreign(Call call, Span name) except -1:
    cdef int number = named_database(name)
    return number >= 0 and hides_keys(call) and layout_of(call).is_prefixed(number)


cdef bytes whole_refusal(Call call, bytes beginning, int number):
    return b"%b database %d is whole (on one shard), and only for non-cluster clients: %b" % (
        beginning, number, call.engine.plain_clients_hint
    )


cdef bytes closed_refusal(Call call, uint32_t flags):
    cdef int whole = whole_database(call)
    cdef int number = call.database if whole < 0 else whole
    if not (call.engine.closed_spread[number & 1023] if whole < 0 else whole in call.engine.closed_whole):
        return None
    if flags & FLAG_PUBSUB:
        return None
    layout = call.engine.database_layout
    is_open = layout.is_whole(number) == (whole >= 0)
    if number in call.engine.changing_databases:
        if not flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) and (is_open or number != layout.reserved):
            return None
        return b"TRYAGAIN spread-databases is being changed for database %d" % number
    if is_open and number == layout.reserved:
        return None
    if call.proxy_layout is not None:
        return b"TRYAGAIN the router and this node differ in spread-databases for database %d" % number
    if whole < 0:
        return whole_refusal(call, b"ERR", number)
    return b"ERR database %d is spread: use SELECT instead of CLIENT PREFIX" % number


# Whether the command is a part of moving a slot key by key, which knows only stored names.
cdef bint _moves_keys(Call call, Command command) except -1:
    if call.kind == SessionKind.MIGRATION:
        return True
    if command.name == "migrate":
        return call.engine.migrating_to[call.first_key.slot] >= 0 or call.engine.importing[call.first_key.slot]
    return (call.asking or command.flags & FLAG_ASKING != 0) and call.engine.importing[call.first_key.slot]


cdef bytes database_refusal(Call call, Command command):
    cdef int index, number
    cdef bint is_tool
    if command.first_key == 0 and not command.flags & FLAG_MOVABLEKEYS:
        return None
    is_tool = call.proxy_layout is None and call.key_prefix is None and _moves_keys(call, command)
    if is_tool and not call.engine.changing_databases and call.database == 0 and named_database(call.first_key.name) >= 0:
        return None
    refusal = closed_refusal(call, command.flags)
    if refusal is not None or is_tool or command.flags & FLAG_PUBSUB or whole_database(call) >= 0:
        return refusal
    if not call.engine.changing_databases and not hides_keys(call):
        return None
    for index in listed_keys(command, call.argv, call.argc):
        number = named_database(call.argv[index])
        if is_foreign(call, call.argv[index]):
            return RESERVED % number
        if call.database == 0 and number in call.engine.changing_databases and command.flags & FLAG_WRITE:
            return b"TRYAGAIN spread-databases is being changed for database %d" % number
    return None


def layout_for(Call call not None):
    """The DatabaseLayout that applies to this session."""
    return layout_of(call)


def read_refusal(Call call not None):
    """The error for a read in the session's database, if that is closed; otherwise None."""
    return closed_refusal(call, 0)


def hides(Call call not None, bytes name not None):
    """Whether this stored name, or any name that begins with it, belongs to another database than the session's."""
    return is_foreign(call, span_of(<const char *> name, len(name)))


def name_refusal(Call call not None, bytes name not None):
    """The error for a key that belongs to another database than the session's; otherwise None."""
    cdef Span span = span_of(<const char *> name, len(name))
    return RESERVED % named_database(span) if is_foreign(call, span) else None


def is_own_number(Call call not None, number):
    """Whether this number means the whole database that the session is in."""
    return number == whole_database(call) or (number == 0 and call.proxy_layout is not None and call.proxy_layout.zero_is_own)
