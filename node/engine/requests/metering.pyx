"""Reads and resets the counters of users. metering.pxd says what they count."""

from libc.string cimport memset

from node.engine.requests.acl cimport User, UserCounters
from node.engine.requests.engine cimport Engine


def counters_of(User user not None):
    """Its counters by name."""
    return user.counters


def reset_counters(Engine engine not None, users):
    """CONFIG RESETSTAT. Call it after the keyspace's reset."""
    cdef User user
    engine.charged_hits, engine.charged_misses = engine.keyspace.hits, engine.keyspace.misses
    for user in users:
        memset(&user.counters, 0, sizeof(UserCounters))
