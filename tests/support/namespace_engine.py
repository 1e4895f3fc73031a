"""An engine with namespaces in the test's process, and a recount of them from the key names."""

from collections import Counter

from node.engine.namespaces.limits import DEFAULT
from node.engine.namespaces.namespaces import set_namespaces
from tests.support.engines import Clocked

OK = b"+OK\r\n"


def shared(*limits, policy="allkeys-s3fifo", maxmemory=0, settings=()):
    ours = Clocked(*settings, hash_key=b"k" * 16)
    ours.engine.evictor.set_policy(policy)
    ours.engine.evictor.set_limit(maxmemory)
    set_namespaces(ours.engine, limits)
    return ours


def statistics(ours):
    return ours.engine.keyspace.namespaces.statistics()


def settle(ours):
    while ours.engine.keyspace.namespaces.work_some():
        pass


def write(ours, prefix, numbers, options=b"", len_bytes=100):
    """Returns the different replies."""
    value = b"v" * len_bytes
    request = b"".join(b"SET %b%d %b %b\r\n" % (prefix, number, value, options) for number in numbers)
    return set(ours.feed(request).splitlines(keepends=True))


def owner(limits, database, name):
    matches = [
        (len(prefix), each.name)
        for each in limits
        for prefix in each.prefixes
        if each.database == database and name.startswith(prefix)
    ]
    return max(matches, default=(0, DEFAULT))[1]


def all_keys(keyspace):
    """(database, name) of each key of the clients. Expired keys are deleted on the way."""
    return [
        (database, name)
        for database in range(keyspace.shown_count)
        for slot in keyspace.filled_slots(database)
        for name in keyspace.keys_in_slot(database, slot, 1 << 30, ended=True)
        if keyspace.exists(database, name)
    ]


def assert_exact(ours, about=None):
    settle(ours)
    keyspace, wanted = ours.engine.keyspace, Counter()
    for database, name in all_keys(keyspace):
        namespace = owner(keyspace.namespaces.limits, database, name)
        wanted.update({(namespace, "keys"): 1, (namespace, "bytes"): keyspace.key_bytes(database, name)})
    found = {(name, at): each[at] for name, each in statistics(ours).items() for at in ("keys", "bytes")}
    assert Counter(found) == wanted, (about, found, wanted)
