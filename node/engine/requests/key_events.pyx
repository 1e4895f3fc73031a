# cython: boundscheck=True
"""Builds the keyspace notifications of a command from the `event` in its row (node/command_facts.py).

    class  what
    g      commands for keys of any type: del, expire, rename_from ...
    $ l s h z t    strings, lists, sets, hashes, sorted sets, streams
    d      module types: JSON, Bloom filters, vector sets
    x e    a key expired; a key was evicted
    n m    a key was created; a read missed
    o c    a value was replaced as a whole; by one of another type

When a command removes the last element of a collection, a `del` event follows the command's own event.

Source: https://redis.io/docs/latest/develop/use/keyspace-notifications/
"""

from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.span cimport span_of
from node.engine.requests.expiry_options cimport expiry_unit

cdef dict CLASSES = {b"incrby": "$", b"incrbyfloat": "$", b"expire": "g", b"persist": "g"}  # of events that handlers report
cdef frozenset OVERWRITES_AFTER = frozenset((b"rename_to", b"copy_to", b"restore"))


def events_of_write(object rule, list keys, dict removed):
    """The keys that a command has written to, each (database, key, changed), as listeners receive them.

    Args:
        rule: the `event` of its row.
        keys: in argument order.
        removed: the (database, key) pairs that the command deleted.
    """
    if rule is None:
        return keys
    if rule.removed_only:  # some of the keys may not have existed
        gone = {}
        for each in keys:
            checkpoint_quietly(2 * LOOKUP_WORK)
            if each[:2] in removed:
                gone[each] = None
        return list(gone)
    return keys[::-1] if rule.arrival_first else keys


def events_of(object spec, list words, list keys, dict made, dict removed, list besides):
    """Returns a command's events as (class, event, key, database), in Redis's order.

    Args:
        spec: the command's row.
        words: the whole command.
        keys: the result of `events_of_write`.
        made: the (database, key) pairs that the command created.
        removed: the (database, key) pairs that the command deleted.
        besides: (event, key, database) that the command reported itself, because they depend on the data.
    """
    rule = spec.event
    if rule is None or not rule.metadata:
        keys = [each for each in keys if each[2]]
    if not keys and not besides:
        return []
    if "moves_to_database" in spec.internal_flags:  # `keys` lists the destination before the source
        return [
            (rule.kind, _name(rule.name, words), words[1], keys[1][0]),
            (rule.kind, _name(rule.arrival, words), words[1], keys[0][0]),
        ]

    where = {key: database for database, key, _changed in keys}
    named = _named(spec, words, [key for _database, key, _changed in keys], {key for _database, key in removed})
    events = [(kind, event, key, where[key]) for kind, event, key in named]
    at = len(named) - 1 if named and named[len(named) - 1][1] == b"del" else len(named)
    events[at:at] = [
        ("d" if rule is not None and rule.kind == "d" else CLASSES.get(event, "h" if event.startswith(b"h") else "t"), event, key, database)
        for event, key, database in besides
    ]
    if rule is not None and rule.new:
        database, key, _changed = keys[len(keys) - 1]
        if (database, key) not in made and (database, key) not in removed:
            events.insert(0, ("n", b"new", key, database))
    return events


def _named(object spec, list words, list keys, set removed):
    rule = spec.event
    if rule is None or rule.source == "none":
        return []
    if rule.arrival:
        return _moved(rule, words, keys, removed)

    events = []
    if rule.source == "row":
        event = _name(rule.name, words)
        expires = rule.expire == "always" or (rule.expire == "option" and _has_expiry_option(spec, words))
        for key in keys:
            if key not in removed or not rule.del_only:
                events.append((rule.kind, event, key))
            if expires:
                events.append(("g", b"expire", key))
        if rule.no_del:
            return events
    return events + [("g", b"del", key) for key in keys if key in removed]


# The events of a command that moves something from its first key to its second.
cdef list _moved(object rule, list words, list keys, set removed):
    origin, destination = words[1:3]
    leaving = [(rule.kind, _name(rule.name, words), origin)]
    if origin in removed and not rule.no_del:
        leaving.append(("g", b"del", origin))
    if destination not in keys:  # a set that had the member already
        return leaving

    arriving = [(rule.kind, _name(rule.arrival, words), destination)]
    return arriving + leaving if rule.arrival_first else leaving + arriving


cdef bytes _name(object name, list words):
    return (name if isinstance(name, str) else name(words)).encode()


cdef bint _has_expiry_option(object spec, list words) except -1:
    cdef bytes word
    # The options follow the value of the last key.
    last_key = spec.last_key if spec.last_key > 0 else max(spec.key_positions(words))
    options = iter(words[last_key + 2:])
    for word in options:
        if word.upper() in (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"):
            next(options)  # the value to compare with may be any word
        elif word.upper() == b"TAGS":
            for _tag in range(int(next(options))):
                next(options)
        if expiry_unit(span_of(<const char *> word, len(word))):
            return True
    return False


def with_overwrites(list events, dict made, dict retyped):
    """Adds `overwritten` and `type_changed` to the result of `events_of`, wherever a whole value has replaced another.

    Args:
        made: (database, key) that did not exist before. The first event for such a key sets its value to True.
        retyped: (database, key) whose type has changed. The first event for such a key removes it.
    """
    cdef list result = []
    cdef bytes event
    for each in events:
        _kind, event, key, database = each
        added = []
        if event == b"set" or event.endswith(b"store") or event in OVERWRITES_AFTER:
            if made.get((database, key), True):
                added.append(("o", b"overwritten", key, database))
            else:
                made[database, key] = True
            if retyped.pop((database, key), False):
                added.append(("c", b"type_changed", key, database))
        result += [each, *added] if event in OVERWRITES_AFTER else [*added, each]
    return result


def fields_of(bytes event, list words, dict reported):
    """The fields that an event of a hash concerns: those that the command has reported for it, or else those in its words."""
    if event in reported:
        return reported[event]
    return words[2::2] if event == b"hset" else words[2:3]


def field_messages(str channels, bytes event, bytes key, int database, list fields):
    """Yields (channel, message) for an event on fields of a hash.

    Args:
        channels: the letters of notify-keyspace-events.
    """
    cdef bytearray listed = bytearray()
    cdef Py_ssize_t index
    for index, field in enumerate(fields):
        listed += b"%b%d:%b" % (b"," if index else b"", len(field), field)
        _checkpoint_among_many(index)
    if "S" in channels:
        yield b"__subkeyspace@%d__:%b" % (database, key), b"%b|%b" % (event, bytes(listed))
    if "T" in channels:
        yield b"__subkeyevent@%d__:%b" % (database, event), b"%d:%b|%b" % (len(key), key, bytes(listed))
    if "I" in channels and b"\n" not in key:  # it separates the key from the field
        for index, field in enumerate(fields):
            yield b"__subkeyspaceitem@%d__:%b\n%b" % (database, key, field), event
            _checkpoint_among_many(index)
    if "V" in channels:
        yield b"__subkeyspaceevent@%d__:%b|%b" % (database, event, key), bytes(listed)


# Expired fields are announced in the middle of a change, where nothing may halt. But they come in much smaller batches.
cdef int _checkpoint_among_many(Py_ssize_t index) except -1:
    if index % 256 == 255:
        checkpoint_quietly(256 * 4 * LOOKUP_WORK)
    return 0
