"""Describes memcached verbs as commands, for ACLs, keyspace events, the slow log and pauses.

Each verb counts as a Redis command of similar effect. The rows here replace that command's arity and key
positions, because memcached's requests have different arguments.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from node.command_table import KeySpec, command

_row = partial(command, group="memcached", since="1.0.0", summary="A request of a memcached client.")

_GET = _row("get", -2, "readonly fast", keys=(KeySpec("RO access", last=-1),))
_GET_ONE = _row("get", -2, "readonly fast", keys=(KeySpec("RO access"),))  # the words after the key are flags
_SET = _row("set", -2, "write denyoom", keys=(KeySpec("RW access update"),))
_APPEND = _row("append", -2, "write denyoom fast", keys=(KeySpec("RW access update"),))
_COUNT = _row("incrby", -2, "write denyoom fast", keys=(KeySpec("RW access update"),))
_GET_AND_TOUCH = _row("getex", -2, "write fast", keys=(KeySpec("RW access update"),))
_TOUCH = _row("expire", -2, "write fast", keys=(KeySpec("RW update"),))
_DELETE = _row("del", -2, "write fast", keys=(KeySpec("RW delete"),))
_LIST = _row("keys", -2, "readonly", categories="keyspace dangerous")

COUNTS_AS: Final = {
    "get": _GET,
    "gets": _GET,
    "gat": _GET_AND_TOUCH,
    "gats": _GET_AND_TOUCH,
    "set": _SET,
    "add": _SET,
    "replace": _SET,
    "cas": _SET,
    "append": _APPEND,
    "prepend": _APPEND,
    "incr": _COUNT,
    "decr": _COUNT,
    "touch": _TOUCH,
    "delete": _DELETE,
    "meta_get": _GET_ONE,
    "meta_change": _GET_AND_TOUCH,
    "meta_set": _SET,
    "meta_delete": _DELETE,
    "meta_arithmetic": _COUNT,
    "meta_debug": _GET_ONE,
    "list": _LIST,
}
