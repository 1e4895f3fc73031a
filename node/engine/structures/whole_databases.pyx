"""How the keys of whole databases are stored. No other module spells this out.

Key `a` of whole database 3 is the key `{db3}:a` of the nodes' database 0. The hash tag puts all keys of that database into one
slot, so they replicate, migrate and are saved like any others. A connection in that database has this prefix
(requests/key_prefix.pyx), and data/database_layout.py says which databases are whole.
"""

import re

from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_of

cdef object _BEGINNING = re.compile(rb"|\{d?|\{db[0-9]*\}?|\{db[0-9]+\}:.*", re.DOTALL)


def prefix_of(int database):
    """The prefix of this whole database's keys."""
    return b"{db%d}:" % database


def home_of(int database):
    """The slot of this whole database's keys."""
    cdef bytes prefix = prefix_of(database)
    return slot_of_span(span_of(<const char *> prefix, len(prefix)))


def database_of(bytes name not None):
    """The number of the database whose prefix this stored name has, or -1."""
    return named_database(span_of(<const char *> name, len(name)))


def may_begin_stored_name(bytes beginning not None):
    """Whether the stored name of a whole database's key can start with these bytes."""
    return _BEGINNING.fullmatch(beginning) is not None
